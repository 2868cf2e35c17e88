//! References to secrets work in the settings with which a node starts, and nowhere else.

use std::fs;

use klamm_client::{ConfigOperation, ConfigResource};
use klamm_types::BrokerId;

use crate::security::create_topic;
use crate::security::node::{Node, login};
use crate::security::pki::Pki;

const PASSWORD: &str = "password-from-a-file";
const RETENTION: &str = "987654321987";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn references_are_resolved_at_the_start_only_and_never_shown() {
    let pki = Pki::new();
    let file = pki.write("secrets", format!("password={PASSWORD}\nretention={RETENTION}\n"));
    let (password, retention) = (format!("${{file:{file}:password}}"), format!("${{file:{file}:retention}}"));
    let first_user = format!("SCRAM-SHA-256=[name=admin,password={password}]");
    let settings = [
        ("config.providers", "file"),
        ("config.providers.file.class", "org.apache.kafka.common.config.provider.FileConfigProvider"),
        ("klamm.bootstrap.scram", first_user.as_str()),
        ("log.retention.ms", retention.as_str()),
        ("klamm.log.level", "info,klamm_node=trace,klamm_kafka_api=trace,klamm_broker=debug,klamm_log=debug"),
    ];
    let node = Node::start(pki, &settings).await;
    node.connect("SASL_PLAINTEXT", login("SCRAM-SHA-256", "admin", PASSWORD)).await.unwrap();

    let admin = node.admin();
    create_topic(admin.cluster(), "orders", 1).await;
    let (broker, topic) = (ConfigResource::Broker(BrokerId(1)), ConfigResource::Topic("orders".to_owned()));
    let mut shown = String::new();
    for (resource, name, value, problem) in [
        (&topic, "retention.ms", retention.as_str(), "cannot be \"${file:"),
        (&broker, "log.retention.ms", &retention, "cannot be \"${file:"),
        (&topic, "cleanup.policy", &password, "cannot be \"${file:"),
        (&broker, "config.providers", "env", "config.providers"),
        (&broker, "config.providers.file.param.allowed.paths", "/", "config.providers"),
    ] {
        let change = [(name.to_owned(), ConfigOperation::Set(value.to_owned()))];
        let error = admin.alter_configs(resource, &change).await.unwrap_err().to_string();
        assert!(error.contains(problem), "{error}");
        shown += &error;
    }
    for (resource, name) in [(&broker, "log.retention.ms"), (&topic, "retention.ms")] {
        let entries = admin.describe_configs(resource).await.unwrap();
        let entry = entries.iter().find(|entry| entry.name == name).unwrap();
        assert!(entry.is_sensitive && entry.value.is_none(), "{entry:?}");
        shown = format!("{shown}{entries:?}");
    }
    for text in [shown, node.log(), fs::read_to_string(node.pki.path("audit")).unwrap()] {
        assert_eq!(text.lines().find(|line| line.contains(PASSWORD) || line.contains(RETENTION)), None);
    }
}
