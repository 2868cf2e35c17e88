"""Groups, queues and transactions that do not get on, and a client that asks for too much."""

import shutil
import socket
import struct
import threading
import time

from confluent_kafka import Consumer, Producer
from harness import Cluster, scenario, wait_for

BROKER = {"bootstrap.servers": "127.0.0.1:9092"}
MEMBER = "topic consume orders --group billing --follow"


def start(cluster: Cluster, partitions: int = 1) -> None:
    cluster.start(1, {"group.initial.rebalance.delay.ms": 0, "share.coordinator.state.topic.num.partitions": 1})
    cluster.create("orders", partitions)
    cluster.write("orders")


def hanging_member() -> Consumer:
    """A member of the group `billing` that commits one record, and then only sends heartbeats."""
    settings = {"group.id": "billing", "auto.offset.reset": "earliest", "client.id": "hanging"}
    member = Consumer({**BROKER, **settings})
    # With a callback, the member gives up its partitions only in a poll.
    member.subscribe(["orders"], on_revoke=lambda _member, _partitions: None)
    member.commit(wait_for("a record", lambda: member.poll(1)), asynchronous=False)
    return member


@scenario("group-empty", gate=True)
def a_group_without_members_is_started_or_deleted(cluster: Cluster) -> None:
    start(cluster)
    for group in ("billing", "'old one'"):
        cluster.klamm(f"group reset-offsets {group} --topic orders --to-earliest --execute")
    finding = cluster.expect("group-empty", "group/billing", saying="orders-0 has a lag of 10")
    assert finding.row["since_timestamp_ms"]
    finding.follow({"start": lambda: cluster.spawn(MEMBER)}, when="needed")
    cluster.expect("group-empty", "group/'old one'").follow(when="retired")
    cluster.subjects.remove("group/'old one'")
    assert "old one" not in cluster.klamm("group list")


@scenario("group-rebalancing")
def a_member_that_holds_up_a_rebalance_is_restarted(cluster: Cluster) -> None:
    start(cluster, 2)
    member = hanging_member()
    cluster.spawn(MEMBER)
    finding = cluster.expect("group-rebalancing", "group/billing", saying="client.id=hanging")
    finding.follow({"restart": lambda: (member.close(), cluster.spawn(MEMBER))}, when="they hang")


@scenario("group-behind")
def a_member_that_is_behind_is_restarted(cluster: Cluster) -> None:
    cluster.start(1, {"group.initial.rebalance.delay.ms": 0})
    cluster.create("orders")
    producer = Producer(BROKER)
    for value in ("first", "second"):
        producer.produce("orders", value, timestamp=int(time.time() - 3600) * 1000)
    producer.flush()
    cluster.write("orders")
    member = hanging_member()
    finding = cluster.expect("group-behind", "group/billing", saying="client.id=hanging")
    finding.follow({"restart": lambda: (member.close(), cluster.spawn(MEMBER))}, when="one member")


@scenario("group-overtaken", gate=True)
def a_group_that_has_missed_records_goes_on_at_the_log_start(cluster: Cluster) -> None:
    start(cluster)
    member = hanging_member()
    cluster.klamm("topic trim orders --before 6 --yes")
    finding = cluster.expect("group-overtaken", "group/billing", saying="5 records were deleted")
    assert 'klamm_group_topic_deleted_unread_records{group="billing",topic="orders"} 5' in cluster.metrics(1)
    acts = {"stop": member.close, "start them": lambda: cluster.spawn(MEMBER)}
    finding.follow(acts, loses=lambda record: record.offset < 6)


def drop_out(group: str, topic: str) -> None:
    """A member joins, and leaves once it has its partitions."""
    member = Consumer({**BROKER, "group.id": group, "client.id": "flapping", "enable.auto.commit": False})
    member.subscribe([topic])
    wait_for("an assignment", lambda: (member.poll(0.1), member.assignment())[1])
    member.close()


@scenario("group-unstable")
def a_client_that_keeps_dropping_out_is_named(cluster: Cluster) -> None:
    start(cluster)
    cluster.klamm("group reset-offsets billing --topic orders --to-earliest --execute")
    for _ in range(3):
        drop_out("billing", "orders")
    cluster.spawn(MEMBER)
    finding = cluster.expect("group-unstable", "group/billing", saying="client.id=flapping from 127.0.0.1")
    assert 'klamm_group_client_rebalances{group="billing",client_id="flapping",host="127.0.0.1"} 3' in cluster.metrics(1)
    assert len([line for line in cluster.nodes[1].log().splitlines() if "flapping" in line and "left" in line]) == 3
    finding.follow({"fix the cause": lambda: None}, when="it crashes")


