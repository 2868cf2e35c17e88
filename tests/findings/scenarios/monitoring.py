"""The alerts, in a real Prometheus that watches two clusters; and the metrics of very many groups and topics.

`KLAMM_PROMETHEUS` names the program.
"""

import json
import os
import re
import socket
import statistics
import struct
import subprocess
import threading
import time
import urllib.parse
import urllib.request
from pathlib import Path

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from harness import Cluster, scenario, wait_for

from .clients import BROKER, drop_out

RULES = Path(__file__).parents[3] / "deploy/monitoring"
# These wait for minutes, of which each becomes a second. The alerts about nodes keep their times.
HASTENED = ("KlammGroup", "KlammClient")


class Prometheus:
    def __init__(self, clusters: dict[str, Cluster], path: Path) -> None:
        rules = re.split(r"(?=      - alert: )", (RULES / "alerts.yml").read_text())
        hastened = [re.sub(r"(\d)m\b", r"\1s", rule) if any(name in rule for name in HASTENED) else rule for rule in rules]
        (path / "alerts.yml").write_text("".join(hastened))
        targets = [
            {"targets": [f"{node.host}:9190"], "labels": self.labels(name, node.id)}
            for name, cluster in clusters.items()
            for node in cluster.nodes.values()
        ]
        configuration = {
            "global": {"scrape_interval": "2s", "evaluation_interval": "1s"},
            "rule_files": ["alerts.yml", str(RULES / "kafka-names.yml")],
            "scrape_configs": [{"job_name": "klamm", "static_configs": targets}],
        }
        (path / "prometheus.yml").write_text(json.dumps(configuration))
        with (path / "prometheus.log").open("w") as log:
            words = ["--config.file=prometheus.yml", "--storage.tsdb.path=series", "--web.listen-address=127.0.0.1:9090"]
            subprocess.Popen([os.environ["KLAMM_PROMETHEUS"], *words], cwd=path, stderr=log)
        wait_for("all targets", lambda: self.value("sum(up)") == len(targets))

    @staticmethod
    def labels(cluster: str, node: int) -> dict[str, str]:
        pod = f"{cluster}-{node}"
        return {"cluster": cluster, "namespace": cluster, "strimzi_io_cluster": cluster, "kubernetes_pod_name": pod}

    def query(self, query: str) -> list[tuple[dict[str, str], float]]:
        try:
            with urllib.request.urlopen(f"http://127.0.0.1:9090/api/v1/query?query={urllib.parse.quote(query)}") as response:
                return [(one["metric"], float(one["value"][1])) for one in json.load(response)["data"]["result"]]
        except OSError as error:
            raise AssertionError(f"{query}: {error}") from error

    def value(self, query: str) -> float | None:
        return next((value for _, value in self.query(query)), None)

    def fired(self) -> set[tuple[str, str, str]]:
        """All alerts so far, with their clusters and what they are about."""
        alerts = self.query('max_over_time(ALERTS{alertstate="firing"}[1h])')
        about = ("group", "client_id", "listener")
        return {(one["alertname"], one.get("cluster", ""), next((one[key] for key in about if key in one), "")) for one, _ in alerts}

    def stats(self, cluster: str) -> list[float | None]:
        """What the dashboard's first row shows."""
        panels = json.loads((RULES / "grafana/klamm.json").read_text())["panels"]
        queries = [panel["targets"][0]["expr"] for panel in panels if panel["type"] == "stat"]
        return [self.value(re.sub(r"\$(cluster|namespace)", cluster, query).replace("$klamm_cluster", "")) for query in queries]


def commit(group: str, topic: str, offsets: dict[int, int]) -> None:
    consumer = Consumer({**BROKER, "group.id": group})
    consumer.commit(offsets=[TopicPartition(topic, *offset) for offset in offsets.items()], asynchronous=False)
    consumer.close()


def misbehave(cluster: Cluster, done: threading.Event) -> None:
    """Causes one fault in each of four groups, and exceeds a quota."""
    for topic, partitions in (("wide", 50), ("brief", 1), ("half", 2), ("bulk", 1)):
        cluster.klamm(f"topic create {topic} -p {partitions} -r 3")
    cluster.klamm("quota set producer_byte_rate=20000 --client loader")
    for number in range(20):
        commit(f"app-{number}", "wide", dict.fromkeys(range(50), 1 << 40))
    commit("stopped", "wide", dict.fromkeys(range(50), 0))
    commit("overtaken", "brief", {0: 10})
    commit("skipping", "half", {0: 0})
    cluster.shell("seq 500 | klamm topic produce brief")
    cluster.klamm("topic trim brief --before 500 --yes")
    stuck = Consumer({**BROKER, "group.id": "skipping", "enable.auto.commit": False})
    stuck.subscribe(["half"])
    producer, loader = Producer(BROKER), Producer({**BROKER, "client.id": "loader", "batch.size": 10_000})
    threading.Thread(target=lambda: [drop_out("unstable", "bulk") for _ in iter(done.is_set, True)], daemon=True).start()
    while not done.wait(0.2):
        for number in range(100):
            producer.produce("wide", "x", partition=number % 50)
        producer.produce("half", "x", partition=1)
        loader.produce("bulk", bytes(9_000))
        stuck.poll(0)


