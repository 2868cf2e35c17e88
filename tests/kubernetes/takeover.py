"""The chart takes over a cluster that an old manifest has started with the last released program."""

import secrets
from pathlib import Path

from cluster import Cluster
from layout import WORKSPACE, require, run
from release import CHART, PARTITIONS, TIMEOUT, Release
from steps import FIRST_TAG

# The last release without a chart.
MANIFEST_COMMIT = "7376100"
RELEASED_IMAGE = "klamm:released"


def start_from_manifest(cluster: Cluster, program: Path) -> Release:
    cluster.import_image(program, [RELEASED_IMAGE])
    manifest = run("git", "-C", WORKSPACE, "show", f"{MANIFEST_COMMIT}:deploy/kubernetes/klamm.yaml")
    manifest = manifest.replace("image: klamm\n", f"image: {RELEASED_IMAGE}\n")
    # A rule about a label that the machine lacks lets all pods run on it.
    manifest = manifest.replace("topologyKey: kubernetes.io/hostname", "topologyKey: none")
    release = Release(cluster, "manifest")
    release.kubectl(
        "create", "secret", "generic", "klamm-nodes", f"--from-literal=secret={secrets.token_hex(32)}"
    )
    release.kubectl("apply", "--filename=-", stdin=manifest)
    release.wait_until_healthy(3)
    release.klamm("topic", "create", "earlier", f"--partitions={PARTITIONS}")
    release.start_client("earlier", {"bootstrap.servers": "klamm.manifest.svc:9092"}, on_node=True)
    return release


def takeover(release: Release) -> None:
    """The manual's command moves the nodes to the chart and to the new program, on the same volumes."""
    volumes = release.volumes()
    values = [
        f"--values={WORKSPACE}/deploy/kubernetes/values.yaml",
        f"--set=image.tag={FIRST_TAG},antiAffinity=none",
    ]
    release.helm("install", "klamm", CHART, *values, "--take-ownership", "--force-conflicts", TIMEOUT)
    release.wait_until_healthy(3)
    images = {pod["spec"]["containers"][0]["image"] for pod in release.nodes().values()}
    require(images == {f"klamm:{FIRST_TAG}"}, f"the nodes run {images}")
    require(release.volumes() == volumes, "a node has got a new volume")
    # The objects belong to Helm from here on, so its next upgrade needs no force.
    containers = release.containers()
    release.upgrade()
    release.wait_until_healthy(3)
    require(release.containers() == containers, "the next upgrade has restarted a pod")
