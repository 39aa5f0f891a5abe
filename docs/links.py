"""An mdBook preprocessor for pages whose links are written for the repository.

Chapters from outside docs/ move to project/ on the site, and links to source files become plain text.
A broken link or anchor, or a page that SUMMARY.md lacks, fails the build.
"""

import json
import os
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

Chapter = dict[str, Any]

DOCS = Path(__file__).resolve().parent
FENCED = r"^ *```.*?^ *```"
# Code is matched first, so that brackets in it are not taken for links.
LINK = re.compile(FENCED + r"|`[^`]*`|\[(?P<text>[^\[\]]*)\]\((?P<target>[^):\s]+)\)", re.M | re.S)


def chapters(items: list[Any]) -> Iterator[Chapter]:
    for item in items:
        if isinstance(item, dict) and "Chapter" in item:
            if item["Chapter"]["path"]:
                yield item["Chapter"]
            yield from chapters(item["Chapter"]["sub_items"])


def anchors(page: Path) -> set[str]:
    text = re.sub(FENCED, "", page.read_text(encoding="utf-8"), flags=re.M | re.S)
    return {re.sub(r"[^\w -]", "", title).lower().replace(" ", "-") for title in re.findall(r"^#+ (.*)", text, re.M)}


def site_path(file: Path) -> Path:
    path = file.relative_to(DOCS) if file.is_relative_to(DOCS) else "project" / file.relative_to(DOCS.parent)
    return path.with_name("index.md") if path.name == "README.md" else path


def rewrite(page: Path, pages: dict[Path, Chapter], errors: list[str]) -> str:
    def link(match: re.Match[str]) -> str:
        if not match["target"]:
            return match[0]
        name, mark, anchor = match["target"].partition("#")
        file = (page.parent / name).resolve() if name else page
        if not file.exists() or (anchor and file.suffix == ".md" and anchor not in anchors(file)):
            errors.append(f"{page}: broken link: {match['target']}")
            return match[0]
        if file in pages or file.parent == DOCS / "images":
            return f"[{match['text']}]({os.path.relpath(site_path(file), site_path(page).parent)}{mark}{anchor})"
        source = str(file.relative_to(DOCS.parent))
        return match["text"] if source in match["text"] else f"{match['text']} (`{source}`)"

    return LINK.sub(link, pages[page]["content"])


def main() -> None:
    _context, book = json.load(sys.stdin)
    pages = {(DOCS / chapter["path"]).resolve(): chapter for chapter in chapters(book["items"])}
    unlisted = set(DOCS.rglob("*.md")) - set(pages) - {DOCS / "SUMMARY.md"}
    errors = [f"{page}: not in the manual; add it to docs/SUMMARY.md" for page in sorted(unlisted)]
    for page, chapter in pages.items():
        chapter["content"] = rewrite(page, pages, errors)
        chapter["path"] = str(site_path(page))
    if errors:
        sys.exit("\n".join(errors))
    json.dump(book, sys.stdout)


# mdBook first asks `supports RENDERER`, and takes the exit code 0 for yes.
if sys.argv[1:2] != ["supports"]:
    main()
