#!/usr/bin/env python3
"""A released build's data must open, whole, in every later build.

cluster.py make  KLAMM ARCHIVE    write a three-node cluster's data with the program KLAMM into ARCHIVE (.tar.gz)
cluster.py check KLAMM ARCHIVE    start KLAMM on a copy of it, on other ports, and compare everything with what was written

ARCHIVE holds node-1..3 (log.dirs), expected.json and, from format 3 on, the object store. Needs kafka-python, its codecs (lz4, python-snappy, zstandard) and confluent-kafka.
Exit status 0 only if every record, topic, setting, group offset, transaction, user, ACL, quota, schema and queue is as it was, and the cluster takes new records.
"""
import hashlib
import itertools
import json
import os
import random
import shutil
import signal
import socket
import subprocess
import sys
import tarfile
import tempfile
import time
import urllib.request
from pathlib import Path

VOTERS = "1@127.0.0.1:{0},2@127.0.0.1:{1},3@127.0.0.1:{2}"


def is_free(port):
    with socket.socket() as probe:
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
    return True


def free_ports(count):
    """Ports below those that the system gives to outgoing connections, which could take one before its node listens."""
    candidates = random.sample(range(5000, 10000), 1000)
    return list(itertools.islice(filter(is_free, candidates), count))


class Cluster:
    def __init__(self, klamm, root):
        self.klamm, self.root, self.nodes = klamm, root, []
        self.store = os.path.join(root, "store")

    def spawn(self, ports: list[int] | None) -> None:
        # Controllers keep their ports: their addresses are part of the quorum's membership.
        free = [p for p in free_ports(13) if p not in (ports or ())]
        self.registry = f"127.0.0.1:{free[9]}"
        client, self.login, self.control = free[:3], free[3:6], ports or free[6:9]
        for i in (1, 2, 3):
            path = os.path.join(self.root, f"node-{i}.properties")
            with open(path, "w") as f:
                f.write(f"process.roles=broker,controller\nnode.id={i}\nklamm.cluster.id=MKN6hJDkRpu4MqbUDaU5iQ\n")
                f.write(f"listeners=PLAINTEXT://127.0.0.1:{client[i - 1]},CONTROLLER://127.0.0.1:{self.control[i - 1]},SASL_PLAINTEXT://127.0.0.1:{self.login[i - 1]}\n")
                f.write("sasl.enabled.mechanisms=SCRAM-SHA-512\nsuper.users=User:ANONYMOUS\nlog.cleaner.backoff.ms=500\noffsets.topic.num.partitions=4\n")
                f.write("authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\ntransaction.state.log.num.partitions=4\n")
                f.write(f"controller.listener.names=CONTROLLER\ncontroller.quorum.voters={VOTERS.format(*self.control)}\n")
                f.write("log.dirs={}\nklamm.admin.listener=127.0.0.1:0\n".format(os.path.join(self.root, f"node-{i}")))
                f.write("default.replication.factor=3\nmin.insync.replicas=2\n")
                # kafka-python repeats ListOffsets at a former leader without refreshing its metadata.
                f.write("auto.leader.rebalance.enable=false\nklamm.broker.silence.timeout.ms=0\n")
                # The archive ages: nothing in it may expire.
                f.write("log.retention.ms=-1\noffsets.retention.minutes=2147483647\n")
                if os.path.isdir(self.store):
                    f.write(f"klamm.remote.url=file://{self.store}\nklamm.remote.backup.interval.ms=5000\n")
                    f.write("log.retention.check.interval.ms=500\nlog.initial.task.delay.ms=0\nremote.log.manager.task.interval.ms=500\n")
                    f.write("share.coordinator.state.topic.num.partitions=2\nproducer.id.expiration.ms=2147483647\n")
            with open(os.path.join(self.root, f"node-{i}.log"), "w") as log:
                self.nodes.append(subprocess.Popen([self.klamm, "server", "--config", path, "--ignore-environment"], stdout=log, stderr=log))
        self.boot = [f"127.0.0.1:{p}" for p in client]

    def start(self, ports=None):
        self.spawn(ports)
        deadline = time.time() + 60
        while time.time() < deadline:
            if any(n.poll() is not None for n in self.nodes):
                break
            o = subprocess.run([self.klamm, "cluster", "brokers", "--bootstrap-server", ",".join(self.boot)], capture_output=True, text=True, check=False)
            # Until a broker has registered again, it is listed as it was when the archive was made.
            if o.returncode == 0 and o.stdout.count("active") == 3 and all(address in o.stdout for address in self.boot):
                if os.path.isdir(self.store):
                    with open(os.path.join(self.root, "registry.log"), "w") as log:
                        self.nodes.append(subprocess.Popen([self.klamm, "registry", "--bootstrap-server", ",".join(self.boot), "--listen", self.registry], stdout=log, stderr=log))
                return self
            time.sleep(0.2)
        tail = [Path(self.root, f"node-{i}.log").read_text()[-400:] for i in (1, 2, 3)]
        self.stop()
        raise SystemExit("the cluster did not start:\n" + "\n".join(tail))

    def stop(self, how=signal.SIGTERM):
        for n in self.nodes:
            if n.poll() is None:
                n.send_signal(how)
        for n in self.nodes:
            n.wait(60)
        self.nodes = []


