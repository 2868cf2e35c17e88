"""An object store that is away, refuses some calls, is slow, or has lost objects."""

import json
import shutil
from pathlib import Path

from harness import LONG_TIMEOUTS, Cluster, scenario, wait_for

TIERED = {"remote.storage.enable": "true"}
REMOTE_ONLY = {**TIERED, "local.retention.ms": 1}


def objects(cluster: Cluster) -> list[Path]:
    """The objects with records, the oldest first."""
    return sorted(cluster.store.glob("*/0/[!.]*"))


def wait_for_upload(cluster: Cluster, field: str = "remote_end_offset") -> None:
    """Waits until this field of `klamm tier status` has reached the end of the topic `orders`."""
    end = cluster.records[-1].offset + 1
    wait_for(f"{field} at {end}", lambda: cluster.rows("tier status orders")[0][field] == end)


def write_remote(cluster: Cluster) -> None:
    """Writes ten records, and waits until the leader has them only in the store."""
    cluster.write("orders")
    wait_for_upload(cluster, "local_start_offset")


def start_tiered(cluster: Cluster, nodes: int = 1) -> None:
    cluster.start(nodes, {**cluster.store_settings(), **LONG_TIMEOUTS}, voters=1)
    cluster.create("orders", settings=REMOTE_ONLY)
    write_remote(cluster)


def saved_values(cluster: Cluster) -> list[str]:
    """What a remedy has saved before it trimmed the topic."""
    (file,) = cluster.path.glob("orders-0-before-*.jsonl")
    return [json.loads(line)["value"] for line in file.read_text().splitlines()]


@scenario("store-unreadable")
def an_outage_of_the_store_is_one_finding(cluster: Cluster) -> None:
    start_tiered(cluster, 3)
    away = cluster.store.rename(cluster.path / "away")
    cluster.write("orders")
    cluster.create("later")
    cluster.expect("store-unreadable", saying="tiering-fails")
    finding = cluster.expect("store-unreadable", saying="backup-late")
    finding.follow({"restore the access": lambda: away.rename(cluster.store)})


@scenario("tiering-fails")
def a_store_gets_its_right_to_write_back(cluster: Cluster) -> None:
    start_tiered(cluster)
    prefix = objects(cluster)[0].parent
    cluster.shell(f"mount --bind -o ro {prefix} {prefix}")
    cluster.write("orders")
    cluster.expect("tiering-fails").follow({"restore the access": lambda: cluster.shell(f"umount -l {prefix}")})
    wait_for_upload(cluster)


@scenario("store-undeletable")
def a_locked_object_is_released(cluster: Cluster) -> None:
    start_tiered(cluster)
    write_remote(cluster)
    # A mount point cannot be deleted.
    locked = objects(cluster)[0]
    cluster.shell(f"mount --bind {locked} {locked}")
    cluster.klamm("topic trim orders --before 10 --yes")
    del cluster.records[:10]
    cluster.expect("store-undeletable").follow({"lift any lock": lambda: cluster.shell(f"umount -l {locked}")})
    assert not locked.exists()


@scenario("broker-lacks-store")
def a_broker_gets_the_store_of_the_others(cluster: Cluster) -> None:
    start_tiered(cluster, 3)
    node = cluster.nodes[2]
    own = cluster.path / "own"
    own.mkdir()
    for url in (f"file://{own}", None):
        node.configure({"klamm.remote.url": url})
        node.restart()
        finding = cluster.expect("broker-lacks-store")
        cluster.write("orders")
        acts = {
            "give broker 2": lambda: node.configure(cluster.store_settings()),
            "copy these objects": lambda: cluster.shell("find own -path '*/0/*' -type f | (! grep .)"),
            "restart node 2": node.restart,
        }
        finding.follow(acts)


@scenario("object-damaged", gate=True)
def a_lost_object_is_put_back(cluster: Cluster) -> None:
    start_tiered(cluster)
    lost = objects(cluster)[0]
    copy = lost.rename(cluster.path / "copy")
    cluster.expect("object-damaged").follow({"put back": lambda: copy.rename(lost)}, when="a backup")


