"""Runs the command of a step, inside a sandbox."""

import re
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

from .compare import Result
from .steps import Step

# A command or a wait that takes this many seconds hangs.
HANGS = 120
# How long to wait once a session has failed: its later steps may depend on the failed one.
WAIT_AFTER_FAILURE = 5


def run(step: Step) -> Result:
    command = ["bash", "--norc", "-o", "pipefail", "-c", step.command]
    stdin = "".join(f"{line}\n" for line in step.stdin).encode()
    try:
        done = subprocess.run(command, input=stdin, capture_output=True, timeout=HANGS, check=False)
    except subprocess.TimeoutExpired:
        return Result(None, [])
    stdout = done.stdout.decode(errors="backslashreplace").replace(str(Path.cwd()), "$PWD")
    return Result(done.returncode, re.findall(r".*\n|.+", stdout), done.stderr.decode(errors="replace"))


def attempts(step: Step, wait: float) -> Iterator[Result]:
    """Runs a step once or, if it polls, for as long as the caller asks and `wait` allows."""
    deadline = time.monotonic() + wait
    interval = 0.05
    yield run(step)
    while step.polls and time.monotonic() < deadline:
        time.sleep(interval)
        interval = min(interval * 1.5, 0.5)
        yield run(step)


def report(step: Step, result: Result, problem: str) -> str:
    return "\n    ".join([step.command, problem, *(f"stderr: {line}" for line in result.stderr.splitlines()[-6:])])
