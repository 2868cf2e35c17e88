//! ACLs for networks, for names and for other principals than users.

use klamm_tests::cluster::{Cluster, ClusterSpec, wait_for};
use klamm_tests::node_process::binary;
use tokio::process::Command;

use crate::security::{PATIENCE, create_topic};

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

#[tokio::test]
#[ignore = "needs a released build in KLAMM_OLD_BIN"]
#[expect(clippy::disallowed_methods, reason = "a long run that is started by hand has parameters")]
async fn networks_wait_for_the_end_of_a_rolling_upgrade() {
    let old = std::env::var("KLAMM_OLD_BIN").expect("KLAMM_OLD_BIN names the program to upgrade from");
    let mut cluster = Cluster::start_program(&spec(3), old.into()).await.unwrap();
    create_topic(&cluster.client(), "orders", 3).await;
    klamm(&cluster, 1, "acl allow * all --on topic/orders").await.unwrap();
    let denial = "acl deny * all --on topic/orders --host 127.0.0.0/8";
    for id in [1, 2, 3] {
        cluster.node(id).terminate(PATIENCE).await.unwrap();
        cluster.node(id).set_program(binary().unwrap());
        cluster.node(id).restart().unwrap();
        cluster.wait_ready().await.unwrap();
        if id < 3 {
            assert!(klamm(&cluster, id, "cluster upgrade klamm.acl.version=1 --yes").await.is_err());
        }
        // The command may ask any broker, and an old one refuses a network as no IP address.
        let error = klamm(&cluster, id, denial).await.unwrap_err();
        assert!(error.contains("klamm.acl.version") || (id < 3 && error.contains("IP address")), "{error}");
    }
    klamm(&cluster, 1, "cluster upgrade --yes").await.unwrap();
    wait_for("the denial is accepted", PATIENCE, async || klamm(&cluster, 1, denial).await).await.unwrap();
    for id in [1, 2, 3] {
        let hidden = wait_for("the denial has its effect", PATIENCE, async || {
            if sees_orders(&cluster, id).await { Err("the topic is listed".to_owned()) } else { Ok(()) }
        });
        hidden.await.unwrap();
    }
}
