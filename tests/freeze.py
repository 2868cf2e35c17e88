"""Runs a command while its processes are frozen at random, as on a busy host: freeze.py COMMAND...

Every two seconds, one of the command's descendants is stopped for a second. The exit code is the command's.
The tests that forbid any failover are spared, with all that they start: `.config/nextest.toml` names them.
"""

import contextlib
import os
import random
import signal
import subprocess
import sys
import time
from pathlib import Path

FROZEN_S = 1
BETWEEN_S = 1
SPARED = b"NEXTEST_TEST_GROUP=undisturbed"


def is_spared(pid: int) -> bool:
    try:
        return SPARED in Path(f"/proc/{pid}/environ").read_bytes().split(b"\0")
    except OSError:
        return False


def descendants(root: int) -> list[int]:
    """The live processes below `root`, without the spared tests and those that a test has stopped."""
    children: dict[int, list[tuple[int, str]]] = {}
    for path in Path("/proc").glob("[0-9]*/stat"):
        with contextlib.suppress(OSError):
            state, parent = path.read_text().rpartition(")")[2].split()[:2]
            children.setdefault(int(parent), []).append((int(path.parent.name), state))
    found: list[int] = []
    parents = [root]
    while parents:
        for pid, state in children.get(parents.pop(), []):
            if is_spared(pid):
                continue
            parents.append(pid)
            if state not in "TZ":
                found.append(pid)
    return found


def is_paused_again(pid: int) -> bool:
    """Whether a test has sent SIGSTOP to the stopped process. That signal stays pending, and SIGCONT would cancel it."""
    pending = Path(f"/proc/{pid}/status").read_text().partition("ShdPnd:")[2].split()[0]
    return bool(int(pending, 16) & (1 << (signal.SIGSTOP - 1)))


def freeze(pid: int) -> None:
    with contextlib.suppress(ProcessLookupError, FileNotFoundError):
        os.kill(pid, signal.SIGSTOP)
        try:
            time.sleep(FROZEN_S)
        finally:
            if not is_paused_again(pid):
                os.kill(pid, signal.SIGCONT)


def main(arguments: list[str]) -> int:
    freezes = 0
    with subprocess.Popen(arguments) as command:
        while command.poll() is None:
            if candidates := descendants(command.pid):
                freeze(random.choice(candidates))
                freezes += 1
            time.sleep(BETWEEN_S)
    print(f"{freezes} freezes", file=sys.stderr)
    return command.returncode


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
