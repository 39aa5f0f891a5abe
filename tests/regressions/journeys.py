"""Reads journeys.toml, and defines what a run of a journey records."""

import re
import tomllib
from dataclasses import dataclass, field
from enum import Enum
from pathlib import Path
from typing import Any

FILE = Path(__file__).resolve().with_name("journeys.toml")


class Outcome(Enum):
    """How a step is meant to end. The value is its prompt."""

    SUCCESS = "$"
    REFUSAL = "!"
    EITHER = "?"


@dataclass(frozen=True)
class Step:
    name: str
    user: str
    expected: Outcome
    script: str


@dataclass(frozen=True)
class Journey:
    name: str
    needs: list[str]
    steps: list[Step]
    variables: dict[str, str]
    volatile: list[str]  # patterns of the files whose content differs from run to run


Properties = dict[str, str]
Tree = dict[str, Properties]  # by path


@dataclass
class Observation:
    """The result of a step, and the state after it."""

    exit_code: int
    output: str
    tree: Tree = field(default_factory=dict)


def load() -> list[Journey]:
    document = tomllib.loads(FILE.read_text())
    journeys = _crossings(document["doors"], document["crossing"])

    for name, table in document["journeys"].items():
        variants = {f"{name}-{suffix}": {"VARIANT": value} for suffix, value in table.get("variants", {}).items()}
        for full_name, variables in (variants or {name: {}}).items():
            journeys.append(Journey(full_name, table.get("needs", []), _steps(table), variables, table.get("volatile", [])))

    return journeys


def _crossings(doors: dict[str, Any], crossing: dict[str, Any]) -> list[Journey]:
    """Pairs each door with each other one. A further client of a protocol is paired with the mount alone."""
    journeys = []
    for maker, first in doors.items():
        for user, second in doors.items():
            is_further = first.get("further") or second.get("further")
            if maker == user or (is_further and "mount" not in (maker, user)):
                continue
            needs = sorted({*first.get("needs", []), *second.get("needs", [])})
            variables = {"MAKER": first["command"], "DOOR": second["command"]}
            journeys.append(Journey(f"{maker}-then-{user}", needs, _steps(crossing), variables, []))

    return journeys


def _steps(table: dict[str, Any]) -> list[Step]:
    steps = []
    for name, text in table["steps"].items():
        parts = re.fullmatch(r"\s*(\w+)([$!?])\s(.*)", text, re.DOTALL)
        if not parts:
            raise ValueError(f"the step {name} has no prompt; begin it with a user and one of $ ! ?")
        steps.append(Step(name, parts[1], Outcome(parts[2]), parts[3]))

    return steps
