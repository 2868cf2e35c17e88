"""Tests that the replay of a transcript fails when it should, and that none was edited. They need no binary."""

import hashlib
import tempfile
import unittest
from pathlib import Path

from behaviour import coverage, recorder, replayer
from behaviour.compare import Result, difference
from behaviour.steps import Step, parse, render

HERE = Path(__file__).resolve().parent


def steps(*lines: str) -> list[Step]:
    return parse("\n".join(["== test", *lines]))["test"]


def differs(recorded: list[str], lines: list[str], options: str = "", exit_code: int | None = 0) -> str | None:
    (step,) = steps(f"$ true #: {options}", *(f"  {row}" for row in recorded))
    return difference(step, Result(exit_code, lines))


class Comparing(unittest.TestCase):
    def test_objects_may_gain_fields_at_any_depth(self) -> None:
        self.assertIsNone(differs(['{"a": [{"b": 1}]}'], ['{"new": 0, "a": [{"b": 1, "c": 2}]}']))

    def test_a_lost_field_is_named(self) -> None:
        self.assertEqual(differs(['{"a": [{"b": null}]}'], ['{"a": [{}]}']), "line 1.a[0].b is missing")

    def test_values_and_types_must_stay(self) -> None:
        for now in ("[2]", "[true]", "[1.0]", '["1"]', "[1, 1]", "[]", "null", "not JSON"):
            self.assertIsNotNone(differs(['{"a": [1]}'], [f'{{"a": {now}}}']), now)

    def test_a_placeholder_needs_its_field_and_type(self) -> None:
        recorded = ['{"a": "<number>", "b": "<any>"}']
        self.assertIsNone(differs(recorded, ['{"a": 0.5, "b": []}']))
        for now in ('{"a": "1", "b": 1}', '{"a": null, "b": 1}', '{"a": true, "b": 1}', '{"a": 1}'):
            self.assertIsNotNone(differs(recorded, [now]), now)

    def test_text_is_exact(self) -> None:
        self.assertIsNone(differs([r'"{}\n"'], ["{}\n"]))
        for now in (["{}"], ['{"new":1}\n'], ["{}\n", "\n"], []):
            self.assertIsNotNone(differs([r'"{}\n"'], now), now)

    def test_the_exit_code_must_stay(self) -> None:
        self.assertIsNone(differs([], [], "exit=1", 1))
        for now in (0, 2, None):
            self.assertIsNotNone(differs([], [], "exit=1", now), now)

    def test_rows_move_or_appear_only_where_allowed(self) -> None:
        outputs = ["aab", "baa", "baca", "abb"]
        for options, count in (("", 1), ("rows=unordered", 2), ("rows=more", 3)):
            passing = [now for now in outputs if not differs(['"a"', '"a"', '"b"'], list(now), options)]
            self.assertEqual(passing, outputs[:count])


class Replaying(unittest.TestCase):
    def test_only_a_polling_step_is_repeated(self) -> None:
        for mark, problems in (("?", 0), ("$", 1)):
            with tempfile.TemporaryDirectory() as directory:
                counter = steps(f"{mark} cd {directory}; echo >> count; wc -l < count", r'  "3\n"')
                self.assertEqual(len(replayer.replay_steps(counter, wait=120)), problems)

    def test_a_failure_in_a_pipe_counts_and_stderr_does_not(self) -> None:
        (problem,) = replayer.replay_steps(steps("$ echo warning >&2", "? false | cat"), wait=0)
        self.assertIn("false | cat", problem)

    def test_an_exception_fails_once_its_result_is_gone(self) -> None:
        for command, problems in (("exit 1", 0), ("exit 0", 1), ("exit 2", 1)):
            recorded = steps(f"$ {command}")
            exception = steps("# Wrong result: it hid a failure.", f"$ {command} #: exit=1")
            self.assertEqual(replayer.apply_exceptions({"test": recorded}, exception), [])
            self.assertEqual(len(replayer.replay_steps(recorded, wait=0)), problems)

    def test_an_exception_can_name_its_session(self) -> None:
        sessions = {"one": steps("$ same"), "other": steps("$ same")}
        exception = steps("# Wrong result: it hid a failure.", "$ same #: exit=1 session=other")
        self.assertEqual(replayer.apply_exceptions(sessions, exception), [])
        self.assertEqual([step.exit_code for (step,) in sessions.values()], [0, 1])

    def test_an_exception_needs_a_reason_one_step_and_a_change(self) -> None:
        reason = "# Security hole: it leaked."
        for *exception, problem in (
            ("# It is nicer.", "$ once #: exit=1", "needs a comment"),
            (reason, "$ never #: exit=1", "matches 0 steps"),
            (reason, "$ twice #: exit=1", "matches 2 steps"),
            (reason, "$ once", "changes nothing"),
        ):
            (found,) = replayer.apply_exceptions({"test": steps("$ once", "$ twice", "$ twice")}, steps(*exception))
            self.assertIn(problem, found)


class Recording(unittest.TestCase):
    def test_a_recording_survives_its_file(self) -> None:
        recorded, problems = recorder.record_steps(steps("# Why.", r"? cat; printf ' \0\r\xff'", "  | a", "  |"), 120)
        self.assertEqual((recorded[0].output, problems), (["a\n", "\n", " \0\r\\xff"], []))
        self.assertEqual(parse(render({"test": recorded})), {"test": recorded})

    def test_an_unexpected_failure_is_a_problem(self) -> None:
        self.assertEqual(len(recorder.record_steps(steps("$ false", "$ false #: exit=1"), wait=0)[1]), 1)

    def test_only_named_fields_of_requested_json_vary(self) -> None:
        result = Result(0, ['{"lag": 1, "all": [{"lag_ms": 2}]}'])
        as_json, raw = steps("$ list --json #: vary=*_ms", "$ produce --json && consume #: vary=*_ms")
        self.assertEqual(recorder.freeze(as_json, result), [{"lag": 1, "all": [{"lag_ms": "<number>"}]}])
        self.assertEqual(recorder.freeze(raw, result), result.lines)

    def test_a_flag_counts_only_for_its_own_command(self) -> None:
        offered: coverage.Commands = {("klamm", "a"): {"-x", "-y", "--timeout"}, ("klamm", "c"): set()}
        used = steps("$ klamm a -x | klamm b -y --timeout 1", "$ klamm c #: exit=2")
        self.assertEqual(coverage.unused(offered, {"test": used}), ["no step uses klamm a -y", "no step uses klamm c"])

    def test_a_misspelt_line_is_rejected(self) -> None:
        for line in ("$ true #: exti=1", "$ true #: rows=any", "klamm why", "== test"):
            self.assertRaises(ValueError, steps, line)

    def test_the_scenario_loads_and_exceptions_name_transcripts(self) -> None:
        self.assertIn("setup", recorder.load(HERE / "scenario", HERE.parents[1]))
        for name in parse((HERE / "exceptions.txt").read_text()):
            self.assertTrue((HERE / name).is_file(), name)

    def test_no_transcript_was_edited_or_removed(self) -> None:
        sums = [f"{hashlib.sha256(file.read_bytes()).hexdigest()}  {file.name}" for file in HERE.glob("*.transcript")]
        self.assertCountEqual(sums, (HERE / "SHA256SUMS").read_text().splitlines())


if __name__ == "__main__":
    unittest.main()
