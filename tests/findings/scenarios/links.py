"""Brokers that run, but that clients or other brokers do not reach."""

from harness import Cluster, scenario, wait_for
from harness.faults import Firewall, NameServer

ADVERTISED = "PLAINTEXT://{host}:9092,INTERNAL://{host}:9095"


def start_behind_firewalls(cluster: Cluster, count: int) -> dict[int, Firewall]:
    """Starts brokers that call one another on a listener of their own, through a firewall in front of each."""
    settings = {
        "advertised.listeners": ADVERTISED,
        "inter.broker.listener.name": "INTERNAL",
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,INTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT",
    }
    cluster.prepare(count, settings, voters=1)
    for node in cluster.nodes.values():
        node.configure({"listeners": node.settings["listeners"] + ",INTERNAL://{host}:9094"})
    firewalls = {node.id: Firewall(node, 9095, 9094) for node in cluster.nodes.values()}
    cluster.start()
    cluster.create("orders", count, replicas=1)
    cluster.write("orders")
    return firewalls


@scenario("broker-unreachable")
def a_wrong_address_for_clients_is_corrected(cluster: Cluster) -> None:
    start_behind_firewalls(cluster, 3)
    node = cluster.nodes[3]
    node.configure({"advertised.listeners": ADVERTISED.replace("9092", "9029")})
    node.restart()
    acts = {
        "correct advertised.listeners": lambda: node.configure({"advertised.listeners": ADVERTISED}),
        "restart node 3": node.restart,
    }
    cluster.expect("broker-unreachable", saying=":9029").follow(acts, when="is wrong")


@scenario("peer-unreachable")
def a_link_between_two_brokers_is_opened(cluster: Cluster) -> None:
    firewall = start_behind_firewalls(cluster, 2)[1]
    firewall.close()
    cluster.expect("peer-unreachable").follow({"open the route": firewall.open}, when="is right")


@scenario("fetch-failing")
def a_firewall_that_refuses_new_connections_is_opened(cluster: Cluster) -> None:
    firewall = start_behind_firewalls(cluster, 2)[2]
    firewall.refuse_new()
    cluster.create("refunds", 2)
    cluster.expect("fetch-failing").follow({"open the route": firewall.open}, when="is right")


@scenario("dns-slow")
def a_node_restarts_while_a_name_server_is_silent(cluster: Cluster) -> None:
    first, second = NameServer(cluster, "127.0.0.53"), NameServer(cluster, "127.0.0.54")
    (cluster.path / "resolv.conf").write_text(f"nameserver {first.host}\nnameserver {second.host}\noptions timeout:2\n")
    cluster.shell("mount --bind resolv.conf /etc/resolv.conf")
    settings = {
        "controller.quorum.voters": ",".join(f"{one}@node{one}.klamm.test:9093" for one in (1, 2, 3)),
        "advertised.listeners": "PLAINTEXT://node{id}.klamm.test:9092,CONTROLLER://node{id}.klamm.test:9093",
    }
    cluster.start(3, settings)
    cluster.create("orders", 3)
    cluster.write("orders")
    first.silence()
    cluster.nodes[1].restart()
    cluster.klamm("cluster health --wait 120 --brokers 3")
    cluster.write("orders")
    finding = cluster.expect("dns-slow", saying=".klamm.test takes")
    # A notice fails no command.
    wait_for("exit code 0", lambda: cluster.klamm("why"))
    finding.follow({"repair the name servers": first.repair})
