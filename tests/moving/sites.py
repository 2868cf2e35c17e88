"""The processes of the campaign: a Kafka, a Klamm, their registries, a Connect worker and the applications."""

import base64
import json
import os
import shlex
import subprocess
import sys
import time
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any

KLAMM, KAFKA_JARS, STREAMS_JARS, CONNECT_JARS = (os.path.abspath(path) for path in sys.argv[1:5])
SOURCES = Path(__file__).resolve().parent
PATIENCE = 400
# The other tests take their ports from 17000 on.
FIRST_PORT = 16000
CONNECT = f"http://127.0.0.1:{FIRST_PORT}"

running: dict[str, subprocess.Popen[str]] = {}


def spawn(name: str, command: list[str], **streams: int) -> None:
    with open(f"{name}.log", "a") as log:
        options = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log} | streams
        running[name] = subprocess.Popen(command, text=True, **options)


def kill(name: str) -> None:
    process = running.pop(name)
    process.kill()
    process.wait()


def terminate(name: str) -> None:
    running[name].terminate()
    running[name].wait(PATIENCE)
    del running[name]


def until(what: str, is_true: Callable[[], object], pause: float = 2) -> None:
    deadline = time.monotonic() + PATIENCE
    while not is_true():
        ended = [name for name, process in running.items() if process.poll() is not None]
        assert not ended, f"{ended} ended before {what}"
        assert time.monotonic() < deadline, f"waited in vain for {what}"
        time.sleep(pause)


def java(jars: str, *arguments: str) -> list[str]:
    machine = "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Xmx500m -Dorg.slf4j.simpleLogger.defaultLogLevel=warn"
    return ["java", *machine.split(), "-cp", f"{jars}/*", *arguments]


def properties(name: str, settings: dict[str, Any]) -> str:
    Path(f"{name}.properties").write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
    return f"{name}.properties"


def http(url: str, body: object = None, method: str | None = None) -> Any:
    """Returns the response's JSON, or None after an error."""
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(url, data, {"Content-Type": "application/json"}, method=method)
    if request.host == new.registry:
        request.add_header("Authorization", f"Basic {base64.b64encode(b'shop:password-of-shop').decode()}")
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=PATIENCE) as response:
            return json.load(response)
    except OSError:
        return None


def login(user: str) -> dict[str, str]:
    module = "org.apache.kafka.common.security.scram.ScramLoginModule"
    return {
        "security.protocol": "SASL_PLAINTEXT",
        "sasl.mechanism": "SCRAM-SHA-256",
        "sasl.jaas.config": f'{module} required username="{user}" password="password-of-{user}";',
    }


def run(command: list[str], check: bool = True, stdin: str = "") -> subprocess.CompletedProcess[str]:
    done = subprocess.run(command, input=stdin, capture_output=True, text=True, check=False, timeout=3 * PATIENCE)
    report = f"$ {shlex.join(command)}\n{done.stdout}{done.stderr}exit code {done.returncode}\n"
    with open("commands.log", "a") as log:
        log.write(report)
    assert done.returncode == 0 or not check, report
    return done


