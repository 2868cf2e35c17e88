"""Runs the scenario with a release, and freezes the results."""

import json
import re
import subprocess
from dataclasses import replace
from fnmatch import fnmatchcase
from functools import partial
from pathlib import Path
from typing import Any

from . import coverage, shell
from .compare import Result, placeholder
from .sandbox import Build, run_sessions
from .steps import SETUP, Sessions, Step, parse, render

# Fields that are random, or prose, in every command. The option `vary` adds others for one step.
VARYING = {"topic_id", "directory_id", "message", "hint"}
# The output of a step that polls has settled once it is the same this many times in a row.
SETTLED = 3


def record(build: Build, scenario: Path, out: Path, only: list[str], wait: float) -> list[str]:
    """Writes `out`, or a draft beside it if the recording is partial or has problems."""
    version = subprocess.check_output([build.klamm, "--version"], text=True).split()[1]
    sessions = load(scenario, build.sources)
    problems = [] if only else coverage.unused(coverage.offered(build), sessions)
    recorded = {SETUP: sessions[SETUP]}
    for name, (steps, found) in run_sessions(build, sessions, only, partial(record_steps, wait=wait)).items():
        recorded[name] = steps[len(sessions[SETUP]) :]
        problems += [f"{name}: {problem}" for problem in found]
    file = out.with_suffix(".draft") if problems or only else out
    file.write_text(f"# Recorded from Klamm {version} by transcript.py. Never edit this file.\n{render(recorded)}")
    print(f"wrote {file}")
    return problems


def load(scenario: Path, sources: Path) -> Sessions:
    """The steps, with the files that they take from the release's sources."""
    sessions = parse("\n".join(file.read_text() for file in sorted(scenario.glob("*.txt"))))
    for steps in sessions.values():
        for step in steps:
            if file := step.options.get("stdin"):
                lines = (sources / file).read_text().splitlines()
                step.stdin = [line for line in lines if line and not line.lstrip().startswith("#")]
    return sessions


def record_steps(steps: list[Step], wait: float) -> tuple[list[Step], list[str]]:
    recorded = []
    problems = []
    for step in steps:
        outputs = []
        for result in shell.attempts(step, wait):
            output = freeze(step, result)
            outputs.append(output)
            is_settled = not step.polls or outputs[-SETTLED:] == [output] * SETTLED
            if result.exit_code == step.exit_code and is_settled:
                break
        else:
            problem = f"exit code {result.exit_code}, expected {step.exit_code}" if is_settled else "the output varies"
            problems.append(shell.report(step, result, problem))
            wait = min(wait, shell.WAIT_AFTER_FAILURE)
        options = {name: value for name, value in step.options.items() if name in ("exit", "rows")}
        recorded.append(replace(step, options=options, output=output))
    return recorded, problems


def freeze(step: Step, result: Result) -> list[Any]:
    """A line is an object only if the command asks for JSON: a record that happens to be JSON must stay exact."""
    last_command = step.command.rpartition("&&")[2]
    is_json = re.search(r"--json|--(output|format) json|--ephemeral|format=jsonl", last_command)
    varying = VARYING | set(step.options.get("vary", "").split(","))
    rows = [mask(json.loads(line), varying) if is_json and line.startswith("{") else line for line in result.lines]
    return sorted(rows, key=json.dumps) if "rows" in step.options else rows


def mask(value: Any, varying: set[str]) -> Any:
    if isinstance(value, dict):
        names = {name for name in value for pattern in varying if fnmatchcase(name, pattern)}
        return {name: placeholder(item) if name in names else mask(item, varying) for name, item in value.items()}
    if isinstance(value, list):
        return [mask(item, varying) for item in value]
    return value