def digest(boot, topic):
    """Per partition: first offset, end, number and a hash of all records; of the compacted topic the end and a hash of each key's newest record."""
    from kafka import KafkaConsumer, TopicPartition
    c = KafkaConsumer(bootstrap_servers=boot, consumer_timeout_ms=8000, max_partition_fetch_bytes=4 << 20)
    out = {}
    for p in sorted(c.partitions_for_topic(topic) or ()):
        tp = TopicPartition(topic, p)
        c.assign([tp])
        first, end = c.beginning_offsets([tp])[tp], c.end_offsets([tp])[tp]
        h, n, newest = hashlib.sha256(), 0, {}
        c.seek(tp, first)
        while c.position(tp) < end:
            got = c.poll(timeout_ms=4000)
            if not got:
                break
            for r in got.get(tp, []):
                if topic == "keyed":
                    newest[r.key] = (r.offset, r.value)
                    continue
                h.update(repr((r.offset, r.timestamp, r.timestamp_type, r.key, r.value, [(k, bytes(v) if v is not None else None) for k, v in r.headers])).encode())
                n += 1
        if topic == "keyed":  # deleted keys may be gone by now
            first, n = 0, 0
            h.update(repr(sorted((k, v) for k, v in newest.items() if v[1] is not None)).encode())
        out[str(p)] = [first, end, n, h.hexdigest()]
    c.close()
    return out


def settings(boot, topics):
    """What was set on each topic."""
    from confluent_kafka.admin import AdminClient, ConfigResource, ConfigSource
    a = AdminClient({"bootstrap.servers": ",".join(boot)})
    got = a.describe_configs([ConfigResource(ConfigResource.Type.TOPIC, t) for t in topics])
    return {r.name: {k: e.value for k, e in f.result(20).items() if e.source == ConfigSource.DYNAMIC_TOPIC_CONFIG.value} for r, f in got.items()}


def cli(cl, *args, stdin=None):
    return subprocess.run([cl.klamm, *args, "--bootstrap-server", ",".join(cl.boot)], input=stdin, capture_output=True, text=True, check=True).stdout


def transactional(cl, name):
    from confluent_kafka import Producer
    p = Producer({"bootstrap.servers": ",".join(cl.boot), "transactional.id": name, "transaction.timeout.ms": 900000, "log_level": 0})
    p.init_transactions(60)
    return p


def write_state(cl):
    """Groups of both protocols, transactions with each outcome, a user, ACLs, quotas. Returns the producer of the open transaction."""
    from confluent_kafka import Consumer, TopicPartition
    for n, protocol in enumerate(("classic", "consumer")):
        c = Consumer({"bootstrap.servers": ",".join(cl.boot), "group.id": protocol, "group.protocol": protocol, "auto.offset.reset": "earliest", "enable.auto.commit": False})
        c.subscribe(["orders"])
        while c.poll(1) is None:
            pass
        c.commit(offsets=[TopicPartition("orders", p, 10 * n + p + 1, f"note {p}") for p in range(3)], asynchronous=False)
        c.close()
    cli(cl, "topic", "create", "payments", "-p", "1", "-c", "retention.ms=-1")
    p = transactional(cl, "closed")
    for value, end in ((b"committed 1", p.commit_transaction), (b"aborted", p.abort_transaction), (b"committed 2", p.commit_transaction)):
        p.begin_transaction()
        p.produce("payments", value)
        p.flush()
        end(30)
    p = transactional(cl, "open")
    p.begin_transaction()
    p.produce("payments", b"never ended")
    p.flush()
    cli(cl, "user", "set", "reader", stdin="a password\n")
    cli(cl, "acl", "allow", "reader", "read", "describe", "--on", "topic/ord*")
    cli(cl, "quota", "set", "producer_byte_rate=1234567", "--user", "reader")
    cli(cl, "config", "set", "brokers", "log.retention.ms=-1")
    return p


