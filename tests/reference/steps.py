"""The manual's procedures, which run in a seeded order while the applications work."""

import ssl
from collections import Counter
from random import Random

from applications import Applications
from deployment import CONTROLLERS, PATIENCE, RACKS, Site, rack
from harness import wait_for


def rolling_restart(site: Site, random: Random, _: Applications) -> None:
    for node in random.sample(list(site.nodes.values()), len(site.nodes)):
        wait_for("a safe moment", lambda node=node: [site.klamm(f"node can-stop {node.id}")], PATIENCE)
        node.stop()
        assert node.process.returncode == 0, f"node {node.id} exits with {node.process.returncode}"
        node.start()
        site.until_healthy()


def expansion(site: Site, _: Random, __: Applications) -> None:
    """Adds a broker to each rack."""
    added = [site.install(node_id, "broker") for node_id in range(13, 13 + RACKS)]
    for node in added:
        node.start()
    site.until_healthy()
    for node in added:
        site.klamm(f"node add {node.id} --timeout {PATIENCE}")


def decommissioning(site: Site, random: Random, _: Applications) -> None:
    node = random.choice(site.brokers())
    site.klamm(f"node remove {node.id} --yes --timeout {PATIENCE}")
    node.stop()
    del site.nodes[node.id]


def rack_loss(site: Site, random: Random, applications: Applications) -> None:
    """A rack's brokers and its controller crash or go silent. The applications must work without them."""
    lost = random.randrange(RACKS)
    nodes = [node for node in site.brokers() if rack(node.id) == lost] + [site.nodes[CONTROLLERS[lost]]]
    is_silent = random.random() < 0.5
    for node in nodes:
        node.pause() if is_silent else node.kill()
    applications.until_progress()
    site.write("events", site.partitions["events"])
    for node in nodes:
        node.resume() if is_silent else node.start()


def certificate_rotation(site: Site, _: Random, __: Applications) -> None:
    for node in site.nodes.values():
        site.issue_certificate(node)
    for node in site.brokers():
        issued = (node.home / "node.crt").read_text()
        wait_for("the new certificate", lambda node=node, issued=issued: ssl.get_server_certificate((node.host, 9092)) == issued)


def undelete(site: Site, _: Random, __: Applications) -> None:
    site.klamm("topic delete invoices --yes")
    site.klamm(f"topic undelete invoices --yes --timeout {PATIENCE}")


STEPS = [rolling_restart, expansion, decommissioning, rack_loss, certificate_rotation, undelete]


def is_spread(site: Site, topic: str) -> bool:
    """Whether each partition is in all racks, and the brokers' leader counts are within one of even."""
    rows = site.rows(f"topic describe {topic}")
    assert all(len({rack(replica) for replica in row["replicas"]}) == RACKS for row in rows), rows
    leaders = Counter(row["leader"] for row in rows)
    assert all(abs(leaders[node.id] - len(rows) / len(site.brokers())) <= 1 for node in site.brokers()), leaders
    return True
