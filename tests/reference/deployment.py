"""The reference deployment: three dedicated controllers, twelve brokers in three racks, and a standby cluster."""

import os
from pathlib import Path

from harness import Cluster, Container, Node

PATIENCE = 120
RACKS = 3
CONTROLLERS = [101, 102, 103]
MEMORY_MIB = {"broker": 1024, "controller": 256, "broker,controller": 1024}
# An application's user is the first word of its name.
RIGHTS = {
    "shop": "all --on 'topic/shop-*' --on 'group/shop-*' --on 'txn/shop-*'",
    "audit": "read --on 'topic/shop-*' --on 'group/audit-*'",
    "depot": "all --on 'topic/depot-*' --on 'group/depot-*' --on 'txn/depot-*'",
    "registry": "read write create describe-configs --on topic/_schemas",
}


def rack(node_id: int) -> int:
    """The first twelve brokers are numbered rack by rack."""
    return (node_id - 1) // 4 if node_id <= 12 else node_id % RACKS


class Site(Cluster):
    """A cluster with TLS, SCRAM, ACLs, an object store and memory limits. All sites have the same CA."""

    def __init__(self, path: Path, subnet: int, voters: list[int]) -> None:
        super().__init__(path, subnet)
        self.authority = path.parent / "authority"
        self.store.mkdir()
        (path / "secret").write_text(os.urandom(32).hex())
        (path / "secret").chmod(0o600)
        if not self.authority.with_suffix(".pem").exists():
            self.shell(
                "openssl req -x509 -newkey rsa:2048 -nodes -days 365 -subj /CN=authority -addext keyUsage=critical,keyCertSign"
                f" -keyout {self.authority}.key -out {self.authority}.pem"
            )
        self.settings = {
            "klamm.cluster.id": path.name,
            "controller.quorum.voters": ",".join(f"{voter}@{self.host(voter)}:9093" for voter in voters),
            "controller.listener.names": "CONTROLLER",
            "listener.security.protocol.map": "CLIENTS:SASL_SSL,CONTROLLER:SSL",
            "log.dirs": "{home}/data",
            "klamm.admin.listener": "{host}:9190",
            "klamm.node.secret.file": path / "secret",
            "ssl.keystore.location": "{home}/node.pem",
            "klamm.bootstrap.scram": "SCRAM-SHA-512=[name=admin,password=password-of-admin]",
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": "User:admin",
            "min.insync.replicas": 2,
            "remote.log.storage.system.enable": "true",
        }

    def brokers(self) -> list[Node]:
        return [node for node in self.nodes.values() if "broker" in node.settings["process.roles"]]

    def broker_settings(self) -> dict[str, object]:
        return {
            "inter.broker.listener.name": "CLIENTS",
            "sasl.enabled.mechanisms": "SCRAM-SHA-512",
            "default.replication.factor": 3,
            "klamm.registry.listener": "https://{host}:8081",
            "klamm.registry.client.config": self.path / "registry.properties",
            "klamm.remote.url": f"file://{self.store}",
            # Segments are uploaded, compacted and deleted while the steps run.
            "klamm.remote.upload.interval.ms": 10_000,
            "remote.log.manager.task.interval.ms": 2000,
            "log.retention.check.interval.ms": 5000,
            "log.cleaner.backoff.ms": 5000,
        }

    def install(self, node_id: int, roles: str) -> Node:
        listeners = {"broker": "CLIENTS://{host}:9092", "controller": "CONTROLLER://{host}:9093"}
        own: dict[str, object] = {"listeners": ",".join(listeners[role] for role in roles.split(","))}
        if "broker" in roles:
            own |= self.broker_settings() | {"broker.rack": f"rack-{rack(node_id) if roles == 'broker' else node_id}"}
        node = self.add(node_id, own, roles)
        self.issue_certificate(node)
        self.cleanup.callback(Container(node, MEMORY_MIB[roles]).remove)
        return node

    def issue_certificate(self, node: Node) -> None:
        self.shell(
            f"cd {node.home} && openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 90 -subj /CN={node.id}"
            f" -addext subjectAltName=IP:{node.host} -addext basicConstraints=critical,CA:FALSE"
            f" -CA {self.authority}.pem -CAkey {self.authority}.key -keyout node.key -out node.crt 2>/dev/null"
            " && (umask 077; cat node.key node.crt > renewed.pem) && mv renewed.pem node.pem"
        )

    def login(self, user: str) -> Path:
        """Writes a user's client properties."""
        module = "org.apache.kafka.common.security.scram.ScramLoginModule"
        settings = {
            "bootstrap.servers": ",".join(f"{node.host}:9092" for node in self.brokers()),
            "security.protocol": "SASL_SSL",
            "ssl.truststore.type": "PEM",
            "ssl.truststore.location": f"{self.authority}.pem",
            "sasl.mechanism": "SCRAM-SHA-512",
            "sasl.jaas.config": f'{module} required username="{user}" password="password-of-{user}";',
        }
        file = self.path / f"{user}.properties"
        file.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
        return file

    def open(self, roles: dict[int, str]) -> None:
        """Starts these nodes, and creates the users."""
        nodes = [self.install(*node) for node in roles.items()]
        self.login("registry")
        self.env["KLAMM_COMMAND_CONFIG"] = str(self.login("admin"))
        self.env["KLAMM_BOOTSTRAP_SERVER"] = ",".join(f"{node.host}:9092" for node in self.brokers())
        for node in nodes:
            node.start()
        self.until_healthy()
        for user in RIGHTS:
            self.klamm(f"user set {user}", stdin=f"password-of-{user}\n")

    def until_healthy(self) -> None:
        self.klamm(f"cluster health --wait {PATIENCE} --brokers {len(self.brokers())}")
        ended = [node.id for node in self.nodes.values() if not node.is_running()]
        assert not ended, f"nodes {ended} have exited"

    def with_registry(self, arguments: str) -> str:
        urls = ",".join(f"https://admin:password-of-admin@{node.host}:8081" for node in self.brokers())
        return self.klamm(f"{arguments} --schema-registry {urls} --schema-registry-truststore {self.authority}.pem --timeout {PATIENCE}")
