"""The chart takes over a cluster that an old manifest has started with the last released program."""

import secrets

from cluster import Cluster
from layout import WORKSPACE, require, run
from release import CHART, PARTITIONS, TIMEOUT, Release
from steps import FIRST_TAG

# The release 0.6.0, which is the last one with a plain manifest.
RELEASED_COMMIT = "cd5742c4"
RELEASED_TAG = "released"


def start_from_manifest(cluster: Cluster) -> Release:
    manifest = run("git", "-C", WORKSPACE, "show", f"{RELEASED_COMMIT}:deploy/kubernetes/klamm.yaml")
    manifest = manifest.replace('image: "klamm:0.6.0"\n', f"image: klamm:{RELEASED_TAG}\n")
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


def takeover(cluster: Cluster) -> Release:
    """The manual's command moves the nodes to the chart and to the new program, on the same volumes."""
    release = start_from_manifest(cluster)
    volumes = release.volumes()
    values = [
        f"--values={WORKSPACE}/deploy/kubernetes/values.yaml",
        f"--set=image.tag={FIRST_TAG},antiAffinity=none",
    ]
    release.helm("install", "klamm", CHART, *values, "--take-ownership", "--force-conflicts", TIMEOUT)
    release.wait_until_healthy(3)
    release.require_image(FIRST_TAG)
    require(release.volumes() == volumes, "a node has got a new volume")
    # The objects belong to Helm from here on, so its next upgrade needs no force.
    containers = release.containers()
    release.upgrade()
    release.wait_until_healthy(3)
    require(release.containers() == containers, "the next upgrade has restarted a pod")
    return release