@scenario("group-uncommitted")
def a_partition_without_a_commit_is_not_called_fine(cluster: Cluster) -> None:
    start(cluster, partitions=2)
    member = hanging_member()
    finding = cluster.expect("group-uncommitted", "group/billing", saying="has never committed an offset in it")
    assert "nothing is wrong" not in cluster.klamm("why group/billing")
    assert 'klamm_group_topic_uncommitted_records{group="billing",topic="orders"} 5' in cluster.metrics(1)
    finding.follow({"restart": lambda: (member.close(), cluster.spawn(f"{MEMBER} --from beginning"))})


@scenario("client-throttled")
def a_throttled_client_is_named_but_fails_no_script(cluster: Cluster) -> None:
    start(cluster)
    cluster.klamm("quota set producer_byte_rate=20000 --client loader")
    loader = Producer({**BROKER, "client.id": "loader", "batch.size": 10_000})
    for _ in range(100):
        loader.produce("orders", "x" * 9_000)
    finding = cluster.expect("client-throttled", saying="client id loader of user ANONYMOUS by its producer_byte_rate")
    assert "nothing is wrong" not in cluster.klamm("why")
    assert 'throttle_seconds_total{user="ANONYMOUS",client_id="loader",quota="producer_byte_rate"}' in cluster.metrics(1)
    finding.follow({"remove": lambda: cluster.klamm("quota unset producer_byte_rate --client loader")}, when="needs more")


def keep_joining_streams_group(group: str, source: str) -> None:
    """Sends the first heartbeat of a Streams application again and again. Only Java has a client for that."""

    def text(value: str) -> bytes:
        return bytes([len(value) + 1]) + value.encode()

    null = b"\0"
    empty = b"\1"
    one = b"\2"
    no_tags = b"\0"
    header = struct.pack(">hhih", 88, 0, 1, 0) + no_tags
    member = text(group) + text("member") + struct.pack(">ii", 0, 0) + 2 * null + struct.pack(">i", 300_000)
    topology = struct.pack(">bi", 1, 0) + one + text("0") + one + text(source) + 5 * empty + 2 * no_tags
    process = 3 * empty + text("process") + struct.pack("b", -1) + 3 * null + struct.pack("?", False)
    request = header + member + topology + process + no_tags
    with socket.create_connection(("127.0.0.1", 9092)) as connection:
        while True:
            connection.sendall(struct.pack(">i", len(request)) + request)
            assert connection.recv(65536)
            time.sleep(0.5)


@scenario("group-not-ready")
def the_source_topic_of_a_streams_group_is_created(cluster: Cluster) -> None:
    start(cluster)
    threading.Thread(target=keep_joining_streams_group, args=("counts", "clicks"), daemon=True).start()
    finding = cluster.expect("group-not-ready", "group/counts", saying="clicks")
    finding.follow(when="missing source topic", fill={"TOPIC": "clicks"})


def start_queue(cluster: Cluster, group: str, dead_letters: str) -> None:
    cluster.klamm(f"config set group/{group} share.delivery.count.limit=2 errors.deadletterqueue.topic.name={dead_letters}")
    cluster.klamm(f"group reset-offsets {group} --share --topic orders --to-latest --execute")


def give_up_a_record(cluster: Cluster, group: str) -> None:
    cluster.write("orders", 1)
    for _ in range(2):
        cluster.klamm(f"topic consume orders --share {group} --count 1 > /dev/full", check=False)


@scenario("dead-letter-topic-unusable")
def a_queue_gets_a_usable_topic_for_dead_letters(cluster: Cluster) -> None:
    start(cluster)
    cluster.create("dlq.closed")
    cluster.create("dlq.compacted", settings={"cleanup.policy": "compact", "errors.deadletterqueue.group.enable": "true"})
    for topic in ("dlq.missing", "dlq.closed", "dlq.compacted", "misnamed"):
        start_queue(cluster, topic, topic)
        acts = {"choose a new name": lambda: None} if topic in ("dlq.compacted", "misnamed") else {}
        cluster.expect("dead-letter-topic-unusable", f"group/{topic}").follow(acts, fill={"TOPIC": f"dlq.new.{topic}"})


