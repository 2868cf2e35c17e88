"""A real memory limit for a node."""

import tempfile
from pathlib import Path

from .node import Node


def parent_cgroup() -> tuple[Path, str]:
    """The cgroup below which memory can be limited, and the name of the limit's file."""
    own = dict(line.split(":", 2)[1:] for line in Path("/proc/self/cgroup").read_text().splitlines())
    if "memory" in own:
        return Path("/sys/fs/cgroup/memory" + own["memory"]), "memory.limit_in_bytes"
    path = Path("/sys/fs/cgroup" + own[""])
    return next(one for one in (path, *path.parents) if "memory" in (one / "cgroup.subtree_control").read_text()), "memory.max"


class Container:
    """The cgroup of one node."""

    def __init__(self, node: Node, mib: int) -> None:
        parent, limit = parent_cgroup()
        self.node = node
        self.peak_mib = 0
        # Scenarios that run at the same time have the same process ids and hosts.
        self.path = Path(tempfile.mkdtemp(prefix="klamm-", dir=parent))
        (self.path / limit).write_text(str(mib << 20))
        node.launcher = ["sh", "-c", 'echo $$ > "$0" && exec "$@"', str(self.path / "cgroup.procs")]

    def measure(self) -> None:
        statistics = dict(line.split() for line in (self.path / "memory.stat").read_text().splitlines())
        self.peak_mib = max(self.peak_mib, int(statistics.get("anon") or statistics["rss"]) >> 20)

    def remove(self) -> None:
        if self.node.is_running():
            self.node.kill()
        self.path.rmdir()
