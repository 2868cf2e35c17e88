"""A cluster whose object store is empty, belongs to another cluster, or has another history."""

import shutil
from pathlib import Path

from harness import Cluster, Finding, scenario, wait_for

from .object_store import saved_values, start_tiered, wait_for_upload, write_remote


def use_store(cluster: Cluster, store: Path) -> None:
    store.mkdir(exist_ok=True)
    for node in cluster.nodes.values():
        node.configure({"klamm.remote.url": f"file://{store}"})
        node.restart()


def wait_for_backup(cluster: Cluster) -> None:
    """Waits until a restore would have all records of `orders`."""
    row = ["orders", "0", "0", str(cluster.records[-1].offset + 1)]
    plan = f"restore --config {cluster.nodes[1].file} --dry-run"
    wait_for("a backup", lambda: any(line.split()[:4] == row for line in cluster.klamm(plan).splitlines()))


def follow_restore(cluster: Cluster, finding: Finding, when: str) -> None:
    node = cluster.nodes[1]
    acts = {"stop all": node.stop, "aside": lambda: node.data.rename(node.home / "aside"), "start all": node.start}
    finding.follow(acts, when=when, fill={"FILE": node.file})


def start_restored_twin(cluster: Cluster) -> Cluster:
    """Restores a second cluster from the store, which takes it from the first one."""
    start_tiered(cluster)
    wait_for_backup(cluster)
    twin = cluster.other()
    twin.prepare(1, cluster.store_settings())
    twin.klamm(f"restore --config {twin.nodes[1].file} --yes")
    twin.nodes[1].start()
    return twin


@scenario("backup-late")
def a_wrong_url_is_corrected(cluster: Cluster) -> None:
    start_tiered(cluster)
    use_store(cluster, cluster.path / "empty")
    cluster.write("orders")
    finding = cluster.expect("backup-late", saying="tiering-fails")
    finding.follow({"correct the URL": lambda: use_store(cluster, cluster.store)}, when="is wrong")
    wait_for_upload(cluster)


@scenario("backup-late")
def a_cluster_that_has_lost_its_store_to_a_restore_gets_another_prefix(cluster: Cluster) -> None:
    start_restored_twin(cluster)
    finding = cluster.expect("backup-late", saying="belongs to another cluster")
    assert "`klamm why` lists the choices" in cluster.nodes[1].log()
    cluster.write("orders")
    acts = {
        # The other cluster replaces its backups during the copy.
        "copy all objects": lambda: cluster.shell("cp -r store new", check=False),
        "put the new prefix": lambda: use_store(cluster, cluster.path / "new"),
    }
    finding.follow(acts, when="both clusters must run")
    wait_for_backup(cluster)


@scenario("backup-late")
def a_new_cluster_with_the_url_of_another_gets_its_own(cluster: Cluster) -> None:
    start_tiered(cluster)
    second = cluster.other()
    second.prepare(1, cluster.store_settings())
    second.nodes[1].start()
    finding = second.expect("backup-late", saying="belongs to another cluster")
    acts = {"has ever uploaded": lambda: None, "put the new prefix": lambda: use_store(second, second.store)}
    finding.follow(acts, when="both clusters must run")
    second.check()


@scenario("backup-late")
def a_store_is_taken_back_from_a_mistaken_restore(cluster: Cluster) -> None:
    twin = start_restored_twin(cluster)
    finding = cluster.expect("backup-late", saying="belongs to another cluster")
    cluster.write("orders")
    finding.follow({"stop any other": twin.nodes[1].stop}, when="take over the object store")
    wait_for_backup(cluster)


@scenario("backup-late")
def a_cluster_on_empty_disks_is_restored(cluster: Cluster) -> None:
    start_tiered(cluster)
    wait_for_backup(cluster)
    cluster.nodes[1].kill()
    shutil.rmtree(cluster.nodes[1].data)
    cluster.nodes[1].start()
    follow_restore(cluster, cluster.expect("backup-late"), "empty disks")


@scenario("store-contested")
def a_copy_of_the_disks_is_stopped(cluster: Cluster) -> None:
    start_tiered(cluster)
    copy = cluster.other()
    copy.prepare(1, {**cluster.store_settings(), "klamm.cluster.id": None})
    cluster.nodes[1].stop()
    shutil.copytree(cluster.nodes[1].data, copy.nodes[1].data)
    cluster.nodes[1].start()
    copy.nodes[1].start()
    write_remote(cluster)
    cluster.expect("store-contested")
    copy.expect("store-contested").follow({"stop this cluster": copy.nodes[1].stop}, when="is a copy")
    cluster.expect("store-contested").follow({"stop any other": lambda: None}, when="has the records")


def set_the_metadata_back(cluster: Cluster) -> None:
    """The metadata forgets the upload of offsets 10 to 19, which the disk has deleted."""
    start_tiered(cluster)
    node = cluster.nodes[1]
    node.pause()
    shutil.copytree(node.data / "metadata", node.home / "old")
    node.resume()
    write_remote(cluster)
    wait_for_backup(cluster)
    node.kill()
    shutil.rmtree(node.data / "metadata")
    (node.data / "metadata-image").unlink()
    (node.home / "old").rename(node.data / "metadata")
    node.start()


@scenario("store-contested")
def old_metadata_is_replaced_by_a_restore(cluster: Cluster) -> None:
    set_the_metadata_back(cluster)
    follow_restore(cluster, cluster.expect("store-contested", saying="tiered-gap"), "set back")


@scenario("store-contested", "tiered-gap")
def a_follower_fills_the_gap_of_its_leader(cluster: Cluster) -> None:
    cluster.start(3, cluster.store_settings(), voters=1)
    cluster.create_on("orders", "2,3")
    controller, leader, follower = cluster.nodes.values()
    cluster.klamm("topic alter orders -c remote.storage.enable=true -c local.retention.ms=1")
    write_remote(cluster)
    # In the old metadata, only the leader is eligible. Otherwise the order of the restarts would decide who leads.
    follower.stop()
    controller.pause()
    shutil.copytree(controller.data / "metadata", controller.home / "old")
    controller.resume()
    # Without the store, the follower keeps its local records.
    follower.configure({"klamm.remote.url": None})
    follower.start()
    cluster.expect("broker-lacks-store")
    write_remote(cluster)
    wait_for("the follower's copy", lambda: cluster.shell(f"grep -rl {cluster.records[-1].value} {follower.data}/orders-0"))
    wait_for_backup(cluster)
    for node in cluster.nodes.values():
        node.kill()
        (node.data / "metadata-image").unlink()
    shutil.rmtree(controller.data / "metadata")
    (controller.home / "old").rename(controller.data / "metadata")
    follower.configure(cluster.store_settings())
    for node in cluster.nodes.values():
        node.start()
    cluster.expect("store-contested").follow({"stop any other": lambda: None}, when="has the records")
    acts = {"stop node 2": leader.stop, "start node 2": lambda: (wait_for_upload(cluster), leader.start())}
    cluster.expect("tiered-gap").follow(acts, when="another replica")


@scenario("store-contested", "tiered-gap")
def old_metadata_is_kept_and_its_gap_is_given_up(cluster: Cluster) -> None:
    set_the_metadata_back(cluster)
    older = [record.value for record in cluster.records[:10]]
    cluster.write("orders")
    cluster.expect("store-contested").follow({"stop any other": lambda: None}, when="has the records")
    cluster.expect("tiered-gap").follow(when="no replica", loses=lambda record: record.offset < 20)
    assert saved_values(cluster) == older
    wait_for_upload(cluster)
