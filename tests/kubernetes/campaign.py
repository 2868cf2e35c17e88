"""Runs the Helm chart on a real Kubernetes while clients write, and checks their records after each step.

KLAMM_BIN names the program to test, and KLAMM_OLD_BIN the released one, from which `takeover` starts. It
needs root, and a Python with confluent-kafka. A failed run keeps its directory, with the logs of all pods.
"""

import argparse
import contextlib
import os
import secrets
import signal
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

from cluster import Cluster
from layout import Failure, require
from release import Release
from steps import FIRST_TAG, SECOND_TAG, STEPS, install
from takeover import start_from_manifest, takeover

NAMES = [step.__name__ for step in (*STEPS, takeover)]
START = time.monotonic()


def say(text: str) -> None:
    print(f"{time.strftime('%H:%M:%S')} ({time.monotonic() - START:3.0f} s) {text}", flush=True)


def program(variable: str) -> Path:
    path = Path(os.environ.get(variable, ""))
    require(path.is_file(), f"{variable} must name a build of klamm")
    return path


def run_steps(release: Release, steps: list[Callable[[Release], None]]) -> None:
    for step in steps:
        say(f"{step.__name__}: {step.__doc__}")
        step(release)
        release.check_clients()
    release.remove()


def run_campaign(cluster: Cluster, names: list[str]) -> None:
    tested = program("KLAMM_BIN")
    released = program("KLAMM_OLD_BIN") if "takeover" in names else None
    say(f"starting Kubernetes in {cluster.directory}")
    cluster.start(ends_with_caller=True)
    cluster.import_image(tested, [f"klamm:{FIRST_TAG}", f"klamm:{SECOND_TAG}"])
    if steps := [step for step in STEPS if step.__name__ in names]:
        say("installing the chart")
        run_steps(install(cluster), steps)
    if released:
        say("applying the released manifest")
        run_steps(start_from_manifest(cluster, released), [takeover])


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("steps", nargs="*", metavar="STEP", help=f"all of {', '.join(NAMES)} by default")
    names = parser.parse_args().steps or NAMES
    if not set(names) <= set(NAMES):
        parser.error(f"the steps are {', '.join(NAMES)}")
    cluster = Cluster(Path(tempfile.gettempdir(), f"klamm-kubernetes-{secrets.token_hex(4)}"))
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        run_campaign(cluster, names)
    except BaseException:
        if cluster.directory.exists():
            keep_evidence(cluster)
        raise
    cluster.stop()
    say("passed")


def keep_evidence(cluster: Cluster) -> None:
    for kind in ("pods", "events"):
        with contextlib.suppress(Failure):
            listed = cluster.run("kubectl", "get", kind, "--all-namespaces", "--output=wide")
            (cluster.directory / f"logs/{kind}.txt").write_text(listed)
    cluster.end_processes()
    say(f"failed; the logs and the volumes are in {cluster.directory}")


if __name__ == "__main__":
    try:
        main()
    except Failure as failure:
        sys.exit(f"error: {failure}")
