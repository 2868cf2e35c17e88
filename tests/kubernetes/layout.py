"""The addresses, directories and programs of the Kubernetes for tests, which all scripts here share."""

import os
import subprocess
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

HERE = Path(__file__).resolve().parent
WORKSPACE = HERE.parent.parent

NODE_NAME = "node-1"
ZONE = "zone-a"
# With this variable, the cluster has no IPv4 address but that of loopback.
IS_IPV6 = bool(os.environ.get("KLAMM_KUBERNETES_IPV6"))
# All of these exist only in the cluster's network namespaces.
ADDRESS = "fd10:{}::{}" if IS_IPV6 else "10.{}.0.{}"
PREFIX = 120 if IS_IPV6 else 24
NODE_ADDRESS = ADDRESS.format(200, 1)
NODE_HOST = f"[{NODE_ADDRESS}]" if IS_IPV6 else NODE_ADDRESS
OUTSIDE_ADDRESS = ADDRESS.format(200, 2)
PODS = f"{ADDRESS.format(201, 0)}/{PREFIX}"
BRIDGE_ADDRESS = ADDRESS.format(201, 1)
SERVICES = f"{ADDRESS.format(202, 0)}/{PREFIX}"
# The network namespace of a user's machine, which reaches the node's address and nothing else.
OUTSIDE = "outside"
SANDBOX_IMAGE = "docker.io/library/sandbox:test"

# A wait that takes longer than this hangs.
PATIENCE_SECONDS = 600


class Failure(Exception):
    """A command failed, or something is not as it must be."""


@dataclass(frozen=True)
class Tools:
    """The programs that tests/chaos/kubernetes.rs installs below one directory."""

    directory: Path

    @staticmethod
    def find() -> Tools:
        caches = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache")
        tools = Tools(Path(os.environ.get("KLAMM_TOOLS", caches / "klamm-tests/tools")).resolve())
        for needed in (tools.conda / "bin/kubelet", tools.debian / "usr/bin/containerd", tools.base_image):
            if not needed.exists():
                install = "cargo test -p klamm-tests --test system -- --ignored kubernetes_is_installed"
                raise Failure(f"{needed} is missing; install it with `{install}`")
        return tools

    @property
    def conda(self) -> Path:
        return self.directory / "conda/kubernetes/environment"

    @property
    def debian(self) -> Path:
        return self.directory / "debian/kubernetes/tree"

    @property
    def base_image(self) -> Path:
        return self.directory / "debian/tree-slim/tree.tar"


def run(*command: str | Path, stdin: str = "") -> str:
    """Runs a command to its end, and returns what it printed."""
    words = [str(word) for word in command]
    try:
        done = subprocess.run(
            words, input=stdin, capture_output=True, text=True, timeout=PATIENCE_SECONDS + 60, check=False
        )
    except subprocess.TimeoutExpired as error:
        raise Failure(f"{' '.join(words)} hangs") from error
    if done.returncode != 0:
        raise Failure(f"{' '.join(words)} ended with {done.returncode}:\n{done.stdout}{done.stderr}")
    return done.stdout


def wait_for[T](what: str, attempt: Callable[[], T]) -> T:
    """Repeats `attempt` until it raises no `Failure`, and returns its result."""
    deadline = time.monotonic() + PATIENCE_SECONDS
    while True:
        try:
            return attempt()
        except Failure as failure:
            if time.monotonic() > deadline:
                raise Failure(f"waited {PATIENCE_SECONDS} s until {what}; last: {failure}") from failure
        time.sleep(0.5)


def require(condition: object, otherwise: str) -> None:
    if not condition:
        raise Failure(otherwise)
