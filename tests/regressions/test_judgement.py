"""Tests of the comparison and of accepted.toml, without a cluster."""

import unittest
from pathlib import Path

import accepted
import journeys
from journeys import Journey, Observation, Outcome, Properties, Step

import compare
from compare import Change, Difference, Effect

HERE = Path(__file__).resolve().parent
FILE = {"mode": "-rw-r-----", "access": "anna-reads ben-reads", "content": "b'1'", "acl": "u:2003:r--", "quota": "1 bytes"}
CHANGELOG = "# Changelog\n\n## 2.0\n\n- Listings are\n  shorter.\n\n## 1.0\n\n- Listings are longer.\n"
ENTRY = '[[difference]]\nplaces = ["copy-* first *"]\nchangelog = "Listings are shorter."\n'


def journey(expected: Outcome = Outcome.SUCCESS, steps: int = 1) -> Journey:
    return Journey("copy", [], [Step(f"step{number}", "anna", expected, "") for number in range(steps)], {}, [])


def effects(old: Observation, new: Observation, expected: Outcome = Outcome.SUCCESS) -> list[Effect]:
    return [difference.change.effect for difference in compare.differences(journey(expected), [old], [new])]


def with_file(properties: Properties) -> Observation:
    return Observation(0, "", {"/data/file": properties})


def difference(effect: Effect, step: str = "first") -> Difference:
    return Difference("copy-a", step, Change("output", effect, "", ""))


class Comparison(unittest.TestCase):
    def test_times_and_the_order_of_lines_are_no_difference_but_sizes_are(self) -> None:
        old = Observation(0, "2030-01-02 03:04:05 7 a\nb")
        self.assertEqual(effects(old, Observation(0, "b\n2031-05-06 07:08:09 7 a")), [])
        self.assertEqual(effects(old, Observation(0, "2030-01-02 03:04:05 8 a\nb")), [Effect.CHANGES])

    def test_a_time_that_a_journey_has_set_is_compared(self) -> None:
        old, new = (with_file(FILE | {"time": time}) for time in ("2020-01-02 03:04:06", "2021-01-02 03:04:06"))
        self.assertEqual(effects(old, new), [Effect.LOSES])

    def test_exit_codes_are_judged_by_their_direction(self) -> None:
        self.assertEqual(effects(Observation(0, ""), Observation(1, ""), Outcome.EITHER), [Effect.FAILS])
        self.assertEqual(effects(Observation(1, ""), Observation(0, ""), Outcome.REFUSAL), [Effect.ADMITS])
        self.assertEqual(effects(Observation(1, ""), Observation(0, "")), [Effect.CHANGES])
        self.assertEqual(effects(Observation(1, ""), Observation(23, ""), Outcome.REFUSAL), [Effect.CHANGES])

    def test_a_missing_file_or_property_is_a_loss(self) -> None:
        self.assertEqual(effects(with_file(FILE), Observation(0, "")), [Effect.LOSES])
        for lost in ("content", "acl", "quota"):
            rest = {name: value for name, value in FILE.items() if name != lost}
            self.assertEqual(effects(with_file(FILE), with_file(rest)), [Effect.LOSES])

    def test_a_new_reader_is_admitted_even_if_another_one_goes(self) -> None:
        self.assertEqual(effects(with_file(FILE), with_file(FILE | {"access": "other-reads"})), [Effect.ADMITS])

    def test_a_difference_in_the_trees_is_reported_once(self) -> None:
        old, new = [with_file(FILE)] * 3, [with_file(FILE), Observation(0, ""), Observation(0, "")]
        places = [found.place for found in compare.differences(journey(steps=3), old, new)]
        self.assertEqual(places, ["copy step1 /data/file existence"])

    def test_a_step_that_goes_wrong_with_both_programs_is_an_error(self) -> None:
        failed, passed = [Observation(127, "")], [Observation(0, "")]
        self.assertTrue(compare.idle_steps(journey(), failed, failed))
        self.assertTrue(compare.idle_steps(journey(Outcome.REFUSAL), passed, passed))
        self.assertFalse(compare.idle_steps(journey(), failed, passed))
        self.assertFalse(compare.idle_steps(journey(Outcome.EITHER), failed, failed))


class Entries(unittest.TestCase):
    def test_an_entry_excuses_only_harmless_differences_at_its_places(self) -> None:
        (entry,) = accepted.parse(ENTRY, CHANGELOG)
        self.assertEqual([effect for effect in Effect if entry.excuses(difference(effect))], [Effect.CHANGES])
        self.assertFalse(entry.excuses(difference(Effect.CHANGES, step="second")))

    def test_a_reason_excuses_only_its_kind_of_harm(self) -> None:
        (entry,) = accepted.parse(ENTRY + 'intended.loses = "It was stale."', CHANGELOG)
        self.assertEqual([effect for effect in Effect if entry.excuses(difference(effect))], [Effect.CHANGES, Effect.LOSES])

    def test_an_entry_needs_a_line_of_the_coming_release_and_real_reasons(self) -> None:
        for text in (
            ENTRY.replace("shorter", "longer"),
            ENTRY.replace("Listings are shorter.", " "),
            ENTRY + "intended = true",
            ENTRY + 'intended.loses = ""',
            ENTRY + "intended.loses = true",
            ENTRY + 'intended.all = "It is fine."',
        ):
            with self.subTest(text), self.assertRaises(accepted.InvalidEntry):
                accepted.parse(text, CHANGELOG)

    def test_the_committed_files_are_valid(self) -> None:
        accepted.parse((HERE / "accepted.toml").read_text(), (HERE.parents[1] / "CHANGELOG.md").read_text())
        names = [journey.name for journey in journeys.load()]
        self.assertEqual(len(names), len(set(names)))
