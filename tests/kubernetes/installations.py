"""The steps that install the chart in another way, each in a namespace of its own."""

import json
import shutil
from pathlib import Path

from cluster import Cluster
from layout import WORKSPACE, require, run, wait_for
from release import CHART, PARTITIONS, TIMEOUT, Release, fails
from steps import FIRST_TAG, login, self_signed
from takeover import RELEASED_COMMIT, RELEASED_TAG

VALUES = {
    "image": {"tag": FIRST_TAG},
    "antiAffinity": "none",
    "provisioning": {"topics": [{"name": "orders", "partitions": PARTITIONS}]},
    "config": {"offsets.topic.num.partitions": 3},
}


def start_load(release: Release, count: int) -> None:
    release.wait_until_healthy(count)
    wait_for("the topic exists", lambda: release.klamm("topic", "describe", "orders"))
    address = f"{release.name}.{release.namespace}.svc:9092"
    release.start_client("orders", {**login(release), "bootstrap.servers": address}, on_node=True)


def apply(release: Release, *values: str) -> None:
    options = [f"--set={value}" for value in values]
    manifest = release.helm("template", release.name, CHART, "--values=-", *options, stdin=json.dumps(VALUES))
    release.kubectl("apply", "--filename=-", stdin=manifest)


def released_chart(cluster: Cluster) -> Path:
    archive = cluster.directory / "released-chart.tgz"
    tree = f"{RELEASED_COMMIT}:deploy/helm"
    run("git", "-C", WORKSPACE, "archive", f"--output={archive}", tree, "klamm")
    return archive


def released(cluster: Cluster) -> Release:
    """The last release survives wrong values, takes this chart under load, and goes back."""
    release = Release(cluster, "released", "kafka")
    values = json.dumps({**VALUES, "image": {"tag": RELEASED_TAG}})
    release.helm("install", "kafka", released_chart(cluster), "--values=-", TIMEOUT, stdin=values)
    start_load(release, 3)
    volumes = release.volumes()
    release.upgrade_in_vain(f"image.tag={FIRST_TAG},antiAffinity=required")
    release.lose_beside_stuck_pod(1)
    release.helm("rollback", "kafka", "1", TIMEOUT)
    release.wait_until_healthy(3)
    release.upgrade(f"image.tag={FIRST_TAG}")
    release.wait_until_healthy(3)
    release.require_image(FIRST_TAG)
    release.check_clients()
    release.helm("rollback", "kafka", "1", TIMEOUT)
    release.wait_until_healthy(3)
    release.require_image(RELEASED_TAG)
    require(release.volumes() == volumes, "a node has got a new volume")
    return release


def wait_for_refusal(release: Release, reason: str) -> None:
    logs = ["logs", "--selector=app.kubernetes.io/component=check"]
    wait_for(f"the check says {reason}", lambda: require(reason in release.kubectl(*logs), "it does not"))


def applied(cluster: Cluster) -> Release:
    """`kubectl apply` installs five nodes, goes to three, and applies wrong settings and Secrets."""
    release = Release(cluster, "applied")
    apply(release, "replicaCount=5")
    start_load(release, 5)
    release.wait_until_leading(3, 4)
    release.kubectl("exec", "klamm-4", "--", "klamm", "metadata", "backup", "/run/klamm-work/backup")
    # Without the jobs, only the pods themselves can move their replicas.
    manifest = release.helm("template", "klamm", CHART, "--values=-", "--no-hooks", stdin=json.dumps(VALUES))
    release.kubectl("apply", "--filename=-", stdin=manifest)
    for node in (3, 4):
        release.wait(f"klamm-{node}", "delete")
    holders = {node for partition in release.klamm("partition", "list") for node in partition["replicas"]}
    require(holders == {0, 1, 2}, f"the pods have gone while the nodes {holders} have replicas")
    release.wait_until_healthy(3)
    release.check_clients()

    apply(release, r"config.num\.partitons=2")
    wait_for_refusal(release, "refused (settings)")
    release.wait_for_log(2, "num.partitons")
    release.kubectl("exec", "klamm-1", "--", "bash", "-c", "kill 1")
    release.wait("klamm-1", "jsonpath={.status.containerStatuses[0].restartCount}=1")
    release.wait("klamm-1", "condition=Ready")
    release.delete_and_see_it_wait(1)
    apply(release)
    release.wait_until_healthy(3)

    untouched = release.nodes()["klamm-1"]["metadata"]["uid"]
    release.kubectl("create", "secret", "generic", "wrong", "--from-literal=password=wrong")
    apply(release, "auth.existingSecret=wrong")
    release.wait_for_log(2, "refused (login)")
    release.lose_beside_stuck_pod(0)
    key, file = self_signed(cluster)
    files = [f"--from-file=tls.key={key}", f"--from-file=tls.crt={file}", f"--from-file=ca.crt={file}"]
    release.kubectl("create", "secret", "generic", "foreign", *files)
    apply(release, "tls.existingSecret=foreign")
    release.wait_for_log(2, "ssl.* properties")
    require(release.nodes()["klamm-1"]["metadata"]["uid"] == untouched, "the rollout has passed the last pod")
    apply(release)
    release.wait_until_healthy(3)
    return release


def subchart(cluster: Cluster) -> Release:
    """A parent chart brings the password for one node. Three nodes on that volume are refused."""
    release = Release(cluster, "parent", "kafka")
    parent = cluster.directory / "parent"
    shutil.copytree(CHART, parent / "charts/klamm")
    dependency = {"name": "klamm", "version": "*", "condition": "klamm.enabled"}
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "kafka-admin"}}
    ours = {**VALUES, "enabled": True, "replicaCount": 1, "auth": {"existingSecret": "kafka-admin"}}
    (parent / "templates").mkdir()
    for name, content in {
        "Chart.yaml": {"apiVersion": "v2", "name": "shop", "version": "1.0.0", "dependencies": [dependency]},
        "templates/secret.yaml": {**secret, "stringData": {"password": "of-the-parent"}},
        "values.yaml": {"klamm": ours},
    }.items():
        (parent / name).write_text(json.dumps(content, indent=1))
    release.helm("install", "kafka", parent, TIMEOUT)
    start_load(release, 1)
    foreign = "--selector=app.kubernetes.io/name=kafka"
    require(not release.objects("pods,pvc,services", foreign), "an object has the label of Bitnami's chart")

    release.helm("uninstall", "kafka", "--wait")
    with fails("a cluster with one controller"):
        release.helm("install", "kafka", parent, "--set=klamm.replicaCount=3", TIMEOUT)
    release.helm("uninstall", "kafka")
    release.helm("install", "kafka", parent, "--set=klamm.jobs.hooks=false", "--no-hooks")
    release.wait_until_healthy(1)
    return release