@scenario("object-damaged")
def lost_objects_are_uploaded_again(cluster: Cluster) -> None:
    cluster.start(2, cluster.store_settings())
    cluster.create("orders", settings=TIERED)
    cluster.write("orders")
    wait_for_upload(cluster)
    objects(cluster)[0].unlink()
    printed = cluster.expect("object-damaged").follow(when="the disks have all")
    assert "[y/N]" not in printed
    wait_for_upload(cluster)
    cluster.klamm("tier verify orders")


@scenario("object-damaged")
def the_lost_copy_of_the_group_offsets_is_uploaded_again(cluster: Cluster) -> None:
    cluster.start(1, cluster.store_settings())
    cluster.create("orders")
    cluster.write("orders")
    cluster.klamm("group reset-offsets billing --topic orders --to-latest --execute")
    wait_for("the copy", lambda: objects(cluster))[0].unlink()
    cluster.expect("object-damaged").follow(when="the disks have all")
    wait_for("a new copy", lambda: objects(cluster))
    assert not cluster.read("orders", "--group billing")


@scenario("object-damaged")
def an_object_without_a_copy_is_given_up(cluster: Cluster) -> None:
    start_tiered(cluster)
    older = [record.value for record in cluster.records]
    write_remote(cluster)
    lost = objects(cluster)[-1]
    write_remote(cluster)
    lost.unlink()
    cluster.expect("object-damaged").follow(when="no copy", loses=lambda record: record.offset < 20)
    assert saved_values(cluster) == older


@scenario("object-damaged")
def the_newest_object_is_given_up(cluster: Cluster) -> None:
    start_tiered(cluster)
    write_remote(cluster)
    cluster.nodes[1].stop()
    objects(cluster)[-1].unlink()
    cluster.nodes[1].start()
    cluster.write("orders")
    cluster.expect("object-damaged").follow(when="no copy", loses=lambda record: record.offset < 20)
    wait_for_upload(cluster)


def elect_a_stale_replica_without_the_store(cluster: Cluster) -> Path:
    """Broker 3 gets offsets 0 to 9, and only the store has 10 to 19. Returns where the store is."""
    cluster.start(3, {**cluster.store_settings(), **LONG_TIMEOUTS, "min.insync.replicas": 1}, voters=1)
    cluster.create("orders", settings=TIERED)
    cluster.klamm("partition move orders-0=2,3 --wait")
    cluster.write("orders")
    cluster.nodes[3].stop()
    cluster.write("orders")
    wait_for_upload(cluster)
    cluster.nodes[2].kill()
    away = cluster.store.rename(cluster.path / "away")
    shutil.rmtree(cluster.nodes[2].data)
    cluster.nodes[3].start()
    wait_for("the election", lambda: "elected" in cluster.klamm("partition elect orders-0 --unclean --yes"))
    cluster.nodes[2].start()
    return away


@scenario("leader-awaits-store")
def a_stale_leader_gets_its_records_from_the_store(cluster: Cluster) -> None:
    away = elect_a_stale_replica_without_the_store(cluster)
    finding = cluster.expect("leader-awaits-store")
    finding.follow({"restore the access": lambda: away.rename(cluster.store)}, when="an error")


@scenario("leader-awaits-store")
def a_stale_leader_goes_on_without_its_lost_objects(cluster: Cluster) -> None:
    away = elect_a_stale_replica_without_the_store(cluster)
    shutil.rmtree(next(away.glob("*/0")))
    away.rename(cluster.store)
    finding = cluster.expect("leader-awaits-store", saying="object-damaged")
    finding.follow(when="permanently lost", loses=lambda record: record.offset >= 10)


@scenario("uploads-late")
def a_quota_on_uploads_is_raised(cluster: Cluster) -> None:
    cluster.start(1, {**cluster.store_settings(), "remote.log.manager.copy.max.bytes.per.second": 1000})
    cluster.create("orders", settings={**TIERED, "segment.bytes": 1 << 20})
    cluster.write("orders", 40, size=100_000)
    cluster.expect("uploads-late").follow()
    wait_for_upload(cluster)
