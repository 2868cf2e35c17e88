"""Disks that fail, fill up or hang."""

import shutil
import subprocess
import sys
from pathlib import Path

from harness import Cluster, scenario
from harness.faults import Disk

from .nodes import start_new_broker

TWO_DISKS = {"log.dirs": "{home}/data,{home}/disk/data"}
ONE_DISK = {"log.dirs": "{home}/disk/data", "metadata.log.dir": "{home}/metadata"}


@scenario("disk-failed")
def a_disk_with_the_only_copy_is_mounted_again(cluster: Cluster) -> None:
    cluster.start(1, TWO_DISKS)
    cluster.create("orders", 4)
    cluster.write("orders")
    node = cluster.nodes[1]
    away = (node.home / "disk/data").rename(node.home / "away")
    acts = {"stop node 1": node.stop, "mount it": lambda: away.rename(node.home / "disk/data"), "start node 1": node.start}
    cluster.expect("disk-failed", saying="without a leader").follow(acts, when="can be repaired")


@scenario("disk-failed")
def a_broken_disk_is_replaced(cluster: Cluster) -> None:
    cluster.start(3, TWO_DISKS, voters=1)
    cluster.create("orders", 4)
    cluster.write("orders")
    node = cluster.nodes[2]
    (node.home / "disk/data").rename(node.home / "broken")
    acts = {"stop node 2": node.stop, "mount an empty disk": (node.home / "disk/data").mkdir, "start node 2": node.start}
    cluster.expect("disk-failed").follow(acts, when="is lost")


def fill_disk(cluster: Cluster, settings: dict[str, object], topic_settings: dict[str, object]) -> Disk:
    """Starts one node, whose disk has 12 MB of records and lacks 4 MB of the sixteenth that must be free."""
    cluster.prepare(1, ONE_DISK | {"log.retention.check.interval.ms": 1000, "log.segment.delete.delay.ms": 0} | settings)
    disk = Disk(cluster, cluster.nodes[1].home / "disk")
    cluster.start()
    cluster.create("orders", 1, {"segment.bytes": 1 << 20} | topic_settings)
    cluster.write("orders", 120, size=100_000)
    usage = shutil.disk_usage(disk.at)
    cluster.shell(f"fallocate -l {usage.free - usage.total // 16 + 4_000_000} {disk.at}/foreign")
    return disk


@scenario("disk-full", gate=True)
def a_full_disk_is_freed_of_other_files(cluster: Cluster) -> None:
    disk = fill_disk(cluster, {}, {})
    cluster.expect("disk-full").follow({"files that are not Klamm's": (disk.at / "foreign").unlink}, when="can grow")


@scenario("disk-full")
def a_full_disk_gives_a_partition_to_another_broker(cluster: Cluster) -> None:
    fill_disk(cluster, {}, {})
    start_new_broker(cluster)
    cluster.expect("disk-full").follow(when="another broker", fill={"PARTITION": "orders-0", "BROKERS": 2})


@scenario("disk-full")
def a_full_disk_leaves_its_records_to_the_store(cluster: Cluster) -> None:
    fill_disk(cluster, cluster.store_settings(), {"remote.storage.enable": "true"})
    cluster.expect("disk-full").follow(when="is tiered", fill={"TOPIC": "orders", "BYTES": 1_000_000})


@scenario("disk-full")
def a_full_disk_gives_up_old_records(cluster: Cluster) -> None:
    fill_disk(cluster, {}, {})
    fill = {"TOPIC": "orders", "BYTES": 1_100_000}
    cluster.expect("disk-full").follow(when="may go", fill=fill, loses=lambda record: record.offset < 110)


def freeze_last_disk(cluster: Cluster, count: int, directories: dict[str, str]) -> Disk:
    cluster.prepare(count, directories | {"klamm.disk.hang.timeout.ms": 1500}, voters=1)
    disk = Disk(cluster, cluster.nodes[count].home / "disk")
    cluster.start()
    cluster.create("orders", 4)
    cluster.write("orders")
    disk.freeze()
    for partition in range(4):
        cluster.spawn(f"topic produce orders --partition {partition} --value waits")
    return disk


@scenario("broker-fenced")
def a_broker_that_its_disk_blocks_returns(cluster: Cluster) -> None:
    disk = freeze_last_disk(cluster, 3, ONE_DISK)
    cluster.expect("broker-fenced").follow({"end what blocks": disk.thaw}, when="disk hangs")


@scenario("disk-hung")
def a_disk_of_the_only_node_is_thawed(cluster: Cluster) -> None:
    disk = freeze_last_disk(cluster, 1, TWO_DISKS)
    cluster.expect("disk-hung").follow({"end what blocks": disk.thaw})


@scenario("disk-demoted")
def a_demoted_disk_returns_to_service(cluster: Cluster) -> None:
    disk = freeze_last_disk(cluster, 3, TWO_DISKS)
    demoted = cluster.expect("disk-demoted")
    cluster.write("orders")
    demoted.follow({"end what blocks": disk.thaw}, when="is healthy")


@scenario("disk-demoted")
def a_demoted_disk_is_replaced(cluster: Cluster) -> None:
    disk = freeze_last_disk(cluster, 3, TWO_DISKS)
    demoted = cluster.expect("disk-demoted")
    disk.thaw()
    node = cluster.nodes[3]
    acts = {"stop node 3": node.stop, "mount an empty disk": lambda: shutil.rmtree(disk.at / "data"), "start node 3": node.start}
    demoted.follow(acts, when="again and again")


@scenario("node-stuck")
def a_node_whose_flushes_are_stuck_is_restarted(cluster: Cluster) -> None:
    cluster.start(1)
    cluster.create("orders")
    cluster.write("orders")
    node = cluster.nodes[1]
    assert node.process
    script = Path(__file__).parents[2] / "src/faults/stop_threads.py"
    words = [sys.executable, str(script), str(node.process.pid), "klamm-flush"]
    with subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as stopper:
        assert stopper.stdout
        assert stopper.stdout.readline()
        cluster.spawn("topic produce orders --value waits")
        finding = cluster.expect("node-stuck")
    finding.follow({"restart node 1": node.restart})
