"""Deletes a topic under running consumers: deleted_topic.py SCENARIO BOOTSTRAP KLAMM JAVA_COMMAND...

Each group has committed 100,000 records of `orders`, and also reads `payments`. The scenario `recreate` deletes `orders` and
creates it again; `undelete` then brings the old topic back. Prints what that has cost each group, as JSON.
"""

import json
import signal
import subprocess
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

CLIENTS = ["java.classic", "java.consumer", "librdkafka.classic", "librdkafka.consumer", "kafka-python.classic"]
GROUPS = [f"{client}.{commits}" for client in CLIENTS for commits in ("auto", "manual")]
HISTORY = 100_000
PATIENCE_S = 180


class Trial:
    def __init__(self, bootstrap: str, klamm: str, java: list[str]) -> None:
        self.bootstrap = bootstrap
        self.binary = klamm
        self.java = java
        self.reads: dict[str, Counter[str]] = {group: Counter() for group in GROUPS}
        self.failed_commits: Counter[str] = Counter()
        self.processes: list[subprocess.Popen[str]] = []
        self.observers = {group: Consumer({"bootstrap.servers": bootstrap, "group.id": group}) for group in GROUPS}

    def klamm(self, line: str) -> None:
        command = [self.binary, *line.split(), "--bootstrap-server", self.bootstrap, "--timeout", str(PATIENCE_S)]
        subprocess.run(command, check=True, stdout=sys.stderr)

    def send(self, topic: str, partition: int, prefix: str, count: int, pause_s: float = 0) -> list[str]:
        producer = Producer({"bootstrap.servers": self.bootstrap, "enable.idempotence": True})
        values = [f"{prefix}-{partition}-{number}" for number in range(1, count + 1)]
        for value in values:
            producer.produce(topic, value, partition=partition)
            if pause_s:
                time.sleep(pause_s)
        assert producer.flush(PATIENCE_S) == 0
        return values

    def committed(self, group: str, topic: str, partition: int = 0) -> int | None:
        offset = self.observers[group].committed([TopicPartition(topic, partition)], PATIENCE_S)[0].offset
        return offset if offset >= 0 else None

    def until_each(self, what: str, holds: Callable[[str], object]) -> None:
        deadline = time.monotonic() + PATIENCE_S
        pending = GROUPS
        while pending := [group for group in pending if not succeeds(holds, group)]:
            assert time.monotonic() < deadline, f"{pending} did not {what}"
            time.sleep(0.5)

    def until_committed(self, topic: str, partition: int, offset: int) -> None:
        what = f"commit {offset} in {topic}-{partition}"
        self.until_each(what, lambda group: self.committed(group, topic, partition) == offset)

    def start(self, partitions: int, members: int) -> None:
        self.klamm(f"topic create orders -p {partitions}")
        self.klamm("topic create payments -p 1")
        each = HISTORY // partitions
        offsets = [TopicPartition("payments", 0, 0)]
        for partition in range(partitions):
            self.send("orders", partition, "old", each)
            offsets.append(TopicPartition("orders", partition, each))
        self.until_each("get offsets", lambda group: self.observers[group].commit(offsets=offsets, asynchronous=False))
        python = [sys.executable, str(Path(__file__).with_name("subscribers.py"))]
        for command, client in [(self.java, "java"), (python, "librdkafka"), (python, "kafka-python")]:
            groups = [group for group in GROUPS if group.startswith(client)] * members
            arguments = [*command, self.bootstrap, "orders,payments", *groups]
            process = subprocess.Popen(arguments, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
            self.processes.append(process)
            threading.Thread(target=self.listen, args=(process,), daemon=True).start()
        for partition in range(partitions):
            self.send("orders", partition, "recent", 10)
            self.until_committed("orders", partition, each + 10)

    def listen(self, process: subprocess.Popen[str]) -> None:
        for line in process.stdout:
            group, event, detail = line.split()
            if event == "read":
                self.reads[group][detail] += 1
            else:
                self.failed_commits[group] += 1

    def replace_orders(self) -> list[str]:
        """Recreates the topic with five records. The consumers are frozen, so that none sees it missing by chance."""
        try:
            for process in self.processes:
                process.send_signal(signal.SIGSTOP)
            self.klamm("topic delete orders --yes")
            self.klamm("topic create orders -p 1")
            return self.send("orders", 0, "new", 5)
        finally:
            for process in self.processes:
                process.send_signal(signal.SIGCONT)

    def costs(self, group: str, owed: list[str], watched: tuple[str, ...]) -> dict[str, int | None]:
        reads = dict(self.reads[group])
        return {
            "replayed": sum(count for value, count in reads.items() if value.startswith("old")),
            "duplicates": sum(count - 1 for value, count in reads.items() if value.startswith(watched)),
            "missed": sum(value not in reads for value in owed),
            "failed_commits": self.failed_commits[group],
            # An automatic commit has whatever position the client has reached.
            "orders_offset": self.committed(group, "orders") if group.endswith("manual") else None,
        }


def succeeds(holds: Callable[[str], object], group: str) -> bool:
    try:
        return bool(holds(group))
    except KafkaException as error:
        print(group, error, file=sys.stderr)
        return False


def recreate(trial: Trial) -> dict[str, object]:
    trial.start(partitions=1, members=1)
    uncommitted = trial.send("payments", 0, "early", 9)
    trial.until_each("read payments", lambda group: uncommitted[-1] in trial.reads[group])
    owed = trial.replace_orders()
    # Payments arrive for three heartbeat intervals.
    owed += trial.send("payments", 0, "late", 100, pause_s=0.15)
    trial.until_committed("payments", 0, 109)
    return {group: trial.costs(group, owed, ("early", "late")) for group in GROUPS}


def undelete(trial: Trial) -> dict[str, object]:
    trial.start(partitions=2, members=2)
    trial.replace_orders()

    def reads_interim(group: str) -> bool:
        if any(value.startswith("interim") for value in list(trial.reads[group])):
            return True
        trial.send("orders", 0, "interim", 10)
        return False

    trial.until_each("read the new topic", reads_interim)
    # Duplicates from the first rebalances do not count.
    for reads in trial.reads.values():
        reads.update({value: 1 - count for value, count in dict(reads).items() if value.startswith("recent")})
    trial.klamm("topic undelete orders --yes")
    owed = [value for partition in range(2) for value in trial.send("orders", partition, "last", 10)]
    for partition in range(2):
        trial.until_committed("orders", partition, HISTORY // 2 + 20)
    return {group: trial.costs(group, owed, ("recent",)) for group in GROUPS}


def main(scenario: str, bootstrap: str, klamm: str, *java: str) -> None:
    trial = Trial(bootstrap, klamm, list(java))
    try:
        print(json.dumps({"recreate": recreate, "undelete": undelete}[scenario](trial)))
    finally:
        for process in trial.processes:
            process.kill()
            process.wait()


if __name__ == "__main__":
    main(*sys.argv[1:])
