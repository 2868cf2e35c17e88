//! Apache's `kafka-acls.sh` and `kafka-configs.sh` manage ACLs, users and quotas, and no password is kept in plain text.

use std::process::Stdio;

use klamm_client::SecurityAdmin;
use klamm_tests::node_process::binary;
use klamm_tests::skip;
use klamm_tests::tools::Jars;
use tokio::process::Command;
use tokio::task::spawn_blocking;

use crate::security::node::{Node, PASSWORD, login};
use crate::security::pki::Pki;
use crate::security::{PATIENCE, jars};

const ADMIN_PASSWORD: &str = "first-admin-password";
const BOB_PASSWORD: &str = "password-of-bob";
const TOKEN_KEY: &str = "key-of-all-tokens";

/// Runs one of Apache's tools as the first user.
async fn run(jars: &Jars, node: &Node, line: &str) -> String {
    let (tool, arguments) = line.split_once(' ').unwrap();
    let java = jars.command_with(
        &["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"],
        &format!("org.apache.kafka.tools.{tool}"),
    );
    let mut command = Command::from(java);
    command
        .args(arguments.split(' '))
        .args(["--bootstrap-server", &node.endpoint("SASL_PLAINTEXT").to_string()]);
    let output = command
        .args(["--command-config", &node.pki.path("admin")])
        .stdin(Stdio::null())
        .output()
        .await
        .unwrap();
    assert!(output.status.success(), "{line}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn apaches_tools_manage_acls_and_users() {
    let Some(jars) = skip::unless("apaches_tools_manage_acls_and_users", spawn_blocking(jars).await.unwrap())
    else {
        return;
    };
    let first = format!("SCRAM-SHA-256=[name=admin,password={ADMIN_PASSWORD}]");
    let more = [
        ("klamm.bootstrap.scram", first.as_str()),
        ("super.users", "User:ANONYMOUS;User:admin"),
        ("delegation.token.secret.key", TOKEN_KEY),
        (
            "klamm.log.level",
            "info,klamm_kafka_api=trace,klamm_node=trace,klamm_security=trace,klamm_controller=debug",
        ),
    ];
    let mut node = Node::start(Pki::new(), &more).await;
    let module = "org.apache.kafka.common.security.scram.ScramLoginModule";
    let admin = format!("sasl.jaas.config={module} required username=admin password=\"{ADMIN_PASSWORD}\";");
    node.pki
        .write("admin", format!("security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-256\n{admin}\n"));
    let bob = "ConfigCommand --entity-type users --entity-name bob";
    let acl = "--allow-principal User:bob --producer --topic t- --resource-pattern-type prefixed";

    run(
        &jars,
        &node,
        &format!("{bob} --alter --add-config SCRAM-SHA-512=[iterations=5000,password={BOB_PASSWORD}]"),
    )
    .await;
    run(&jars, &node, &format!("{bob} --alter --add-config producer_byte_rate=1024")).await;
    run(&jars, &node, &format!("AclCommand --add {acl}")).await;
    node.cluster.node(1).terminate(PATIENCE).await.unwrap();
    node.cluster.node(1).restart().unwrap();
    node.cluster.wait_ready().await.unwrap();
    node.connect("SASL_PLAINTEXT", login("SCRAM-SHA-512", "bob", BOB_PASSWORD)).await.unwrap();
    let described = run(&jars, &node, &format!("{bob} --describe")).await;
    assert!(
        described.contains("SCRAM-SHA-512=iterations=5000") && described.contains("producer_byte_rate=1024"),
        "{described}"
    );
    let listed = run(&jars, &node, "AclCommand --list --topic t-1 --resource-pattern-type match").await;
    assert_eq!(listed.matches("principal=User:bob").count(), 3, "{listed}");

    run(&jars, &node, &format!("AclCommand --remove --force {acl}")).await;
    run(&jars, &node, &format!("{bob} --alter --delete-config SCRAM-SHA-512")).await;
    assert_eq!(SecurityAdmin::new(&node.admin()).list_acls().await.unwrap(), []);
    assert!(node.connect("SASL_PLAINTEXT", login("SCRAM-SHA-512", "bob", BOB_PASSWORD)).await.is_err());
    node.connect("SASL_PLAINTEXT", login("PLAIN", "alice", PASSWORD)).await.unwrap();
    assert_no_secret_is_shown(&node).await;
}

/// Searches the log, the audit log, the metadata on disk, and the description of the broker's settings.
async fn assert_no_secret_is_shown(node: &Node) {
    let mut describe = Command::new(binary().unwrap());
    describe.args([
        "config",
        "get",
        "broker/1",
        "--all",
        "--bootstrap-server",
        &node.endpoint("PLAINTEXT").to_string(),
    ]);
    let described = String::from_utf8(describe.output().await.unwrap().stdout).unwrap();
    assert!(described.contains("delegation.token.secret.key"), "{described}");
    let mut grep = Command::new("grep");
    grep.args(["-rlF", "-e", PASSWORD, "-e", ADMIN_PASSWORD, "-e", BOB_PASSWORD, "-e", TOKEN_KEY]);
    grep.args([node.pki.write("described", described), node.pki.path("audit")]);
    let found = grep.args(["log", "data"]).current_dir(node.cluster.home(1)).output().await.unwrap();
    assert_eq!(found.status.code(), Some(1), "{found:?}");
}
