"""Measures how costs and failover times depend on the size of the cluster, and prints them.

    scale.py [growth] [silent_rack] [idle] [changes]

This needs root, its own network namespace, `klamm` in PATH, and `tests/findings` in PYTHONPATH.
"""

import os
import resource
import socket
import struct
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path

from confluent_kafka.admin import AclBinding, AdminClient, NewTopic
from harness import Cluster, Node, wait_for

CONTROLLERS = [101, 102, 103]
IDLE_SECONDS = 20
CHANGES = 100
API_VERSIONS_REQUEST = struct.pack(">ihhih", 10, 18, 0, 0, -1)


class QuietCluster(Cluster):
    def trace(self, text: str) -> None:
        pass

    def grow(self, ids: Iterable[int], rack_size: int) -> None:
        for node_id in ids:
            self.add(node_id, {"broker.rack": f"rack-{(node_id - 1) // rack_size % 3}"}).start()
        self.env["KLAMM_BOOTSTRAP_SERVER"] = ",".join(f"{node.host}:9092" for node in self.brokers())
        self.until_healthy()

    def brokers(self) -> list[Node]:
        return [node for node in self.nodes.values() if node.id not in CONTROLLERS]

    def until_healthy(self) -> None:
        self.klamm(f"cluster health --wait 600 --brokers {len(self.brokers())}")

    def has_preferred_leaders(self) -> bool:
        return all(row["leader"] == row["replicas"][0] for row in self.rows("partition list"))

    def admin(self, node_id: int = 1) -> AdminClient:
        return AdminClient({"bootstrap.servers": f"{self.host(node_id)}:9092", "log_level": 0})


@contextmanager
def running(brokers: int, rack_size: int = 1, parent: Path | None = None) -> Iterator[QuietCluster]:
    with tempfile.TemporaryDirectory(prefix="klamm-scale-", dir=parent) as path:
        cluster = QuietCluster(Path(path))
        cluster.settings = {
            "klamm.cluster.id": "scale",
            "controller.quorum.voters": ",".join(f"{one}@{cluster.host(one)}:9093" for one in CONTROLLERS),
            "controller.listener.names": "CONTROLLER",
            "log.dirs": "{home}/data",
            "klamm.admin.listener": "none",
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": "User:ANONYMOUS",
        }
        try:
            for node_id in CONTROLLERS:
                cluster.add(node_id, roles="controller").start()
            cluster.grow(range(1, brokers + 1), rack_size)
            yield cluster
        finally:
            for node in cluster.nodes.values():
                node.kill()


def complete(futures: dict) -> None:
    for future in futures.values():
        future.result()


def growth() -> None:
    with running(3) as cluster:
        for partitions in [6, 12, 24, 50]:
            cluster.create(f"before-{partitions}", partitions)
        cluster.grow(range(4, 13), 1)
        cluster.create("after-24", 24)
        for node_id in range(4, 13):
            cluster.klamm(f"node add {node_id} --timeout 600")
        wait_for("the planner", lambda: "nothing is to be moved" in cluster.klamm("node status"), 600)
        cluster.until_healthy()
        wait_for("preferred leaders", cluster.has_preferred_leaders, 600)
        for name, topic in sorted(cluster.admin().list_topics().topics.items()):
            leaders = Counter(partition.leader for partition in topic.partitions.values())
            print(f"leaders of {name} per broker: {[leaders[node.id] for node in cluster.brokers()]}")


def is_served(link: socket.socket) -> bool:
    try:
        link.sendall(API_VERSIONS_REQUEST)
        return bool(link.recv(1 << 16))
    except OSError:
        return False


def leaders_seen_by(node: Node) -> set[int]:
    """The leaders of the topic `t`, by version 0 of Metadata. A client library would also ask the silent brokers."""
    with socket.create_connection((node.host, 9092), 30) as link, link.makefile("rb") as stream:
        link.sendall(struct.pack(">ihhihih", 17, 3, 0, 0, -1, 1, 1) + b"t")

        def read(layout: str) -> tuple[int, ...]:
            return struct.unpack(f">{layout}", stream.read(struct.calcsize(f">{layout}")))

        for _ in range(read("iii")[2]):
            stream.read(read("ih")[1] + 4)
        leaders = set()
        for _ in range(read("ihhci")[4]):
            leaders.add(read("hii")[2])
            for _ in ["replicas", "isr"]:
                stream.read(4 * read("i")[0])
        return leaders


