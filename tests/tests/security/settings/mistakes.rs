//! Mistakes that people make when they secure Kafka are named, or are none here.
//!
//! SCRAM between nodes, and nodes that are no super users, are in `links.rs`. The authority of a key server in the JAAS
//! text is in `crates/node`.

use std::process::Command;

use klamm_client::ClientSecurity;
use klamm_protocol::messages::{CreateAclsRequest, InitProducerIdRequest};
use klamm_tests::node_process::binary;

use crate::security::node::{Node, PASSWORD, login};
use crate::security::pki::{Pki, STORE_PASSWORD};

type Variables<'a> = &'a [(&'a str, &'a str)];

/// Checks the variables of a node whose listener `X` has this protocol. Returns the exit code and the errors.
fn check(pki: &Pki, protocol: &str, variables: Variables<'_>) -> (Option<i32>, String) {
    let mut command = Command::new(binary().unwrap());
    command.args(["server", "--check"]).env_clear().current_dir(pki.path(""));
    command.envs([
        ("KAFKA_NODE_ID", "1"),
        ("KAFKA_PROCESS_ROLES", "broker,controller"),
        ("KAFKA_LISTENERS", "X://127.0.0.1:1,CONTROLLER://127.0.0.1:2"),
        ("KAFKA_CONTROLLER_LISTENER_NAMES", "CONTROLLER"),
        ("KAFKA_CONTROLLER_QUORUM_VOTERS", "1@127.0.0.1:2"),
        ("KAFKA_LISTENER_SECURITY_PROTOCOL_MAP", &format!("X:{protocol},CONTROLLER:PLAINTEXT")),
        ("KAFKA_LOG_DIRS", &pki.path("data")),
    ]);
    let output = command.envs(variables.iter().copied()).output().unwrap();
    (output.status.code(), String::from_utf8(output.stderr).unwrap())
}

const PLAIN: (&str, &str) = ("KAFKA_SASL_ENABLED_MECHANISMS", "PLAIN");
const OPEN: (&str, &str) = ("KAFKA_LISTENERS", "X://:1,CONTROLLER://127.0.0.1:2");
const STORE: &str = "KAFKA_SSL_KEYSTORE_LOCATION";
const JAAS: &str = "KAFKA_LISTENER_NAME_X_PLAIN_SASL_JAAS_CONFIG";