@scenario()
def each_fault_fires_its_alert_for_its_cluster_and_a_rolling_restart_fires_none(cluster: Cluster) -> None:
    other = cluster.other()
    other.start(3)
    cluster.start(3, {"group.initial.rebalance.delay.ms": 0})
    for one in (cluster, other):
        one.create("orders", 3)
        one.write("orders")
    reader = cluster.spawn("topic consume orders --group billing --follow")
    prometheus = Prometheus({"a": cluster, "b": other}, cluster.path)
    for node in cluster.nodes.values():
        node.restart()
        cluster.klamm("cluster health --wait 120 --brokers 3")
    wait_for("a healthy dashboard", lambda: prometheus.stats("a") == [3, 0, 0, 0, 0, 0])
    assert prometheus.fired() == set()

    other.nodes[2].kill()
    other.nodes[3].kill()
    done = threading.Event()
    threading.Thread(target=misbehave, args=(cluster, done), daemon=True).start()
    expected = {
        ("KlammGroupFallsBehind", "a", "stopped"),
        ("KlammGroupMissedRecords", "a", "overtaken"),
        ("KlammGroupSkipsPartition", "a", "skipping"),
        ("KlammGroupUnstable", "a", "unstable"),
        ("KlammClientThrottled", "a", "loader"),
        ("KlammNoActiveController", "b", ""),
        ("KlammNodeDown", "b", ""),
    }

    def has_fired() -> bool:
        assert not expected - prometheus.fired(), expected - prometheus.fired()
        return True

    wait_for("the alerts", has_fired, 200)
    assert {alert for alert in prometheus.fired() - expected if alert[1] != "b" or alert[2]} == set(), prometheus.fired()
    assert prometheus.stats("b") == [1, None, None, None, None, None]
    check_kafka_names(prometheus)
    done.set()
    reader.kill()
    cluster.klamm("quota unset producer_byte_rate --client loader")


def check_kafka_names(prometheus: Prometheus) -> None:
    for query, value in {
        'count(kafka_server_replicamanager_leadercount{cluster="a"})': 3,
        'sum(kafka_controller_kafkacontroller_activecontrollercount{cluster="a"})': 1,
        'sum(kafka_controller_kafkacontroller_globaltopiccount{cluster="a"})': 6,
        'sum(kafka_topic_partitions{topic="wide"})': 50,
        'sum(kafka_topic_partition_in_sync_replica{topic="wide"})': 150,
        'sum(kafka_cluster_partition_underminisr{topic="wide"})': 0,
        'sum(kafka_topic_partition_oldest_offset{topic="brief"})': 500,
        'sum(kafka_server_brokertopicmetrics_messagesin_total{topic="brief"})': 500,
        'count(kafka_consumergroup_lag{consumergroup="stopped"} > 0)': 50,
        'sum(klamm_group_topic_deleted_unread_records{group="overtaken"})': 490,
        'sum(klamm_metrics_omitted{kind="group_partitions"}) > bool 0': 1,
    }.items():
        assert prometheus.value(query) == value, f"{query} is {prometheus.value(query)}"
    names = set(re.findall(r"record: (\w+)", (RULES / "kafka-names.yml").read_text()))
    assert [name for name in names if not prometheus.query(f'{name}{{cluster="a"}}')] == []


def commit_quickly(groups: range) -> None:
    """Each group commits offset 0 in a topic of its own, with OffsetCommit version 2."""

    def text(value: str) -> bytes:
        return struct.pack(">h", len(value)) + value.encode()

    with socket.create_connection(("127.0.0.1", 9092)) as connection, connection.makefile("rb") as responses:
        for start in groups[::100]:
            for number in range(start, start + 100):
                member = text(f"group-{number}") + struct.pack(">i", -1) + text("") + struct.pack(">qi", -1, 1)
                offset = text(f"topic-{number}") + struct.pack(">iiq", 1, 0, 0) + text("")
                request = struct.pack(">hhi", 8, 2, number) + text("test") + member + offset
                connection.sendall(struct.pack(">i", len(request)) + request)
            for _ in range(100):
                assert responses.read(struct.unpack(">i", responses.read(4))[0]).endswith(b"\0\0")


@scenario()
def ten_thousand_groups_in_twenty_thousand_topics_all_have_their_lag(cluster: Cluster) -> None:
    """Prints how long a scrape takes. Every group lags, so each costs a read from its log."""
    cluster.start(1)
    admin = AdminClient(BROKER)
    for start in range(0, 20_000, 1_000):
        topics = [NewTopic(f"topic-{number}", 1, 1) for number in range(start, start + 1_000)]
        for created in admin.create_topics(topics, request_timeout=120).values():
            created.result()
    # One librdkafka producer is too slow with thousands of topics.
    for start in range(0, 10_000, 250):
        producer = Producer({**BROKER, "acks": 1})
        for number in range(start, start + 250):
            producer.produce(f"topic-{number}", "record", partition=0)
        assert producer.flush(60) == 0
    commit("group-0", "topic-0", {0: 0})
    for groups in (range(0), range(1_000), range(1_000, 10_000)):
        commit_quickly(groups)
        times = []
        for _ in range(5):
            started = time.monotonic()
            page = cluster.metrics(1)
            times.append(time.monotonic() - started)
        ages = page.count("\nklamm_group_topic_lag_seconds{")
        print(f"{groups.stop} groups: a scrape takes {statistics.median(times):.2f} s, and has {ages} ages", flush=True)
    assert len(re.findall(r"^klamm_group_topic_lag\{.* 1$", page, re.MULTILINE)) == 10_000
    assert page.count("\nklamm_topic_size_bytes{") == 20_001
    assert 'klamm_metrics_omitted{kind="group_partitions"} 9000' in page
