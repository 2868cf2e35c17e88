"""Mirrors that fail, stall or lag. The source is a second cluster."""

import shutil
import time
from typing import Any

from harness import Cluster, scenario, wait_for

FILE = {"FILE": "mirror.properties"}
NO_CONSUMERS = {"pause the topic's consumers": lambda: None}
EAGER_COMPACTION = {"cleanup.policy": "compact", "delete.retention.ms": 0, "segment.ms": 100, "min.cleanable.dirty.ratio": 0}


class Mirror:
    """A source, a cluster with its copies, and a running copier."""

    def __init__(self, cluster: Cluster, nodes: int = 1) -> None:
        self.cluster = cluster
        self.source = cluster.other()
        self.source.start(1, {"log.cleaner.backoff.ms": 200})
        cluster.start(nodes, {"log.cleaner.backoff.ms": 200})
        lines = [f"bootstrap.servers={self.source.host(1)}:9092", "refresh.interval.ms=500", f"replication.factor={nodes}"]
        (cluster.path / FILE["FILE"]).write_text("\n".join(lines))
        self.start()

    def start(self, flags: str = "") -> None:
        self.copier = self.cluster.spawn(f"mirror run --mirror-config {FILE['FILE']} {flags}")

    def kill(self) -> None:
        self.copier.kill()
        self.copier.wait()

    def rows(self, arguments: str, check: bool = True) -> list[dict[str, Any]]:
        return self.cluster.rows(f"mirror {arguments} --mirror-config {FILE['FILE']}", check)

    def await_copy(self, topic: str) -> None:
        wait_for("equal records", lambda: sorted(self.cluster.read(topic)) == sorted(self.source.read(topic)))
        wait_for("a sound status", lambda: self.rows(f"status {topic}"))

    def copy(self, topic: str, partitions: int = 1) -> None:
        self.source.create(topic, partitions)
        self.source.write(topic, 10 * partitions)
        self.await_copy(topic)


@scenario("mirror-failed")
def a_partition_that_its_source_has_lost_is_copied_again(cluster: Cluster) -> None:
    mirror = Mirror(cluster, 3)
    source = mirror.source
    node = source.nodes[1]
    mirror.copy("orders", 2)
    node.stop()
    shutil.copytree(node.data, node.home / "backup")
    source.start()
    source.klamm("topic produce orders -p 0 -v only-in-the-copy")
    mirror.await_copy("orders")
    node.lose_disk()
    (node.home / "backup").rename(node.data)
    source.start()
    cluster.expect("mirror-failed", saying="source-behind")

    # The failure outlasts the copier, the leader, and the difference of the logs' ends.
    mirror.kill()
    source.write("orders", 10)
    for one in cluster.nodes.values():
        one.kill()
    for one in cluster.nodes.values():
        one.start()
    finding = cluster.expect("mirror-failed", saying="orders-0")
    mirror.start()
    cluster.nodes[3].stop()
    finding.follow(NO_CONSUMERS, when="follow the source", fill=FILE)
    assert "only-in-the-copy" in (cluster.path / "orders.jsonl").read_text()
    mirror.await_copy("orders")

    # A replica that was down discards its log also after the mirror's end.
    mirror.rows("stop orders --quiet-seconds 0")
    cluster.nodes[3].start()
    cluster.klamm("cluster health --wait 120 --brokers 3")
    cluster.klamm("partition move orders-0=3,1,2 --wait")
    wait_for("the preferred leader", lambda: cluster.shell("klamm partition elect orders-0 2>&1"))
    cluster.records = source.records
    cluster.partitions = source.partitions


@scenario("mirror-failed")
def an_erased_key_does_not_stay_in_the_copy(cluster: Cluster) -> None:
    mirror = Mirror(cluster)
    source = mirror.source
    for topic in ("erasing", "updating"):
        source.create(topic, settings=EAGER_COMPACTION)
        source.klamm(f"topic produce {topic} -k customer -v old")
        mirror.await_copy(topic)
    mirror.kill()
    source.klamm("topic produce erasing -k customer -v NULL --null NULL")
    source.klamm("topic produce updating -k customer -v old -v new")

    def is_compacted(topic: str) -> bool:
        source.klamm(f"topic produce {topic} -k other -v new")
        return source.read(topic)[0].offset > 1

    wait_for("the source's compaction", lambda: is_compacted("erasing") and is_compacted("updating"))
    mirror.start()
    assert mirror.rows("stop erasing --quiet-seconds 0", check=False) == []
    mirror.rows("stop updating --quiet-seconds 0")
    cluster.expect("mirror-failed", saying="erasing-0: compacted").follow(NO_CONSUMERS, fill=FILE)
    mirror.rows("stop erasing --quiet-seconds 0")
    assert {record.value for record in cluster.read("erasing")} == {"new"}


