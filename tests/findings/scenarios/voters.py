"""A single node whose settings are changed to name three voters."""

from harness import Cluster, scenario


def grow_by_settings(cluster: Cluster, roles: str) -> None:
    cluster.start(1)
    cluster.create("trial")
    cluster.write("trial")
    voters = {"controller.quorum.voters": ",".join(f"{one}@{cluster.host(one)}:9093" for one in (1, 2, 3))}
    cluster.nodes[1].configure(voters)
    cluster.nodes[1].restart()
    for one in (2, 3):
        cluster.add(one, voters, roles).start()
    for one in (2, 3):
        cluster.expect("voter-missing", saying=f"node add {one}")
    assert "[voter-missing]" in cluster.shell("klamm cluster health; test $? = 1")


@scenario("voter-missing")
def configured_voters_get_their_votes(cluster: Cluster) -> None:
    grow_by_settings(cluster, "broker,controller")
    cluster.expect("voter-missing").follow({}, when="should vote")
    cluster.nodes[1].kill()
    cluster.klamm(f"topic create after -r 1 --bootstrap-server {cluster.host(2)}:9092")
    cluster.unreplicated.add("after")
    cluster.nodes[1].start()
    cluster.klamm("cluster health --wait 120")
    # A node that was removed on purpose is still in all settings, and may run without a finding.
    cluster.klamm("node remove 3 --yes")


@scenario("voter-missing")
def controllers_without_a_vote_are_stopped(cluster: Cluster) -> None:
    grow_by_settings(cluster, "controller")
    acts = {"stop their controllers": lambda: [cluster.nodes[one].stop() for one in (2, 3)]}
    cluster.expect("voter-missing").follow(acts, when="should not")
