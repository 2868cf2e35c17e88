//! ACLs for networks, for names and for other principals than users.

use klamm_tests::cluster::{Cluster, ClusterSpec};
use klamm_tests::node_process::binary;
use tokio::process::Command;

use crate::security::create_topic;

/// All clients are `User:ANONYMOUS`, and may use what has no ACL.
fn spec(nodes: u16) -> ClusterSpec {
    ClusterSpec { nodes, ..ClusterSpec::default() }
        .with("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
        .with("allow.everyone.if.no.acl.found", "true")
}

/// All that the command prints, as an error if it fails.
async fn klamm(cluster: &Cluster, node: u16, line: &str) -> Result<String, String> {
    let mut command = Command::new(binary().unwrap());
    command.args(line.split(' ')).args(["--bootstrap-server", &cluster.endpoint(node).to_string()]);
    let output = command.output().await.unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    if output.status.success() { Ok(text) } else { Err(text) }
}

async fn sees_orders(cluster: &Cluster, node: u16) -> bool {
    klamm(cluster, node, "topic list").await.unwrap().contains("orders")
}

#[tokio::test]
async fn networks_are_matched_and_names_and_other_principals_are_only_stored() {
    let cluster = Cluster::start(&spec(1)).await.unwrap();
    create_topic(&cluster.client(), "orders", 1).await;
    let acl = async |line: &str| klamm(&cluster, 1, &format!("acl {line} --on topic/orders")).await;
    acl("allow * all --host 10.0.0.0/8").await.unwrap();
    assert!(!sees_orders(&cluster, 1).await);
    acl("allow * all --host 127.0.0.0/8").await.unwrap();
    for unmatched in ["deny * all --host localhost", "deny ANONYMOUS all --principal-type Group"] {
        assert!(acl(unmatched).await.unwrap().contains("applies to no client"), "{unmatched}");
    }
    assert!(sees_orders(&cluster, 1).await);
    acl("deny * all --host 127.0.0.0/31").await.unwrap();
    assert!(!sees_orders(&cluster, 1).await);
    assert!(acl("deny * all --host 127.0.0.0/33").await.unwrap_err().contains("must be a network"));

    let listed = klamm(&cluster, 1, "acl list").await.unwrap();
    assert!(
        ["127.0.0.0/31", "localhost", "Group:ANONYMOUS"].iter().all(|text| listed.contains(text)),
        "{listed}"
    );
    acl("remove * --host 127.0.0.0/31").await.unwrap();
    assert!(sees_orders(&cluster, 1).await);
    acl("remove ANONYMOUS --principal-type Group").await.unwrap();
    assert!(!klamm(&cluster, 1, "acl list").await.unwrap().contains("Group:"));
}