@scenario("dead-letters-failing")
def waiting_dead_letters_are_written_or_dropped(cluster: Cluster) -> None:
    start(cluster)
    for group, choice in (("workers", "you want"), ("careless", "do without")):
        start_queue(cluster, group, f"dlq.{group}")
        give_up_a_record(cluster, group)
        cluster.expect("dead-letters-failing", saying=group).follow(when=choice)
    assert len(cluster.read("dlq.workers")) == 1


def open_transaction(name: str) -> Producer:
    producer = Producer({**BROKER, "transactional.id": name, "transaction.timeout.ms": 900_000})
    producer.init_transactions()
    producer.begin_transaction()
    producer.produce("orders", name)
    producer.flush()
    return producer


@scenario("transaction-open")
def open_transactions_are_committed_or_aborted(cluster: Cluster) -> None:
    start(cluster)
    slow = open_transaction("slow")
    open_transaction("it's gone")
    cluster.write("orders")
    cluster.expect("transaction-open", "orders", saying="slow").follow({"commit": slow.commit_transaction}, when="at work")
    assert "is fenced" in cluster.expect("transaction-open", "orders", saying="s gone").follow(when="hangs")
    wait_for("the committed records", lambda: len(cluster.read("orders", "--committed")) == 21)


@scenario("uploads-late", "transaction-open")
def a_transaction_that_holds_back_uploads_is_aborted(cluster: Cluster) -> None:
    cluster.start(1, cluster.store_settings())
    cluster.create("orders", settings={"remote.storage.enable": "true"})
    open_transaction("gone")
    cluster.write("orders")
    acts = {"`klamm why orders-0`": lambda: cluster.expect("transaction-open", "orders-0").follow(when="hangs")}
    cluster.expect("uploads-late").follow(acts)


@scenario("transaction-hanging")
def a_transaction_that_its_coordinator_has_lost_is_aborted(cluster: Cluster) -> None:
    start(cluster)
    node = cluster.nodes[1]
    open_transaction("gone")
    cluster.write("orders")
    node.stop()
    shutil.rmtree(node.data / "__transaction_state-0")
    node.start()
    wait_for("a coordinator", lambda: "elected" in cluster.klamm("partition elect __transaction_state-0 --unclean --yes"))
    cluster.expect("transaction-hanging", "orders").follow({"you may describe": lambda: cluster.klamm("txn list")})
    assert cluster.read("orders", "--committed") == cluster.records


@scenario("overloaded")
def a_client_that_takes_a_whole_broker_gets_a_quota(cluster: Cluster) -> None:
    cluster.start(1, {"klamm.worker.threads": 1})
    cluster.create("orders")
    # More connections than the broker serves at once form a queue. Their small requests do not fill the disk.
    requests = "--record-size 1 --batch-size 100 --in-flight 64 --acks 1 --connections 256"
    load = cluster.spawn(f"perf produce --topic load --create 1 {requests} --duration 400")
    finding = cluster.expect("overloaded", saying="klamm quota set")
    cluster.write("orders")
    finding.follow(when="takes too much")
    cluster.expect("client-throttled")
    cluster.write("orders")
    assert load.poll() is None
    load.kill()


@scenario("message-limit-too-high", gate=True)
def a_message_above_the_memory_budget_is_rejected_and_its_limits_are_lowered(cluster: Cluster) -> None:
    cluster.start(1, {"klamm.memory.bytes": 64 << 20, "message.max.bytes": 20_000_000})
    cluster.create("orders", settings={"max.message.bytes": 30_000_000})
    cluster.klamm("why")
    producer = Producer({**BROKER, "message.max.bytes": 30_000_000, "enable.idempotence": True})
    errors: list[str | None] = []
    for size in (10_000_000, 8_000_000):
        producer.produce("orders", b"x" * size, on_delivery=lambda error, _: errors.append(error and error.name()))
        producer.flush()
    assert errors == ["MSG_SIZE_TOO_LARGE", None], errors
    cluster.expect("message-limit-too-high", saying="topic/orders").follow(when="no message is that large")
