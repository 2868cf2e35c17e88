"""Gives each session its own network, processes and directory, so that ports are fixed and nothing outlives it."""

import os
import pickle
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import cast

from .steps import SETUP, Sessions, Step

PACKAGE = Path(__file__).resolve().parent
# Sessions spend much of their time waiting.
SESSIONS_AT_ONCE = 4
UNSHARE = ["unshare", "--map-root-user", "--net", "--uts", "--pid", "--kill-child", "--mount-proc"]
# On a tmpfs, no result depends on how full or slow the disk is. The shell stays process 1, to reap orphans.
INIT = 'ip link set lo up && hostname localhost && mount -t tmpfs -o size=64g,mode=755 tmpfs ~ && cd && "$@"; exit $?'


@dataclass
class Build:
    """A binary, and the sources that have its image and its chart."""

    klamm: Path
    sources: Path

    def link(self, directory: Path) -> list[Path]:
        """Makes a link for each of the binary's names."""
        tools = (self.sources / "deploy/kafka-tools").read_text().split()
        links = [directory / name for name in ["klamm", *(f"kafka-{tool}.sh" for tool in tools)]]
        for link in links:
            link.symlink_to(self.klamm)
        return links


def run_sessions[T](build: Build, sessions: Sessions, only: list[str], work: Callable[[list[Step]], T]) -> dict[str, T]:
    """Calls `work` with the setup and the steps of each session, in a sandbox."""
    names = only or [name for name in sessions if name != SETUP]
    if not names or set(names) - sessions.keys():
        raise SystemExit(f"no such session; there are {list(sessions)}")
    with ThreadPoolExecutor(SESSIONS_AT_ONCE) as pool:
        results = pool.map(lambda name: run_session(build, name, sessions[SETUP] + sessions[name], work), names)
        return dict(zip(names, results, strict=True))


def run_session[T](build: Build, name: str, steps: list[Step], work: Callable[[list[Step]], T]) -> T:
    started = time.monotonic()
    with tempfile.TemporaryDirectory() as programs, tempfile.TemporaryDirectory() as home:
        build.link(Path(programs))
        Path(programs, "container").symlink_to(PACKAGE / "container.sh")
        variables = {
            "PATH": f"{programs}:/usr/bin:/bin:/usr/sbin:/sbin",
            "HOME": home,
            "TMPDIR": home,
            "BASH_ENV": f"{home}/functions.sh",
            "SOURCES": str(build.sources),
            "HELM": os.environ.get("HELM") or shutil.which("helm") or "helm",
            "PYTHON": sys.executable,
            "PYTHONPATH": os.pathsep.join(sys.path),
            "PYTHONDONTWRITEBYTECODE": "1",
        }
        command = [*UNSHARE, "sh", "-c", INIT, "sh", sys.executable, "-c", f"from {__name__} import serve; serve()"]
        answer = subprocess.check_output(command, input=pickle.dumps((work, steps)), env=variables, umask=0o022)
    print(f"{name}: {len(steps)} steps in {time.monotonic() - started:.0f} s", file=sys.stderr)
    return cast(T, pickle.loads(answer))


def serve() -> None:
    """The half of `run_session` that runs in the sandbox."""
    work, steps = pickle.load(sys.stdin.buffer)
    pickle.dump(work(steps), sys.stdout.buffer)