#[test]
fn settings_that_cannot_work_stop_the_start() {
    let pki = Pki::new();
    let encrypt =
        "openssl pkcs8 -topk8 -in node -passout pass:key > encrypted; openssl x509 -in node >> encrypted";
    assert!(pki.shell(encrypt).status.success());
    let cases: [(&str, Variables<'_>, &str); 9] = [
        ("SASL_PLAINTEXT", &[PLAIN], "listener X needs listener.name.x.plain.sasl.jaas.config"),
        (
            "SASL_PLAINTEXT",
            &[("KAFKA_SASL_ENABLED_MECHANISM", "PLAIN")],
            "did you mean sasl.enabled.mechanisms?",
        ),
        (
            "SASL_PLAINTEXT",
            &[("KAFKA_SASL_MECHANISMS_INTER_BROKER_PROTOCOL", "PLAIN")],
            "did you mean sasl.mechanism.inter.broker.protocol?",
        ),
        ("SASL_PLAINTEXT", &[], "Kerberos (GSSAPI) is not served: set sasl.enabled.mechanisms"),
        (
            "SASL_SSL",
            &[("KAFKA_LISTENER_NAME_SASL_SSL_SCRAM_SHA_256_SASL_JAAS_CONFIG", "x")],
            "KAFKA_LISTENER_NAME_SASL__SSL_SCRAM___SHA___256_SASL_JAAS_CONFIG",
        ),
        ("SSL", &[(STORE, "encrypted")], "ssl.key.password is missing or wrong"),
        ("SASL_PLAINTEXT", &[PLAIN, (JAAS, "com.example.OwnModule required;")], "the login module OwnModule"),
        ("PLAINTEXT", &[OPEN], "or set klamm.open.listeners=allow"),
        (
            "SASL_PLAINTEXT",
            &[OPEN, PLAIN, (JAAS, "PlainLoginModule required;")],
            "PLAIN passwords without TLS",
        ),
    ];
    for (protocol, variables, message) in cases {
        let (code, errors) = check(&pki, protocol, variables);
        assert!(code == Some(2) && errors.contains(message), "{variables:?}: {code:?} {errors}");
    }
}

#[test]
fn settings_that_work_elsewhere_are_accepted() {
    let pki = Pki::new();
    pki.make_java_stores();
    assert!(
        pki.shell("openssl rsa -traditional -in old-node.key | cat - old-node.pem > pkcs1").status.success()
    );
    pki.write(
        "jaas",
        "KafkaServer { org.apache.kafka.common.security.plain.PlainLoginModule required user_a=b; };",
    );
    let pkcs12 = [
        (STORE, "node.jks"),
        ("KAFKA_SSL_KEYSTORE_TYPE", "JKS"),
        ("KAFKA_SSL_KEYSTORE_PASSWORD", STORE_PASSWORD),
    ];
    let cases: [(&str, Variables<'_>); 6] = [
        ("SSL", &[(STORE, "pkcs1")]),
        ("SSL", &pkcs12),
        ("SSL", &[(STORE, "node"), ("KAFKA_SSL_ENABLED_PROTOCOLS", "TLSv1.2,TLSv1.1,TLSv1")]),
        ("SASL_PLAINTEXT", &[PLAIN, ("KAFKA_OPTS", "-Djava.security.auth.login.config=jaas")]),
        ("PLAINTEXT", &[OPEN, ("KAFKA_KLAMM_OPEN_LISTENERS", "allow")]),
        ("PLAINTEXT", &[OPEN, ("KLAMM_OPEN_LISTENERS", "allow")]),
    ];
    for (protocol, variables) in cases {
        let (code, errors) = check(&pki, protocol, variables);
        assert_eq!(code, Some(0), "{variables:?}: {errors}");
    }
}

#[test]
fn a_directory_of_the_first_release_opens_no_listener() {
    let pki = Pki::new();
    std::fs::create_dir(pki.path("data")).unwrap();
    let older = "version=1\ncluster.id=c\nnode.id=1\ndirectory.id=AAAAAAAAAAAAAAAAAAAAZA\n";
    pki.write("data/meta.properties", older);
    assert_eq!(check(&pki, "PLAINTEXT", &[OPEN]).0, Some(2));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_running_node_logs_what_is_wrong() {
    let pki = Pki::new();
    pki.issue_node("elsewhere", &["broker.example"]);
    let elsewhere = pki.path("elsewhere");
    let more = [
        (
            "listener.name.sasl_ssl.plain.sasl.jaas.config",
            "PlainLoginModule required username=dev01 user_admin=x;",
        ),
        ("listener.name.SASL_SSL.ssl.keystore.location", &elsewhere),
        ("ssl.key.password", "unused"),
        ("authorizer.class.name", "kafka.security.authorizer.AclAuthorizer"),
    ];
    let node = Node::start(pki, &more).await;
    node.wait_for_line(&["this user cannot log in: add user_dev01="]).await;
    node.wait_for_line(&["there is no SCRAM user yet; set klamm.bootstrap.scram"]).await;
    node.wait_for_line(&["lacks the advertised host", "SASL_SSL", "127.0.0.1", "broker.example"]).await;
    node.wait_for_line(&["the private key is not encrypted"]).await;
    node.wait_for_line(&["read ssl.principal.mapping.rules", r"RULE:^CN=(\w+)$/$1/"]).await;
    let meta = std::fs::read_to_string(node.cluster.home(1).join("data/meta.properties")).unwrap();
    assert!(meta.contains("closed.by.default=true"), "{meta}");

    let node = node.with_alice().await;
    for (listener, client, message) in [
        ("PLAINTEXT", node.tls(None), "the client uses TLS, and the listener does not"),
        ("SSL", ClientSecurity::default(), "plain request on a listener with TLS"),
        ("PLAINTEXT", login("PLAIN", "alice", PASSWORD), "the listener has no SASL"),
    ] {
        assert!(node.connect(listener, client).await.is_err());
        node.wait_for_line(&[message, listener]).await;
    }

    let alice = node.connect("SSL", node.tls(Some("alice"))).await.unwrap();
    let idempotent = InitProducerIdRequest { transactional_id: None, ..InitProducerIdRequest::default() };
    assert_eq!(alice.call(&idempotent).await.unwrap().error_code, 0, "she may write one topic");
    alice.call(&CreateAclsRequest { creations: vec![Default::default()] }).await.unwrap();
    node.wait_for_line(&["access denied", "User:alice"]).await;

    node.pki.issue_node("node", &["broker.example"]);
    node.wait_for_line(&["cannot reload TLS certificates", "ssl.allow.san.changes"]).await;
    assert_eq!(node.topics("SSL", node.tls(Some("alice"))).await.unwrap(), ["own"]);
}
