"""Replays a transcript. Nothing here reads the scenario."""

from functools import partial
from pathlib import Path

from . import shell
from .compare import difference
from .sandbox import Build, run_sessions
from .steps import Sessions, Step, parse

REASONS = ("# Wrong result: ", "# Security hole: ", "# Users gain: ")


def replay(build: Build, transcript: Path, exceptions: Path, only: list[str], wait: float) -> list[str]:
    sessions = parse(transcript.read_text())
    problems = apply_exceptions(sessions, parse(exceptions.read_text()).get(transcript.name, []))
    results = run_sessions(build, sessions, only, partial(replay_steps, wait=wait))
    return problems + [f"{name}: {problem}" for name, found in results.items() for problem in found]


def apply_exceptions(sessions: Sessions, exceptions: list[Step]) -> list[str]:
    """Gives each excepted step its new result, which is then checked like any other. Returns the invalid exceptions."""
    problems = []
    for exception in exceptions:
        names = [name for name in sessions if name == exception.options.get("session", name)]
        steps = [step for name in names for step in sessions[name] if step.command == exception.command]
        if not "".join(exception.comment).startswith(REASONS):
            problems.append(f"this exception needs a comment that starts with one of {REASONS}: {exception.command}")
        elif len(steps) != 1:
            problems.append(f"this exception matches {len(steps)} steps instead of one: {exception.command}")
        elif (steps[0].exit_code, steps[0].output) == (exception.exit_code, exception.output):
            problems.append(f"this exception changes nothing: {exception.command}")
        else:
            steps[0].options["exit"] = str(exception.exit_code)
            steps[0].output = exception.output
    return problems


def replay_steps(steps: list[Step], wait: float) -> list[str]:
    problems = []
    for step in steps:
        for result in shell.attempts(step, wait):
            problem = difference(step, result)
            if not problem:
                break
        if problem:
            problems.append(shell.report(step, result, problem))
            wait = min(wait, shell.WAIT_AFTER_FAILURE)
    return problems
