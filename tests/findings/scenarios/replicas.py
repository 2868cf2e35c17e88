"""Topics that have too few replicas for their cluster."""

from harness import Cluster, scenario, wait_for

from .nodes import start_new_broker


@scenario("single-replica", gate=True)
def the_topics_of_a_grown_cluster_get_safe_replication(cluster: Cluster) -> None:
    cluster.start(1, {"klamm.registry.listener": "{host}:8081"})
    cluster.klamm("topic create orders")
    cluster.write("orders")
    wait_for("the registry", lambda: cluster.klamm("schema register orders-key - --type avro", stdin='"string"'))
    assert "nothing is wrong" in cluster.klamm("why")
    start_new_broker(cluster)
    start_new_broker(cluster)

    def is_safe(topic: str) -> bool:
        (partition,) = cluster.rows(f"topic describe {topic}")
        (minimum,) = cluster.rows(f"config get topic/{topic} min.insync.replicas")
        return len(partition["replicas"]) == 3 and minimum["value"] == "2"

    wait_for("more replicas of the schemas", lambda: is_safe("_schemas"))
    cluster.klamm("topic create payments")
    assert is_safe("payments")
    cluster.expect("single-replica", saying="topic orders has only one replica").follow()
    assert is_safe("orders")

    for node_id in (2, 3):
        cluster.nodes[node_id].stop()
    refusal = cluster.shell("klamm topic produce orders --value alone --timeout 3 2>&1", check=False)
    assert "NOT_ENOUGH_REPLICAS" in refusal, refusal
    for node_id in (2, 3):
        cluster.nodes[node_id].start()
