//! What the registry's own user may reserve, and where the commands send a user's password.

use std::fs;
use std::process::Command;

use klamm_client::NodeAddress;
use klamm_tests::node_process::binary;
use klamm_tests::ports;
use klamm_tests::single_node::SingleNode;
use tempfile::TempDir;

use crate::registry::harness::{Api, Standalone, numbered_schema};
use crate::registry::terminal::Terminal;

/// This is 127.0.0.1 for the system, but the commands take it for the name of another machine.
const ELSEWHERE: &str = "127.1";

fn scram_login(user: &str) -> String {
    format!(
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-256\nsasl.jaas.config=\
         org.apache.kafka.common.security.scram.ScramLoginModule required username=\"{user}\" password=\"secret\";\n"
    )
}

#[tokio::test]
async fn a_scram_password_stays_off_plain_http_and_a_writer_cannot_mark_its_topic() {
    let [broker, controller, registry] = ports::free_array().unwrap();
    let home = TempDir::new().unwrap();
    let file = |name: &str| home.path().join(name).display().to_string();
    for user in ["admin", "writer"] {
        fs::write(file(user), scram_login(user)).unwrap();
    }
    let settings = [
        ("listeners", &*format!("PLAINTEXT://127.0.0.1:{broker},CONTROLLER://127.0.0.1:{controller}")),
        ("advertised.listeners", &format!("PLAINTEXT://{ELSEWHERE}:{broker}")),
        ("controller.quorum.voters", &format!("1@127.0.0.1:{controller}")),
        ("listener.security.protocol.map", "PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT"),
        ("sasl.enabled.mechanisms", "SCRAM-SHA-256"),
        ("klamm.bootstrap.scram", "SCRAM-SHA-256=[name=admin,password=secret]"),
        ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
        ("super.users", "User:admin"),
        ("klamm.open.listeners", "allow"),
        ("klamm.registry.listener", &format!("{ELSEWHERE}:{registry}")),
        ("klamm.registry.client.config", &file("writer")),
        ("klamm.registry.topic", "meanings"),
    ];
    let _node =
        SingleNode::start(Command::new(binary().unwrap()), &home.path().join("data"), &settings).unwrap();
    let address = NodeAddress::new("127.0.0.1", broker);
    let terminal = Terminal::new(&address);
    let admin = async |arguments: &str| {
        terminal.klamm_with(&format!("{arguments} --command-config {}", file("admin")), "secret").await
    };
    admin("user set writer").await.text();
    for topic in ["meanings", "own"] {
        admin(&format!("acl allow writer read write create describe-configs --on topic/{topic}"))
            .await
            .text();
    }
    let api = Api::at(NodeAddress::new("127.0.0.1", registry)).with_login("admin", "secret");
    api.wait_ready().await;
    api.register("a", &numbered_schema(1)).await.ok();

    // The registry accepts this password, so a command that had sent it would have succeeded.
    admin("schema list").await.assert(1, &["not sent", "https://"]);
    admin(&format!("schema list --schema-registry http://{ELSEWHERE}:{registry}"))
        .await
        .assert(1, &["not sent"]);

    let own = Standalone::start(&[address], &["--topic", "own", "--command-config", &file("writer")]);
    own.api.wait_ready().await;
    assert_eq!(own.api.register("a", &numbered_schema(1)).await.ok()["id"], 2);
    admin("topic delete meanings --yes").await.text();
    let rows = admin("topic list --json").await.rows();
    assert!(rows.len() == 1 && rows[0]["topic"] == "own" && rows[0]["internal"] == false, "{rows:?}");
    let again = Standalone::start(
        &[NodeAddress::new("127.0.0.1", broker)],
        &["--topic", "meanings", "--command-config", &file("writer")],
    );
    again.api.wait_ready().await;
    assert_eq!(again.api.register("a", &numbered_schema(2)).await.ok()["id"], 2);
}