def read_state(cl):
    from confluent_kafka import Consumer, TopicPartition
    from confluent_kafka.admin import AdminClient
    state = {}
    for group in ("classic", "consumer"):
        c = Consumer({"bootstrap.servers": ",".join(cl.boot), "group.id": group})
        state["offsets of " + group] = [[t.offset, t.metadata] for t in c.committed([TopicPartition("orders", p) for p in range(3)], 60)]
        c.close()
    login = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "SCRAM-SHA-512", "sasl.username": "reader", "sasl.password": "a password"}
    admin = AdminClient({"bootstrap.servers": f"127.0.0.1:{cl.login[0]}", **login})
    state["topics that the user sees"] = sorted(admin.list_topics(timeout=60).topics)
    for what in (("acl", "list"), ("quota", "list")):
        state[" ".join(what)] = sorted((json.loads(line) for line in cli(cl, *what, "--json").splitlines()), key=json.dumps)
    return state


def registry(cl, path, body=None, method=None):
    data = body and json.dumps(body).encode()
    request = urllib.request.Request("http://" + cl.registry + path, data, {"Content-Type": "application/json"}, method=method)
    deadline = time.time() + 60
    while True:
        try:
            return json.load(urllib.request.urlopen(request, timeout=60))
        except OSError as error:  # the registry listens a little later than the broker
            if getattr(error, "code", 500) < 500 or time.time() > deadline:
                raise
            time.sleep(0.2)


def write_format_3(cl):
    """Schemas of each format, a queue that is partly done, and a topic that is mostly in the store alone."""
    fields = [{"name": "id", "type": "long"}, {"name": "note", "type": "string", "default": ""}]
    for n in (1, 2):
        registry(cl, "/subjects/orders-value/versions", {"schema": json.dumps({"type": "record", "name": "Order", "fields": fields[:n]})})
    registry(cl, "/subjects/money.proto/versions", {"schemaType": "PROTOBUF", "schema": 'syntax = "proto3"; message Money { int64 cents = 1; }'})
    registry(cl, "/subjects/payments-value/versions", {"schemaType": "PROTOBUF", "schema": 'syntax = "proto3"; import "money.proto"; message Payment { Money sum = 1; }',
                                                       "references": [{"name": "money.proto", "subject": "money.proto", "version": 1}]})
    registry(cl, "/subjects/gone-value/versions", {"schemaType": "JSON", "schema": '{"type": "object"}'})
    registry(cl, "/subjects/gone-value", method="DELETE")
    registry(cl, "/config/orders-value", {"compatibility": "FULL_TRANSITIVE"}, "PUT")
    cli(cl, "topic", "create", "jobs", "-p", "1")
    cli(cl, "topic", "produce", "jobs", stdin="".join(f"job {n}\n" for n in range(5)))
    cli(cl, "config", "set", "group/workers", "share.auto.offset.reset=earliest")
    cli(cl, "topic", "consume", "jobs", "--share", "workers", "--count", "3")
    cli(cl, "topic", "create", "history", "-p", "1", "-c", "remote.storage.enable=true", "-c", "retention.ms=-1", "-c", "local.retention.bytes=1", "-c", "segment.bytes=1048576")
    for part in range(4):
        cli(cl, "topic", "produce", "history", stdin="".join(f"{part} {n} {'x' * 1000}\n" for n in range(900)))
    deadline = time.time() + 120
    while any(os.path.exists(os.path.join(cl.root, f"node-{i}", "history-0", "0" * 20 + ".log")) for i in (1, 2, 3)):
        assert time.time() < deadline, "the first segment of history stays on a disk"
        time.sleep(1)


def read_schemas(cl):
    subjects = {s: registry(cl, f"/subjects/{s}/versions?deleted=true") for s in registry(cl, "/subjects?deleted=true")}
    versions = {s: [registry(cl, f"/subjects/{s}/versions/{v}?deleted=true") for v in vs] for s, vs in subjects.items()}
    return {"live": sorted(registry(cl, "/subjects")), "versions": versions, "config": registry(cl, "/config/orders-value")}


