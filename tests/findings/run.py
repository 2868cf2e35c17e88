"""Runs scenarios that cause a finding of `klamm why`, follow its remedy, and check the cluster and its records.

Each scenario has its own network, mounts and processes, which needs root. `KLAMM_BIN` names the program.
"""

import argparse
import importlib
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from harness import SCENARIOS, Cluster, Scenario

ISOLATED = ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child=TERM", "--mount-proc"]


def give_up(number: int, _frame: object) -> None:
    raise RuntimeError(f"the scenario is ended by {signal.Signals(number).name}")


def play(scenario: Scenario, path: Path, limit: int) -> None:
    """Runs as the first process of the namespaces, so all nodes end with it."""
    signal.signal(signal.SIGALRM, give_up)
    signal.signal(signal.SIGTERM, give_up)
    signal.alarm(limit)
    os.environ["PATH"] = f"{path}/bin:{os.environ['PATH']}:/usr/sbin:/sbin"
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    cluster = Cluster(path)
    with cluster.cleanup:
        scenario.body(cluster)
        assert cluster.followed >= set(scenario.codes), f"only {cluster.followed} were followed"
        cluster.check()


def passes(scenario: Scenario, args: argparse.Namespace) -> bool:
    path = Path(tempfile.mkdtemp(prefix="klamm-findings-"))
    (path / "bin").mkdir()
    (path / "bin/klamm").symlink_to(Path(os.environ["KLAMM_BIN"]).resolve())
    started = time.monotonic()
    command = [*ISOLATED, sys.executable, __file__, scenario.name, f"--inside={path}", f"--limit={args.limit}"]
    with (path / "trace").open("w") as trace:
        done = subprocess.run(command, stdout=None if args.verbose else trace, stderr=subprocess.STDOUT, check=False)
    took = f"{time.monotonic() - started:.0f} s"
    if done.returncode == 0:
        shutil.rmtree(path)
        print(f"ok {scenario.name} ({took})", flush=True)
    else:
        end = (path / "trace").read_text().splitlines()[-40:]
        print("\n".join([*end, f"FAILED {scenario.name} ({took}); its files are in {path}"]), flush=True)
    return done.returncode == 0


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("names", nargs="+", help="scenarios, codes, files of scenarios without .py, `gate` or `soak`")
    parser.add_argument("-v", "--verbose", action="store_true", help="print each command")
    parser.add_argument("--limit", type=int, default=400, help="the seconds after which a scenario counts as hung")
    parser.add_argument("--jobs", type=int, default=1, help="how many scenarios run at a time")
    parser.add_argument("--inside", type=Path, help=argparse.SUPPRESS)
    args = parser.parse_args()
    for file in sorted(Path(__file__).with_name("scenarios").glob("*.py")):
        importlib.import_module(f"scenarios.{file.stem}")
    chosen: list[Scenario] = []
    for name in args.names:
        named = [one for one in SCENARIOS if name in (one.name, one.area, *one.codes, "gate" if one.is_in_gate else "soak")]
        if not named:
            parser.error(f"no scenario matches {name}")
        chosen += [one for one in named if one not in chosen]
    if args.inside:
        play(chosen[0], args.inside, args.limit)
        return 0
    with ThreadPoolExecutor(args.jobs) as threads:
        results = list(threads.map(lambda one: passes(one, args), chosen))
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