@scenario("mirror-failed")
def the_copy_of_a_deleted_topic_is_kept_or_replaced(cluster: Cluster) -> None:
    mirror = Mirror(cluster)
    mirror.copy("kept")
    cluster.records = list(mirror.source.records)
    cluster.partitions["kept"] = 1
    mirror.source.klamm("topic delete kept --yes")
    cluster.expect("mirror-failed", saying="kept-0: deleted").follow(when="take the source's place")
    mirror.copy("remade")
    mirror.source.klamm("topic delete remade --yes")
    mirror.source.create("remade")
    mirror.source.write("remade")
    cluster.expect("mirror-failed", saying="remade-0: recreated").follow(NO_CONSUMERS, when="follow the source")
    mirror.await_copy("remade")


@scenario("mirror-failed")
def a_batch_that_is_damaged_at_the_source_is_passed(cluster: Cluster) -> None:
    mirror = Mirror(cluster)
    source = mirror.source
    source.create("orders", settings={"cleanup.policy": "compact"})
    erased = source.write("orders")[0]
    mirror.await_copy("orders")
    mirror.kill()
    # The broker would serve a batch of up to 8 KiB from memory, without the damage.
    source.klamm(f"topic produce orders -k damaged -v to-be-damaged{'x' * 9000}")
    source.write("orders")
    with (source.nodes[1].data / f"orders-0/{0:020}.log").open("r+b") as segment:
        segment.seek(segment.read().index(b"to-be-damaged"))
        segment.write(b"T")
    mirror.start()
    cluster.expect("mirror-failed", saying="offset 10 is corrupt").follow(when="it has none", fill=FILE)
    mirror.rows("stop orders --quiet-seconds 0 --timeout 60")

    # The way back reads around the damage to find a key whose tombstone is gone here.
    mirror.kill()
    cluster.klamm("config set topic/orders --yes " + " ".join(f"{name}={value}" for name, value in EAGER_COMPACTION.items()))
    cluster.klamm(f"topic produce orders -k {erased.value} -v NULL --null NULL")

    def is_erased() -> bool:
        cluster.klamm("topic produce orders -k other -v new")
        return erased.value not in cluster.klamm("topic consume orders --raw --fields key")

    wait_for("the removal of the tombstone", is_erased)
    mirror.rows("back orders --yes --quiet-seconds 0")
    assert source.klamm("topic consume orders --from -1 --raw --fields key,value --null NULL") == f"{erased.value}\tNULL\n"
    cluster.records = source.records[1:]
    cluster.partitions = source.partitions


@scenario("mirror-stalled")
def a_stalled_mirror_goes_on_after_what_the_source_has_deleted(cluster: Cluster) -> None:
    mirror = Mirror(cluster)
    for topic in ("orders", "stopping", "aborting"):
        mirror.copy(topic)
    mirror.kill()
    for state in ("stopping", "aborting"):
        cluster.klamm(f"config set topic/{state} klamm.mirror.state={state}")
    mirror.source.write("orders")
    mirror.source.klamm("topic trim orders --before 15 --yes")
    cluster.expect("mirror-stalled", saying="stop aborting --force").follow()
    cluster.expect("mirror-stalled", saying="stop stopping").follow(fill=FILE)
    cluster.expect("mirror-stalled", saying="orders-0").follow({"start `klamm mirror run`": mirror.start})
    mirror.await_copy("orders")
    gaps = mirror.rows("status orders")[0]["gaps"]
    assert len(gaps) == 1, gaps

    mirror.kill()
    cluster.klamm("topic delete orders --yes")
    cluster.klamm("topic undelete orders --yes")
    assert wait_for("the status", lambda: mirror.rows("status orders"))[0]["gaps"] == gaps
    mirror.start()
    since = time.time_ns() // 1_000_000
    later = mirror.source.write("orders")
    mirror.await_copy("orders")
    mirror.rows(f"restart orders --from-time @{since} --yes")
    wait_for("only the later records", lambda: cluster.read("orders") == later)


@scenario("mirror-lagging")
def a_lagging_mirror_gets_a_higher_rate(cluster: Cluster) -> None:
    mirror = Mirror(cluster)
    mirror.copy("orders")
    mirror.kill()
    for _ in range(30):
        mirror.source.write("orders", 10, size=1000)
    mirror.start("--rate-limit 1K")
    acts = {"restart the copier": mirror.kill, "higher --rate-limit": mirror.start}
    cluster.expect("mirror-lagging").follow(acts, when="grows")
    mirror.await_copy("orders")