def check_format_3(cl, schemas):
    bad, now = [], read_schemas(cl)
    if not within(schemas, now):
        bad.append(f"schemas: were {schemas}, are {now}")
    jobs = cli(cl, "topic", "consume", "jobs", "--share", "workers", "--count", "2").splitlines()
    if sorted(jobs) != ["job 3", "job 4"]:
        bad.append(f"the queue goes on with {jobs}")
    return bad


def write_format_4(cl: Cluster) -> dict:
    """A topic in the trash, and one whose broker checks schemas. Returns the digest of the first."""
    cli(cl, "config", "set", "brokers", f"klamm.trash.retention.ms={2**50}")
    cli(cl, "topic", "create", "checked", "-p", "1", "-c", "confluent.value.schema.validation=true")
    cli(cl, "topic", "create", "regretted", "-p", "2", "-c", "retention.ms=-1")
    cli(cl, "topic", "produce", "regretted", stdin="".join(f"needed {n}\n" for n in range(50)))
    was = digest(cl.boot, "regretted")
    cli(cl, "topic", "delete", "regretted", "--yes")
    return was


def check_format_4(cl: Cluster, was: dict) -> list[str]:
    cli(cl, "topic", "undelete", "regretted")
    now = digest(cl.boot, "regretted")
    bad = [] if now == was else [f"the undeleted topic: was {was}, is {now}"]
    try:
        cli(cl, "topic", "produce", "checked", stdin="no schema\n")
    except subprocess.CalledProcessError:
        return bad
    return [*bad, "the topic checked took a record without a schema"]


def write_format_5(cl: Cluster) -> None:
    """A topic that an undelete has renamed, a deleted topic with a group's offset, and an ACL for a network."""
    for name in ("swapped", "half-read"):
        cli(cl, "topic", "create", name, "-p", "1", "-c", "retention.ms=-1")
        cli(cl, "topic", "produce", name, stdin="first\nsecond\nthird\n")
    cli(cl, "topic", "consume", "half-read", "--group", "interrupted", "--from", "beginning", "--count", "2")
    cli(cl, "topic", "delete", "swapped", "half-read", "--yes")
    cli(cl, "topic", "create", "swapped", "-p", "1", "-c", "retention.ms=-1")
    cli(cl, "topic", "produce", "swapped", stdin="meanwhile\n")
    cli(cl, "topic", "undelete", "swapped", "--yes")
    cli(cl, "acl", "allow", "local", "read", "--on", "topic/swapped", "--host", "127.0.0.0/8")


def fill_journal(cl: Cluster) -> None:
    """Writes small batches to many partitions until a node's journal has version 2."""
    from confluent_kafka import Producer
    cli(cl, "topic", "create", "wide", "-p", "30", "-c", "retention.ms=-1")
    p = Producer({"bootstrap.servers": ",".join(cl.boot)})
    for lap in range(600):
        for partition in range(30):
            p.produce("wide", b"%4000d" % lap, partition=partition)
        p.flush()
        if has_journal_2(cl):
            return


def has_journal_2(cl: Cluster) -> bool:
    for i in (1, 2, 3):
        with Path(cl.root, f"node-{i}", "append-journal").open("rb") as journal:
            if journal.read(10)[8:] == b"\0\2":
                return True
    return False


def check_format_5(cl: Cluster) -> list[str]:
    cli(cl, "topic", "undelete", "half-read")
    got = cli(cl, "topic", "consume", "half-read", "--group", "interrupted", "--from", "beginning", "--count", "1")
    return [] if got == "third\n" else [f"the group of the undeleted topic continues with {got!r}"]


def kill_during_migration(cl: Cluster, ports: list[int]) -> list[str]:
    """Kills all nodes at a random moment while the entry that migrates the metadata is written and committed."""
    cl.spawn(ports)
    deadline = time.time() + 60
    try:
        while not any("migrating the metadata" in Path(cl.root, f"node-{i}.log").read_text() for i in (1, 2, 3)):
            if time.time() > deadline:
                return ["no node has migrated the metadata"]
            time.sleep(0.001)
        time.sleep(random.choice([0, 0.002, 0.01, 0.05]))
        return []
    finally:
        cl.stop(signal.SIGKILL)


