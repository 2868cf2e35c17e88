"""A cluster, and the records that it has acknowledged. Node N listens at 127.0.0.N on the usual ports."""

from __future__ import annotations

import itertools
import json
import urllib.request
from collections.abc import Collection
from contextlib import ExitStack
from pathlib import Path
from typing import Any, NamedTuple

from .finding import Finding
from .node import Node, Settings
from .terminal import Terminal
from .waiting import wait_for

# The settings of `Timeouts::Long` in tests/src, for scenarios that are not about failure detection.
LONG_TIMEOUTS = {
    "broker.session.timeout.ms": 30_000,
    "controller.quorum.election.timeout.ms": 10_000,
    "klamm.disk.hang.timeout.ms": 30_000,
}


class Record(NamedTuple):
    topic: str
    partition: int
    offset: int
    value: str


class Cluster(Terminal):
    def __init__(self, path: Path, subnet: int = 0) -> None:
        super().__init__(path)
        self.subnet = subnet
        self.store = path / "store"
        self.nodes: dict[int, Node] = {}
        self.settings: Settings = {}
        self.records: list[Record] = []
        self.partitions: dict[str, int] = {}
        self.unreplicated: set[str] = set()
        self.subjects = {""}
        self.followed: set[str] = set()
        self.cleanup = ExitStack()
        self._serials = itertools.count()

    def other(self) -> Cluster:
        """Returns a second cluster. The scenario itself calls its `check`, if that should end healthy too."""
        other = Cluster(self.path / "other", self.subnet + 1)
        other.followed = self.followed
        other.cleanup = self.cleanup
        return other

    def host(self, node_id: int) -> str:
        return f"127.0.{self.subnet}.{node_id}"

    def store_settings(self) -> dict[str, object]:
        """A directory as the object store, with uploads, backups and deletions within seconds."""
        self.store.mkdir(exist_ok=True)
        return {
            "klamm.remote.url": f"file://{self.store}",
            "klamm.trash.retention.ms": 0,
            "klamm.remote.upload.interval.ms": 1000,
            "klamm.remote.backup.interval.ms": 1000,
            "klamm.remote.garbage.interval.ms": 200,
            "remote.log.manager.task.interval.ms": 200,
            "remote.log.manager.task.retry.backoff.ms": 50,
            "remote.log.manager.task.retry.backoff.max.ms": 1000,
            "log.retention.check.interval.ms": 1000,
            "log.segment.delete.delay.ms": 0,
        }

    def prepare(self, count: int = 1, settings: Settings | None = None, voters: int | None = None) -> None:
        """Writes the files of `count` brokers. All of them are controllers too, or the first `voters`."""
        voter_ids = range(1, (voters or count) + 1)
        self.settings = {
            "klamm.cluster.id": f"findings-{self.subnet}",
            "controller.quorum.voters": ",".join(f"{one}@{self.host(one)}:9093" for one in voter_ids),
            "controller.listener.names": "CONTROLLER",
            "log.dirs": "{home}/data",
            "klamm.admin.listener": "{host}:9190",
            "offsets.topic.num.partitions": 1,
            "transaction.state.log.num.partitions": 1,
            **(settings or {}),
        }
        for node_id in range(1, count + 1):
            self.add(node_id, roles="broker,controller" if node_id in voter_ids else "broker")
        self.env.setdefault("KLAMM_BOOTSTRAP_SERVER", ",".join(f"{node.host}:9092" for node in self.nodes.values()))

    def add(self, node_id: int, settings: Settings | None = None, roles: str = "broker") -> Node:
        """Writes the file of a node with the cluster's settings, and does not start it."""
        node = Node(node_id, self.host(node_id), self.path / f"node{node_id}", self.env)
        listeners = {"broker": "PLAINTEXT://{host}:9092", "controller": "CONTROLLER://{host}:9093"}
        own = {"node.id": node_id, "process.roles": roles, "listeners": ",".join(listeners[role] for role in roles.split(","))}
        node.configure({**own, **self.settings, **(settings or {})})
        self.nodes[node_id] = node
        return node

    def start(self, count: int = 1, settings: Settings | None = None, voters: int | None = None) -> None:
        """Starts all nodes, and waits until they are healthy. It calls `prepare` unless the scenario has done so."""
        if not self.nodes:
            self.prepare(count, settings, voters)
        for node in self.nodes.values():
            node.start()
        brokers = sum("broker" in node.settings["process.roles"] for node in self.nodes.values())
        self.klamm(f"cluster health --wait 120 --brokers {brokers}")

    def create(self, topic: str, partitions: int = 1, settings: Settings | None = None, replicas: int | None = None) -> None:
        options = "".join(f" -c {name}={value}" for name, value in (settings or {}).items())
        replicas = replicas or min(len(self.nodes), 3)
        self.klamm(f"topic create {topic} -p {partitions} -r {replicas}{options}")
        if replicas == 1:
            self.unreplicated.add(topic)
        self.partitions[topic] = partitions

    def create_on(self, topic: str, brokers: str, settings: Settings | None = None) -> None:
        """Creates a topic whose one partition is on these brokers, such as "2,1". The first of them leads it."""
        self.create(topic, 1, settings, replicas=len(brokers.split(",")))
        self.klamm(f"partition move {topic}-0={brokers} --wait")
        wait_for("the preferred leader", lambda: self.shell(f"klamm partition elect {topic}-0 2>&1"))

    def write(self, topic: str, count: int = 10, size: int = 0) -> list[Record]:
        """Writes records with distinct keys to the partitions in turn, and remembers them."""
        partitions = self.partitions.setdefault(topic, 1)
        keys = [f"record-{next(self._serials):06}" for _ in range(count)]
        sent = [{"partition": index % partitions, "key": key, "value": key.ljust(size, ".")} for index, key in enumerate(keys)]
        lines = "".join(json.dumps(record) + "\n" for record in sent)
        acks = map(json.loads, self.klamm(f"topic produce {topic} --format json --timeout 60 --json", stdin=lines).splitlines())
        written = [Record(topic, ack["partition"], ack["offset"], str(one["value"])) for one, ack in zip(sent, acks, strict=True)]
        self.records += written
        return written

    def read(self, topic: str, options: str = "") -> list[Record]:
        lines = self.klamm(f"topic consume {topic} --raw --fields partition,offset,value --timeout 60 {options}").splitlines()
        fields = (line.split("\t", 2) for line in lines)
        return [Record(topic, int(partition), int(offset), value) for partition, offset, value in fields]

    def metrics(self, node_id: int) -> str:
        with urllib.request.urlopen(f"http://{self.host(node_id)}:9190/metrics") as response:
            return str(response.read().decode())

    def forget(self, topic: str) -> None:
        """Leaves a topic out of the final check, because the scenario deletes it or lets its records expire."""
        self.partitions.pop(topic, None)
        self.records = [record for record in self.records if record.topic != topic]

    def findings(self, subject: str, check: bool = False) -> list[dict[str, Any]]:
        """The findings of `klamm why`, without the notice about topics that the scenario gave one replica on purpose."""

        def is_intended(row: dict[str, Any]) -> bool:
            return row["code"] == "single-replica" and set(row["command"].split(" -- ")[1].split()) <= self.unreplicated

        return [row for row in self.rows(f"why {subject}", check) if not is_intended(row)]

    def expect(self, code: str, subject: str = "", saying: str = "", beside: Collection[str] = ()) -> Finding:
        """Waits until `klamm why` has exactly one finding apart from those `beside`, with this code and text."""

        def look() -> Finding:
            rows = [row for row in self.findings(subject) if row["code"] not in beside]
            is_found = [row["code"] for row in rows] == [code] and saying in json.dumps(rows[0])
            assert is_found, "".join(f"\n{row['code']}: {row['what']} {row['evidence']}" for row in rows) or "no finding"
            return Finding(self, rows[0])

        finding = wait_for(f"{code} {saying}", look, 150)
        self.trace(f"found {code}: {finding.row['what']}\n{finding.row['evidence']}\n{finding.row['advice']}")
        self.subjects.add(subject)
        return finding

    def check(self) -> None:
        """Checks that the cluster becomes healthy, has each record once at its offset, and takes new records."""
        for subject in sorted(self.subjects):
            wait_for("the end of all findings", lambda subject=subject: not self.findings(subject, check=True))
        self.klamm("cluster health --wait 60")
        for topic, partitions in self.partitions.items():
            expected = sorted(record for record in self.records if record.topic == topic)
            values = {record.value for record in expected}
            found = sorted(record for record in self.read(topic) if record.value in values)
            assert found == expected, f"lost, moved or repeated: {sorted(set(expected) ^ set(found))[:10]}"
            self.write(topic, partitions)
