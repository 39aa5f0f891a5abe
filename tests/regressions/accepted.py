"""Reads accepted.toml, and decides whether it excuses a difference."""

import re
import tomllib
from dataclasses import dataclass
from fnmatch import fnmatchcase

from compare import Difference, Effect


class InvalidEntry(Exception):
    pass


@dataclass(frozen=True)
class Entry:
    places: list[str]
    changelog: str
    intended: dict[Effect, str]  # the reason for each kind of harm

    def matches(self, difference: Difference) -> bool:
        return any(fnmatchcase(difference.place, pattern) for pattern in self.places)

    def excuses(self, difference: Difference) -> bool:
        return self.matches(difference) and difference.change.effect in (Effect.CHANGES, *self.intended)


def parse(text: str, changelog: str) -> list[Entry]:
    """Only the changelog's first section counts: the others describe what the last release does already."""
    coming = _one_line(re.split(r"(?m)^## ", changelog)[1])
    harms = [effect.value for effect in Effect if effect != Effect.CHANGES]

    entries = []
    for table in tomllib.loads(text).get("difference", []):
        places, line, intended = table.get("places"), _one_line(table.get("changelog", "")), table.get("intended", {})
        if not isinstance(places, list) or not line or table.keys() - {"places", "changelog", "intended"}:
            raise InvalidEntry(f"{table} is malformed; give it a list `places`, a text `changelog`, and at most `intended`")
        if line not in coming:
            raise InvalidEntry(f"the first section of CHANGELOG.md lacks `{line}`; add the line, or remove the entry")
        if not isinstance(intended, dict) or intended.keys() - harms or not all(map(_is_reason, intended.values())):
            raise InvalidEntry(f"`intended` of {places} is malformed; give a reason for one or more of {', '.join(harms)}")
        entries.append(Entry(places, line, {Effect(harm): reason for harm, reason in intended.items()}))

    return entries


def _is_reason(value: object) -> bool:
    return isinstance(value, str) and bool(value.strip())


def _one_line(text: str) -> str:
    return " ".join(text.split())