def check_migrated_levels(cl: Cluster) -> list[str]:
    """Only the level that rules out a downgrade to the last release is left to finalize."""
    left = [json.loads(line)["feature"] for line in cli(cl, "cluster", "upgrade", "--dry-run", "--json").splitlines()]
    return [] if left == ["klamm.version"] else [f"left to finalize: {left}"]


def check_upgraded_defaults(cl: Cluster) -> list[str]:
    """Finalizes the upgrade. The files' values have become the cluster's, so one broker cannot change them."""
    cli(cl, "cluster", "upgrade", "--yes")
    cli(cl, "config", "set", "broker/1", "offsets.retention.minutes=1")
    cli(cl, "cluster", "health", "--wait", "60")
    kept = {"log.retention.ms": "-1", "offsets.retention.minutes": "2147483647", "min.insync.replicas": "2"}
    shown = {name: cli(cl, "config", "get", "broker/2", name) for name in kept}
    return [f"after the upgrade: {shown[name]}" for name, value in kept.items() if value not in shown[name].split()]


def restorable(klamm, root):
    """The plan of a restore from the store as the released build left it."""
    path = os.path.join(root, "restore.properties")
    with open(path, "w") as f:
        f.write("process.roles=broker,controller\nnode.id=1\nlisteners=PLAINTEXT://127.0.0.1:1,CONTROLLER://127.0.0.1:2\ncontroller.listener.names=CONTROLLER\n")
        f.write(f"controller.quorum.voters=1@127.0.0.1:2\nlog.dirs={root}/restored\nklamm.remote.url=file://{root}/store\n")
    o = subprocess.run([klamm, "restore", "--config", path, "--dry-run"], capture_output=True, text=True, check=False)
    return [] if o.returncode == 0 and "history" in o.stdout and "_schemas" in o.stdout else ["restore: " + o.stdout + o.stderr]


def committed_payments(cl):
    """Fences the producer of the open transaction, commits one more record, and returns what a read_committed consumer gets."""
    from confluent_kafka import Consumer, TopicPartition
    p = transactional(cl, "open")
    p.begin_transaction()
    p.produce("payments", b"committed 3")
    p.commit_transaction(60)
    c = Consumer({"bootstrap.servers": ",".join(cl.boot), "group.id": "none", "isolation.level": "read_committed", "enable.auto.commit": False})
    c.assign([TopicPartition("payments", 0, 0)])
    values, deadline = [], time.time() + 60
    while time.time() < deadline and "committed 3" not in values:
        values += [m.value().decode() for m in c.consume(10, 0.5) if not m.error()]
    c.close()
    return values


def within(was, now):
    """Equal, but JSON objects may have gained fields."""
    if isinstance(was, dict) and isinstance(now, dict):
        return all(k in now and within(v, now[k]) for k, v in was.items())
    if isinstance(was, list) and isinstance(now, list):
        return len(was) == len(now) and all(map(within, was, now))
    return was == now


