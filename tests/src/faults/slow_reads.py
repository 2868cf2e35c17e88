"""slow_reads.py PID DIR: makes a process read the logs in DIR from a slow disk, until standard input ends."""

import contextlib
import os
import sys
from pathlib import Path

BYTES_PER_SECOND = 2 << 20
GROUPS = Path("/sys/fs/cgroup")


def evict(directory: Path) -> None:
    for segment in directory.glob("*/*.log"):
        with contextlib.suppress(FileNotFoundError), segment.open() as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def main(pid: str, directory: Path) -> None:
    is_v1 = (GROUPS / "blkio").exists()
    root = GROUPS / "blkio" if is_v1 else GROUPS
    own_groups = dict(line.split(":", 2)[1:] for line in Path(f"/proc/{pid}/cgroup").read_text().splitlines())
    before = root / own_groups["blkio" if is_v1 else ""].lstrip("/")
    # In version 2, a group with processes cannot have children with limits.
    group = (before if is_v1 or before == root else before.parent) / f"klamm-slow-reads-{pid}"
    device = directory.stat().st_dev
    file, key = ("blkio.throttle.read_bps_device", "") if is_v1 else ("io.max", "rbps=")
    with contextlib.ExitStack() as undo:
        group.mkdir()
        undo.callback(group.rmdir)
        (group / file).write_text(f"{os.major(device)}:{os.minor(device)} {key}{BYTES_PER_SECOND}")
        (group / "cgroup.procs").write_text(pid)
        undo.callback((before / "cgroup.procs").write_text, pid)
        evict(directory)
        print("slow", flush=True)
        sys.stdin.read()


if __name__ == "__main__":
    main(sys.argv[1], Path(sys.argv[2]))
