"""An mdBook preprocessor for the two books, whose links are written for the repository.

The manual is in docs/, and the book for contributors in docs/internals/; their sites are nested in the same way.
Chapters from outside docs/ move to project/ in their book, and links to source files become plain text.
A broken link or anchor, or a page that its book's SUMMARY.md lacks, fails the build. So does a link from the manual
into the other book: a user's page has to answer its question by itself.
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
INTERNALS = DOCS / "internals"
# These pages address contributors, too, so they may link to both books.
SHARED_PAGES = {DOCS / "README.md", DOCS.parent / "README.md", DOCS.parent / "CHANGELOG.md"}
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


def listed_pages(book: Path) -> set[Path]:
    summary = (book / "SUMMARY.md").read_text(encoding="utf-8")
    return {(book / match["target"]).resolve() for match in LINK.finditer(summary) if match["target"]}


BOOK_OF = {page: book for book in (DOCS, INTERNALS) for page in listed_pages(book)}


def site_path(file: Path) -> Path:
    """Returns the place of a page or image, as if the site were in docs/."""
    path = file if file.is_relative_to(DOCS) else BOOK_OF[file] / "project" / file.relative_to(DOCS.parent)
    return path.with_name("index.md") if path.name == "README.md" else path


def leaves_manual(page: Path, target: Path) -> bool:
    is_for_users = BOOK_OF[page] == DOCS and page not in SHARED_PAGES
    return is_for_users and (BOOK_OF.get(target) == INTERNALS or target.is_relative_to(INTERNALS))


def rewrite(page: Path, content: str, errors: list[str]) -> str:
    def link(match: re.Match[str]) -> str:
        if not match["target"]:
            return match[0]

        name, mark, anchor = match["target"].partition("#")
        file = (page.parent / name).resolve() if name else page
        if not file.exists() or (anchor and file.suffix == ".md" and anchor not in anchors(file)):
            errors.append(f"{page}: broken link: {match['target']}")
            return match[0]

        if leaves_manual(page, file):
            errors.append(f"{page}: link into the book for contributors: {match['target']}; state the fact here")
            return match[0]

        if file in BOOK_OF or file.parent == DOCS / "images":
            return f"[{match['text']}]({os.path.relpath(site_path(file), site_path(page).parent)}{mark}{anchor})"
        source = str(file.relative_to(DOCS.parent))
        return match["text"] if source in match["text"] else f"{match['text']} (`{source}`)"

    return LINK.sub(link, content)


def main() -> None:
    context, book = json.load(sys.stdin)
    source = (Path(context["root"]) / context["config"]["book"]["src"]).resolve()

    unlisted = (page for page in DOCS.rglob("*.md") if page not in BOOK_OF and page.name != "SUMMARY.md")
    errors = [f"{page}: in no book; add it to the SUMMARY.md of its book" for page in sorted(unlisted)]
    for chapter in chapters(book["items"]):
        page = (source / chapter["path"]).resolve()
        chapter["content"] = rewrite(page, chapter["content"], errors)
        chapter["path"] = str(site_path(page).relative_to(source))

    if errors:
        sys.exit("\n".join(errors))
    json.dump(book, sys.stdout)


# mdBook first asks `supports RENDERER`, and takes the exit code 0 for yes.
if sys.argv[1:2] != ["supports"]:
    main()
