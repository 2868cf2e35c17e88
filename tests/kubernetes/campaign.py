"""Runs the Helm chart on a real Kubernetes while clients write, and checks their records after each step.

KLAMM_BIN names the program to test, and KLAMM_OLD_BIN the release 0.6.0, from which some steps start. It
needs root, and a Python with confluent-kafka. A failed run keeps its directory, with the logs of all pods.
"""

import argparse
import contextlib
import os
import random
import secrets
import signal
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from cluster import Cluster
from failures import FAILURES
from installations import applied, released, subchart
from layout import Failure, require
from steps import FIRST_TAG, SECOND_TAG, STEPS, install, scaling
from takeover import RELEASED_TAG, takeover

ON_ONE_RELEASE = [*STEPS, *FAILURES, scaling]
FROM_RELEASED = [released, takeover]
INSTALLATIONS = [applied, subchart, *FROM_RELEASED]
NAMES = [step.__name__ for step in (*ON_ONE_RELEASE, *INSTALLATIONS)]
START = time.monotonic()


def say(text: str) -> None:
    print(f"{time.strftime('%H:%M:%S')} ({time.monotonic() - START:3.0f} s) {text}", flush=True)


def program(variable: str) -> Path:
    path = Path(os.environ.get(variable, ""))
    require(path.is_file(), f"{variable} must name a build of klamm")
    return path


def begin(step: Callable[[Any], object], seed: int) -> None:
    say(f"{step.__name__}: {step.__doc__}")
    # A step makes the same choices when it runs alone.
    random.seed(f"{seed} {step.__name__}")


def run_steps(cluster: Cluster, names: list[str], seed: int) -> None:
    if steps := [step for step in ON_ONE_RELEASE if step.__name__ in names]:
        say("installing the chart")
        release = install(cluster)
        for step in steps:
            begin(step, seed)
            step(release)
            release.check_clients()
        release.remove()
    for installation in (step for step in INSTALLATIONS if step.__name__ in names):
        begin(installation, seed)
        release = installation(cluster)
        release.check_clients()
        release.remove()


def run_campaign(cluster: Cluster, names: list[str], seed: int) -> None:
    images = [(program("KLAMM_BIN"), [FIRST_TAG, SECOND_TAG])]
    if any(step.__name__ in names for step in FROM_RELEASED):
        images.append((program("KLAMM_OLD_BIN"), [RELEASED_TAG]))
    say(f"starting Kubernetes in {cluster.directory}, with --seed {seed}")
    cluster.start(ends_with_caller=True)
    for path, tags in images:
        cluster.import_image(path, [f"klamm:{tag}" for tag in tags])
    run_steps(cluster, names, seed)


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("steps", nargs="*", metavar="STEP", help=f"all of {', '.join(NAMES)} by default")
    parser.add_argument("--seed", type=int, default=secrets.randbelow(10**6))
    arguments = parser.parse_args()
    names = arguments.steps or NAMES
    if not set(names) <= set(NAMES):
        parser.error(f"the steps are {', '.join(NAMES)}")
    cluster = Cluster(Path(tempfile.gettempdir(), f"klamm-kubernetes-{secrets.token_hex(4)}"))
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        run_campaign(cluster, names, arguments.seed)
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
