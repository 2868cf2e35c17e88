"""stop_threads.py PID NAME: stops a process's threads of that name, as in a deadlock, until standard input ends."""

import contextlib
import ctypes
import os
import select
import sys
from pathlib import Path

PTRACE_SEIZE = 0x4206
PTRACE_INTERRUPT = 0x4207
WAIT_FOR_THREADS = 0x40000000


def stop(pid: str, name: str) -> int:
    """Returns how many more threads are stopped. They continue when this process ends."""
    ptrace = ctypes.CDLL(None).ptrace
    ptrace.argtypes = [ctypes.c_long] * 4
    count = 0
    for thread in Path(f"/proc/{pid}/task").glob("*"):
        with contextlib.suppress(OSError):
            if (thread / "comm").read_text().strip() == name and ptrace(PTRACE_SEIZE, int(thread.name), 0, 0) == 0:
                count += ptrace(PTRACE_INTERRUPT, int(thread.name), 0, 0) == 0
    return count


def main(pid: str, name: str) -> None:
    if not stop(pid, name):
        sys.exit(f"cannot stop any thread {name}")
    print("stopped", flush=True)
    # The process can only exit once its tracer has reaped these threads. A pool may start new ones.
    with contextlib.suppress(OSError):
        while not select.select([sys.stdin], [], [], 0.2)[0]:
            stop(pid, name)
            while os.waitpid(-1, os.WNOHANG | WAIT_FOR_THREADS)[0]:
                pass


if __name__ == "__main__":
    main(*sys.argv[1:])