class Site:
    """A cluster. Operators use its listener without a login, and all others log in by SCRAM."""

    def __init__(self, name: str, first_port: int, nodes: int) -> None:
        self.name = name
        self.ports = {node: first_port + 10 * node for node in range(1, nodes + 1)}
        self.for_operators = ",".join(f"127.0.0.1:{port}" for port in self.ports.values())
        self.for_users = ",".join(f"127.0.0.1:{port + 1}" for port in self.ports.values())
        self.registry = f"127.0.0.1:{self.ports[1] + 3}"

    def settings(self, node: int) -> dict[str, Any]:
        port = self.ports[node]
        listeners = f"PLAINTEXT://127.0.0.1:{port},SASL_PLAINTEXT://127.0.0.1:{port + 1}"
        settings = {
            "process.roles": "broker,controller",
            "node.id": node,
            "log.dirs": Path(f"{self.name}-{node}").absolute(),
            "listeners": f"{listeners},CONTROLLER://127.0.0.1:{port + 2}",
            "advertised.listeners": listeners,
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
            "controller.listener.names": "CONTROLLER",
            "controller.quorum.voters": ",".join(f"{voter}@127.0.0.1:{at + 2}" for voter, at in self.ports.items()),
            "sasl.enabled.mechanisms": "SCRAM-SHA-256",
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": "User:ANONYMOUS",
            "auto.create.topics.enable": "false",
            "default.replication.factor": len(self.ports),
            "group.initial.rebalance.delay.ms": 0,
            "log.retention.check.interval.ms": 2000,
            "log.cleaner.backoff.ms": 2000,
            "transaction.state.log.min.isr": min(2, len(self.ports)),
            "share.coordinator.state.topic.min.isr": min(2, len(self.ports)),
        }
        for topic in ["offsets.topic", "transaction.state.log", "share.coordinator.state.topic"]:
            settings |= {f"{topic}.num.partitions": 1, f"{topic}.replication.factor": len(self.ports)}
        return settings

    def klamm(self, command: str, check: bool = True, stdin: str = "") -> subprocess.CompletedProcess[str]:
        where = ["--bootstrap-server", self.for_operators, "--timeout", str(PATIENCE)]
        return run([KLAMM, *command.split(), *where], check, stdin)

    def records(self, topic: str) -> list[dict[str, Any]]:
        command = f"topic consume {topic} --committed --format json"
        done = self.klamm(command, check=False)
        # Retention may delete a segment during the read, but only every few seconds.
        if "OFFSET_OUT_OF_RANGE" in done.stderr:
            done = self.klamm(command, check=False)
        assert done.returncode == 0, f"{command}: {done.stderr}"
        return [json.loads(line) for line in done.stdout.splitlines()]

    def client(self, user: str) -> dict[str, str]:
        return {"bootstrap.servers": self.for_users} | login(user)


old = Site("kafka", FIRST_PORT, 1)
new = Site("klamm", FIRST_PORT + 100, 3)


def start_kafka() -> None:
    module = "org.apache.kafka.common.security.scram.ScramLoginModule required;"
    own = {
        "listener.name.sasl_plaintext.scram-sha-256.sasl.jaas.config": module,
        "log.initial.task.delay.ms": 1000,
        "log.cleaner.dedupe.buffer.size": 8_000_000,
        "broker.session.timeout.ms": 60_000,
    }
    file = properties("kafka", old.settings(1) | own)
    run(java(KAFKA_JARS, "kafka.tools.StorageTool", "format", "-t", "b2xkLWthZmthLWNsdXN0ZQ", "-c", file))
    spawn("kafka", java(KAFKA_JARS, "kafka.Kafka", file))


def start_node(node: int) -> None:
    own = {
        "klamm.cluster.id": "new",
        "klamm.admin.listener": "none",
        "klamm.registry.listener": f"127.0.0.1:{new.ports[node] + 3}",
        # The nodes share the processors with three Java machines.
        "klamm.broker.silence.timeout.ms": 0,
        "controller.quorum.election.timeout.ms": 8000,
        "broker.heartbeat.interval.ms": 2000,
        "broker.session.timeout.ms": 20_000,
    }
    file = properties(f"klamm-{node}", new.settings(node) | own)
    spawn(f"klamm-{node}", [KLAMM, "server", "--config", file, "--ignore-environment"])


def start_old_registry() -> None:
    spawn("registry", [KLAMM, "registry", "--listen", old.registry, "--bootstrap-server", old.for_operators])


def start_connect(site: Site) -> None:
    settings = site.client("connect") | {
        "group.id": "connect-workers",
        "listeners": CONNECT,
        "rest.advertised.host.name": "127.0.0.1",
        "plugin.discovery": "service_load",
        "key.converter": "org.apache.kafka.connect.storage.StringConverter",
        "value.converter": "org.apache.kafka.connect.storage.StringConverter",
        "offset.flush.interval.ms": 3000,
        "offset.flush.timeout.ms": 60_000,
        "task.shutdown.graceful.timeout.ms": 60_000,
        "offset.storage.partitions": 1,
        "status.storage.partitions": 1,
    }
    for store in ["config", "offset", "status"]:
        settings |= {f"{store}.storage.topic": f"connect-{store}", f"{store}.storage.replication.factor": -1}
    for client in ["producer", "consumer", "admin"]:
        settings |= {f"{client}.{key}": value for key, value in login("connect").items()}
    spawn("connect", java(CONNECT_JARS, "org.apache.kafka.connect.cli.ConnectDistributed", properties("connect", settings)))


def start_applications() -> None:
    command = java(STREAMS_JARS, str(SOURCES / "Applications.java"))
    spawn("applications", command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)


def tell_applications(command: str) -> None:
    process = running["applications"]
    print(command, file=process.stdin, flush=True)
    assert process.stdout.readline() == "done\n", Path("applications.log").read_text()[-4000:]
