"""Finds the differences between two runs of a journey, and says which of them do harm."""

import re
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from enum import Enum
from fnmatch import fnmatchcase

from journeys import Journey, Observation, Outcome, Properties, Step, Tree

ABSENT = "(none)"
# What differs between two runs of one program: in output, in names, and in the values of attributes.
NOISE = [
    (r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", "UUID"),
    (r"20(2[2-9]|[3-9]\d)[-/]\d\d[-/]\d\d[ T]\d\d:\d\d(:\d\d(\.\d+)?)?", "TIME"),
    (r"\w{3} \w{3} +\d+ \d\d:\d\d:\d\d 20(2[2-9]|[3-9]\d)( UTC)?", "TIME"),
    (r"\w{3}, \d\d \w{3} 20(2[2-9]|[3-9]\d) \d\d:\d\d:\d\d GMT", "TIME"),
    (r"\b(1[7-9]|2\d)\d{17}\b", "NANOSECONDS"),
    # The entity tag of a file that was not uploaded is no checksum of its content.
    (r"\b[0-9a-f]{32}-1\b", "ETAG"),
    (r"(?i)([\d.]+|inf|-?nan) ?(KiloBytes/sec|[kmg]?i?b/s)", "RATE"),
    (r"\bin [\d.]+ ?m?s\b", "in DURATION"),
    (r"\d+ blocks of size \d+\. \d+ blocks available", "SPACE"),
    (r"(?i)(request ?id: )\w+", r"\1ID"),
]
# Attributes that hold a time or an inode number in binary form.
VOLATILE_ATTRIBUTES = {"user.DOSATTRIB"}


class Effect(Enum):
    CHANGES = "changes"
    FAILS = "fails"
    LOSES = "loses"
    ADMITS = "admits"


@dataclass(frozen=True)
class Change:
    subject: str  # `exit-code`, `output`, or a path and one of its properties
    effect: Effect
    old: str
    new: str


@dataclass(frozen=True)
class Difference:
    journey: str
    step: str
    change: Change

    @property
    def place(self) -> str:
        return f"{self.journey} {self.step} {self.change.subject}"


def differences(journey: Journey, old: list[Observation], new: list[Observation]) -> list[Difference]:
    """A difference between the trees counts for the step after which it appears."""
    found = []
    earlier: list[Change] = []
    for step, before, after in zip(journey.steps, old, new, strict=True):
        in_trees = list(_in_trees(_steady_tree(before.tree, journey), _steady_tree(after.tree, journey)))
        changes = [*_in_results(step, before, after), *(change for change in in_trees if change not in earlier)]
        found += [Difference(journey.name, step.name, change) for change in changes]
        earlier = in_trees

    return found


def idle_steps(journey: Journey, old: list[Observation], new: list[Observation]) -> list[str]:
    """The steps that end in the wrong way with both programs. They would compare equal without testing anything."""

    def is_wrong(step: Step, observation: Observation) -> bool:
        return step.expected == (Outcome.SUCCESS if observation.exit_code else Outcome.REFUSAL)

    return [
        f"{journey.name} {step.name}: exit code {after.exit_code}, and a wrong result with both programs\n{after.output[-1000:]}"
        for step, before, after in zip(journey.steps, old, new, strict=True)
        if is_wrong(step, before) and is_wrong(step, after)
    ]


def _steady(text: str) -> str:
    for pattern, replacement in NOISE:
        text = re.sub(pattern, replacement, text)
    return text


def _steady_tree(tree: Tree, journey: Journey) -> Tree:
    steady: Tree = {}
    for path, properties in sorted(tree.items()):
        is_volatile = any(fnmatchcase(path, pattern) for pattern in journey.volatile)
        ignored = VOLATILE_ATTRIBUTES | ({"content"} if is_volatile else set())
        name = _steady(path)
        while name in steady:
            name += "+"
        steady[name] = {key: "(any)" if key in ignored else _steady(value) for key, value in properties.items()}

    return steady


def _in_results(step: Step, old: Observation, new: Observation) -> Iterator[Change]:
    if old.exit_code != new.exit_code:
        effect = Effect.CHANGES
        if step.expected == Outcome.REFUSAL and new.exit_code == 0:
            effect = Effect.ADMITS
        elif old.exit_code == 0:
            effect = Effect.FAILS
        yield Change("exit-code", effect, str(old.exit_code), str(new.exit_code))

    # Programs that work in parallel print their lines in any order.
    before, after = (Counter(_steady(observation.output).splitlines()) for observation in (old, new))
    if before != after:
        yield Change("output", Effect.CHANGES, "\n".join((before - after).elements()), "\n".join((after - before).elements()))


def _in_trees(old: Tree, new: Tree) -> Iterator[Change]:
    for path in sorted(old.keys() | new.keys()):
        if path not in new:
            yield Change(f"{path} existence", Effect.LOSES, old[path]["mode"], ABSENT)
        elif path not in old:
            yield Change(f"{path} existence", Effect.CHANGES, ABSENT, new[path]["mode"])
        else:
            yield from _in_properties(path, old[path], new[path])


def _in_properties(path: str, old: Properties, new: Properties) -> Iterator[Change]:
    for name in sorted(old.keys() | new.keys()):
        before, after = old.get(name, ABSENT), new.get(name, ABSENT)
        if before != after:
            yield Change(f"{path} {name}", _effect(name, before, after), before, after)


def _effect(name: str, old: str, new: str) -> Effect:
    if name == "access":
        return Effect.ADMITS if set(new.split()) - set(old.split()) else Effect.LOSES
    # What a mode or an ACL permits is judged as `access`.
    if old == ABSENT or (name in ("mode", "acl") and new != ABSENT):
        return Effect.CHANGES
    return Effect.LOSES