def make(klamm, archive):
    from kafka import KafkaProducer
    from kafka.admin import KafkaAdminClient, NewPartitions, NewTopic
    root = tempfile.mkdtemp()
    os.mkdir(os.path.join(root, "store"))
    cl = Cluster(klamm, root).start()
    a = KafkaAdminClient(bootstrap_servers=cl.boot)
    plain = {"orders": {}, "audit.log": {"retention.ms": "-1", "segment.bytes": "1048576"}, "cached": {"write.caching": "true"},
             "stamped": {"message.timestamp.type": "LogAppendTime"}, "gone": {},
             "keyed": {"cleanup.policy": "compact", "segment.ms": "500", "min.cleanable.dirty.ratio": "0.01"}}
    a.create_topics([NewTopic(name=t, num_partitions=3, replication_factor=3, topic_configs=c) for t, c in plain.items()])
    time.sleep(1)
    for codec in (None, "gzip", "snappy", "lz4", "zstd"):
        p = KafkaProducer(bootstrap_servers=cl.boot, compression_type=codec, acks="all", linger_ms=5)
        for t in plain:
            for i in range(400):
                v = None if i % 50 == 7 and t != "orders" else (f"{t} {codec} {i} {'é' * (i % 40)}").encode()
                p.send(t, key=b"k%d" % (i % 37), value=v, headers=[("codec", str(codec).encode()), ("n", b"%d" % i)], timestamp_ms=1766000000000 + i)
        p.flush(); p.close()
    a.delete_topics(["gone"])
    a.create_partitions({"orders": NewPartitions(total_count=5)})
    time.sleep(1)
    p = KafkaProducer(bootstrap_servers=cl.boot, acks="all")
    for i in range(100):
        p.send("orders", value=b"later %d" % i, partition=i % 5, timestamp_ms=1766000001000 + i)
    p.flush(); p.close(); a.close()
    write_format_3(cl)
    trash = write_format_4(cl)
    write_format_5(cl)
    still_open = write_state(cl)  # noqa: F841 (its transaction must stay open)
    state = read_state(cl)
    time.sleep(20)  # for the first compaction
    want = {t: digest(cl.boot, t) for t in (*plain, "jobs", "history", "checked", "swapped", "swapped-interim") if t != "gone"}
    fill_journal(cl)
    want["wide"] = digest(cl.boot, "wide")
    schemas = read_schemas(cl)
    set_ = settings(cl.boot, want)
    cl.stop(signal.SIGKILL)  # recovery is part of what must go on working
    assert has_journal_2(cl)
    with open(os.path.join(root, "expected.json"), "w") as f:
        json.dump({"controllers": cl.control, "topics": want, "settings": set_, "state": state, "schemas": schemas, "trash": trash, "format": 5}, f, indent=1, sort_keys=True)
    with tarfile.open(archive, "w:gz") as t:
        for name in ("node-1", "node-2", "node-3", "store", "expected.json"):
            t.add(os.path.join(root, name), name)
    shutil.rmtree(root)
    print(f"{archive}: {os.path.getsize(archive)} bytes, {sum(p[2] for t in want.values() for p in t.values())} records")


def check(klamm, archive):
    from kafka import KafkaConsumer, KafkaProducer
    root = tempfile.mkdtemp()
    with tarfile.open(archive) as t:
        t.extractall(root)
    want = json.loads(Path(os.path.join(root, "expected.json")).read_text())
    bad = restorable(klamm, root) if "schemas" in want else []
    cl = Cluster(klamm, root)
    if want.get("format", 0) < 5:
        bad += kill_during_migration(cl, want["controllers"])
    cl.start(want["controllers"])
    try:
        bad += check_migrated_levels(cl)
        names = set(KafkaConsumer(bootstrap_servers=cl.boot).topics())
        if {n for n in names if not n.startswith("_")} - {"payments"} != set(want["topics"]):
            bad.append(f"topics are {sorted(names)}")
        for t, parts in want["topics"].items():
            got = digest(cl.boot, t)
            for p in sorted(set(parts) | set(got)):
                if got.get(p) != parts.get(p):
                    bad.append(f"{t}-{p}: was {parts.get(p)}, is {got.get(p)}")
        for t, was in want["settings"].items():
            now = settings(cl.boot, [t])[t]
            if was != now:
                bad.append(f"settings of {t}: were {was}, are {now}")
        if "state" in want:
            now = read_state(cl)
            bad += [f"{k}: was {was}, is {now[k]}" for k, was in want["state"].items() if not within(was, now[k])]
            values = committed_payments(cl)
            if values != ["committed 1", "committed 2", "committed 3"]:
                bad.append(f"committed records of payments: {values}")
        if "schemas" in want:
            bad += check_format_3(cl, want["schemas"])
        if "trash" in want:
            bad += check_format_4(cl, want["trash"])
        if want.get("format", 0) >= 5:
            bad += check_format_5(cl)
        p = KafkaProducer(bootstrap_servers=cl.boot, acks="all")
        at = p.send("orders", b"a new record", partition=4).get(20).offset
        if at != want["topics"]["orders"]["4"][1]:
            bad.append(f"a new record came to offset {at}")
        p.close()
        bad += check_upgraded_defaults(cl)
    finally:
        cl.stop()
        if not bad:
            shutil.rmtree(root)
    print("\n".join(bad + [f"{len(bad)} differences, see {root}"] if bad else ["all there"]))
    return 1 if bad else 0


if __name__ == "__main__":
    if len(sys.argv) != 4 or sys.argv[1] not in ("make", "check"):
        sys.exit(__doc__)
    sys.exit(make(*sys.argv[2:]) if sys.argv[1] == "make" else check(*sys.argv[2:]))