def silent_rack() -> None:
    with running(36, 12) as cluster:
        cluster.create("t", 72)
        for rack in [0, 1, 2] * 2:
            wait_for("preferred leaders", lambda: [cluster.until_healthy(), cluster.klamm("partition elect --all")])
            lost = {node.id for node in cluster.brokers() if node.settings["broker.rack"] == f"rack-{rack}"}
            healthy = [node for node in cluster.brokers() if node.id not in lost]
            links = [socket.create_connection((node.host, 9092), 30) for node in healthy]
            has_active = f" {CONTROLLERS[rack]}," in cluster.klamm("cluster quorum").splitlines()[0]
            time.sleep(IDLE_SECONDS / 2)
            assert all(map(is_served, links)) and leaders_seen_by(healthy[0]) & lost
            silent = [cluster.nodes[node_id] for node_id in [*lost, CONTROLLERS[rack]]]
            began = time.monotonic()
            for node in silent:
                node.pause()
            while leaders_seen_by(healthy[0]) & {*lost, -1}:
                time.sleep(0.02)
            took = time.monotonic() - began
            time.sleep(IDLE_SECONDS / 2)
            dropped = sum(not is_served(link) for link in links)
            print(f"silent rack, {'with' if has_active else 'without'} the active controller: new leaders in {took:.2f} s; {dropped} brokers dropped a client")
            for node in silent:
                node.resume()


def idle() -> None:
    def packets() -> int:
        return next(int(line.split()[2]) for line in Path("/proc/net/dev").read_text().splitlines() if "lo:" in line)

    for brokers in [12, 36]:
        with running(brokers) as cluster:
            # Each broker has two replication peers.
            replicas = [[first + (turn + n) % 3 for n in range(3)] for first in range(1, brokers, 3) for turn in range(3)]
            admin = cluster.admin()
            complete(admin.create_topics([NewTopic("t", brokers, replica_assignment=replicas)]))
            del admin
            cluster.until_healthy()
            time.sleep(IDLE_SECONDS)
            before = packets()
            time.sleep(IDLE_SECONDS)
            rate = (packets() - before) / IDLE_SECONDS / brokers
            sockets = sum(line.split()[3] == "01" for line in Path("/proc/net/tcp").read_text().splitlines())
            print(f"idle, per broker of {brokers}: {rate:.0f} packets/s, {sockets / 2 / brokers:.1f} connections")


@contextmanager
def volume() -> Iterator[Path]:
    """An ext4 file system whose device counts only the nodes' writes. /proc/PID/io counts a whole large folio for each append."""
    with tempfile.TemporaryDirectory(prefix="klamm-scale-") as path:
        make = "truncate -s 8G image && mkfs.ext4 -q -E lazy_itable_init=0 image && mkdir at && mount -o loop image at"
        subprocess.run(make, shell=True, cwd=path, check=True)
        try:
            yield Path(path) / "at"
        finally:
            subprocess.run(["umount", "at"], cwd=path, check=True)


def usage(cluster: Cluster) -> tuple[float, int]:
    """CPU milliseconds of all nodes, and bytes written to their device."""
    cluster.shell("sync --file-system .")
    ticks = 0
    for node in cluster.nodes.values():
        ticks += sum(map(int, Path(f"/proc/{node.process.pid}/stat").read_text().rsplit(")")[1].split()[11:13]))
    device = cluster.path.stat().st_dev
    sectors = int(Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat").read_text().split()[6])
    return 1000 * ticks / os.sysconf("SC_CLK_TCK"), 512 * sectors


def cost(kind: str, counts: list[int], create: Callable[[AdminClient, range], dict]) -> None:
    with volume() as path, running(3, parent=path) as cluster:
        admin = cluster.admin()
        existing = 0
        for count in counts:
            for first in range(existing, count, 500):
                complete(create(admin, range(first, min(first + 500, count))))
            cluster.until_healthy()
            time.sleep(IDLE_SECONDS)
            before = usage(cluster)
            for number in range(count, count + CHANGES):
                complete(create(admin, range(number, number + 1)))
                time.sleep(0.1)
            cpu, written = ((after - first) / CHANGES for first, after in zip(before, usage(cluster), strict=True))
            print(f"one more {kind} beside {count}: {cpu:.0f} ms of CPU, {written / 1024:.0f} KiB written")
            existing = count + CHANGES


def changes() -> None:
    def acl(number: int) -> AclBinding:
        return AclBinding("TOPIC", f"topic-{number}", "LITERAL", f"User:user-{number}", "*", "READ", "ALLOW")

    cost("topic", [500, 5000], lambda admin, numbers: admin.create_topics([NewTopic(f"topic-{n}", 1, 3) for n in numbers]))
    cost("ACL", [4000, 40_000], lambda admin, numbers: admin.create_acls([acl(n) for n in numbers]))


if __name__ == "__main__":
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    for row in [growth, silent_rack, idle, changes]:
        if row.__name__ in sys.argv or len(sys.argv) == 1:
            row()
