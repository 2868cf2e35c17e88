"""Runs the applications of `tests/moving` against a site, and checks their results."""

import json
import subprocess
from pathlib import Path

from deployment import PATIENCE, Site
from harness import wait_for

SOURCE = Path(__file__).resolve().parent.parent / "moving/Applications.java"
PRODUCERS = ["shop-orders", "shop-prices", "depot-jobs", "depot-metrics"]
CONSUMERS = ["audit-reader", "depot-workers"]
STREAMS = "shop-totals"
STREAMS_KEYS = 7


def records(site: Site, topic: str) -> list[dict]:
    lines = site.klamm(f"topic consume {topic} --committed --format json --raw --timeout {PATIENCE}").splitlines()
    return [json.loads(line) for line in lines]


def values(site: Site, topic: str) -> list[int]:
    return sorted(int(record["value"]) for record in records(site, topic) if record["value"] is not None)


class Applications:
    """One JVM. Each application appends the numbers that it has written or read to a file in `path`."""

    def __init__(self, path: Path, jars: str, site: Site) -> None:
        self.path = path
        self.site = site
        options = "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Xmx500m -Dorg.slf4j.simpleLogger.defaultLogLevel=warn"
        with (path / "applications.log").open("a") as log:
            command = ["java", *options.split(), "-cp", f"{jars}/*", str(SOURCE)]
            self.process = subprocess.Popen(command, cwd=path, text=True, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log)
        site.cleanup.callback(self.kill)
        self.start(*PRODUCERS, *CONSUMERS, STREAMS)

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def start(self, *names: str) -> None:
        for name in names:
            self._tell(f"start {name} {self.site.login(name.split('-')[0])}")

    def stop(self, *names: str) -> None:
        for name in names:
            self._tell(f"stop {name}")

    def numbers(self, name: str) -> list[int]:
        if self.process.poll() is not None:
            raise RuntimeError("an application has failed: " + (self.path / "applications.log").read_text()[-4000:])
        file = self.path / f"{name}.txt"
        return [int(line) for line in file.read_text().split()] if file.exists() else []

    def until_progress(self) -> None:
        """Waits until each application has processed new records."""
        goals = {name: len(self.numbers(name)) + 3 for name in PRODUCERS + CONSUMERS}
        totals = len(records(self.site, STREAMS))
        for name, goal in goals.items():
            wait_for(f"progress of {name}", lambda name=name, goal=goal: len(self.numbers(name)) >= goal, PATIENCE)
        wait_for("progress of Streams", lambda: len(records(self.site, STREAMS)) > totals, PATIENCE)

    def check_exact(self) -> None:
        """Stops the producers. Each result must be there once; only a share group may get a record again."""
        self.stop(*PRODUCERS)
        for topic in ["shop-orders", "depot-jobs", "depot-metrics"]:
            assert values(self.site, topic) == self.numbers(topic), topic
        orders = self.numbers("shop-orders")
        wait_for("all orders", lambda: sorted(self.numbers("audit-reader")) == orders, PATIENCE)
        wait_for("all jobs", lambda: set(self.numbers("depot-workers")) == set(self.numbers("depot-jobs")), PATIENCE)
        wait_for("all totals", lambda: len(records(self.site, STREAMS)) >= len(orders), PATIENCE)
        totals = sorted((int(record["key"]), int(record["value"])) for record in records(self.site, STREAMS))
        assert totals == sorted((n % STREAMS_KEYS, n // STREAMS_KEYS + 1) for n in orders), totals
        written = self.numbers("shop-prices")
        prices = {str(n // 3): str(n) for n in written} | {str(n // 3 - 4): None for n in written if n % 6 == 0}
        stored = records(self.site, "shop-prices")
        assert {record["key"]: record["value"] for record in stored} == prices
        assert len(stored) < len(written), "nothing was compacted"

    def _tell(self, command: str) -> None:
        print(command, file=self.process.stdin, flush=True)
        assert self.process.stdout.readline() == "done\n", (self.path / "applications.log").read_text()[-4000:]
