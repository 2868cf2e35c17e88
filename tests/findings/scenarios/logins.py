"""An expired certificate, an issuer of tokens that is down, and a broker that cannot log in to read schemas."""

import base64
import json
import subprocess
import time

from harness import Cluster, scenario, wait_for

AUTHORITY = """[ca]
default_ca = own
[own]
database = index
new_certs_dir = .
rand_serial = yes
unique_subject = no
default_md = sha256
policy = names
copy_extensions = copy
[names]
commonName = supplied
"""


def start_with_listener(cluster: Cluster, protocol: str, settings: dict[str, object]) -> None:
    """Starts a node with a second listener for clients, at port 9094."""
    listeners = f"PLAINTEXT://127.0.0.1:9092,CONTROLLER://127.0.0.1:9093,{protocol}://127.0.0.1:9094"
    cluster.prepare(1, {"listeners": listeners, **settings})
    cluster.nodes[1].start()
    cluster.create("orders")
    cluster.write("orders")


def assert_serves(cluster: Cluster, properties: str) -> None:
    (cluster.path / "client").write_text(properties)
    assert "orders" in cluster.klamm("topic list --bootstrap-server 127.0.0.1:9094 --command-config client")


@scenario("certificate-expired", "certificate-expiring")
def an_expired_certificate_is_replaced(cluster: Cluster) -> None:
    def issue(first_hour: int, last_hour: int) -> None:
        start, end = (time.strftime("%Y%m%d%H%M%SZ", time.gmtime(time.time() + 3600 * at)) for at in (first_hour, last_hour))
        dates = f"-startdate {start} -enddate {end}"
        cluster.shell(f"openssl ca -batch -notext -config authority -cert ca -keyfile key -in request {dates} -out issued")
        cluster.shell("cat key issued > node.pem")

    (cluster.path / "authority").write_text(AUTHORITY)
    (cluster.path / "index").touch()
    cluster.shell("openssl req -x509 -newkey rsa:2048 -nodes -keyout key -subj /CN=authority -out ca")
    cluster.shell("openssl req -new -key key -subj /CN=node -addext subjectAltName=IP:127.0.0.1 -out request")
    issue(-48, -24)
    start_with_listener(cluster, "SSL", {"ssl.keystore.type": "PEM", "ssl.keystore.location": cluster.path / "node.pem"})
    cluster.expect("certificate-expired").follow({"replace the file": lambda: issue(0, 2)})
    finding = cluster.expect("certificate-expiring", saying="listener SSL")
    assert 'klamm_certificate_expiring{listener="SSL"} 1' in cluster.metrics(1)
    finding.follow({"replace the file": lambda: issue(0, 2400)})
    wait_for("the new date", lambda: 'klamm_certificate_expiring{listener="SSL"} 0' in cluster.metrics(1))
    assert_serves(cluster, "security.protocol=SSL\nssl.truststore.type=PEM\nssl.truststore.location=ca\n")


@scenario("issuer-keys-missing")
def an_issuer_is_started_and_its_url_is_corrected(cluster: Cluster) -> None:
    modulus = cluster.shell("openssl genrsa 2048 | openssl rsa -noout -modulus").strip().removeprefix("Modulus=")
    encoded = base64.urlsafe_b64encode(bytes.fromhex(modulus)).decode().rstrip("=")
    (cluster.path / "keys").write_text(json.dumps({"keys": [{"kty": "RSA", "kid": "one", "n": encoded, "e": "AQAB"}]}))
    url = {"sasl.oauthbearer.jwks.endpoint.url": "https://127.0.0.1:8000/keys"}
    claims = {"sasl.oauthbearer.expected.issuer": "issuer", "sasl.oauthbearer.expected.audience": "kafka"}
    extensions = "-addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE"
    cluster.shell(f"openssl req -x509 -newkey rsa:2048 -nodes -keyout key -subj /CN=issuer {extensions} -out issuer")
    module = f'OAuthBearerLoginModule required ssl.truststore.location="{cluster.path}/issuer";'
    sasl = {"sasl.enabled.mechanisms": "OAUTHBEARER", "listener.name.sasl_plaintext.oauthbearer.sasl.jaas.config": module}
    start_with_listener(cluster, "SASL_PLAINTEXT", {**sasl, **url, **claims})
    issuer = ["openssl", "s_server", "-WWW", "-cert", "issuer", "-key", "key", "-accept", "127.0.0.1:8000"]
    finding = cluster.expect("issuer-keys-missing")
    finding.follow({"start the issuer": lambda: subprocess.Popen(issuer, cwd=cluster.path)}, when="is down")

    node = cluster.nodes[1]
    node.configure(dict.fromkeys(url, "https://127.0.0.1:8000/other"))
    node.restart()
    acts = {"correct": lambda: node.configure(url), "restart": node.restart}
    cluster.expect("issuer-keys-missing").follow(acts, when="a wrong URL")


@scenario("schemas-unreadable")
def a_broker_gets_its_login_for_the_schemas(cluster: Cluster) -> None:
    login = cluster.path / "login"
    module = "org.apache.kafka.common.security.plain.PlainLoginModule required"
    right = f'security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config={module} username="a" password="right";\n'
    login.write_text(right.replace("right", "wrong"))
    settings: dict[str, object] = {
        "sasl.enabled.mechanisms": "PLAIN",
        "listener.name.sasl_plaintext.plain.sasl.jaas.config": f'{module} user_a="right";',
        "klamm.registry.client.config": login,
    }
    start_with_listener(cluster, "SASL_PLAINTEXT", settings)
    cluster.spawn("registry")
    registry = "--schema-registry http://127.0.0.1:8081"
    register = f"schema register cents-value - --type avro {registry}"
    wait_for("the registry", lambda: cluster.klamm(register, stdin='"int"'))
    cluster.klamm("topic create cents -c confluent.value.schema.validation=true")
    producer = cluster.spawn(f"topic produce cents --schema --value 42 --timeout 120 {registry}")
    acts = {"needs credentials": lambda: login.write_text(right), "Restart": cluster.nodes[1].restart}
    cluster.expect("schemas-unreadable").follow(acts)
    assert producer.wait() == 0
    assert cluster.klamm(f"topic consume cents {registry}") == "42\n"
