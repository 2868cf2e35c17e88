//! A measurement: expressions on which an engine that backtracks would not finish. Times are printed, not asserted.

use klamm_client::ClientSecurity;
use klamm_protocol::messages::{ConsumerGroupHeartbeatRequest, FindCoordinatorRequest};
use klamm_tests::cluster::wait_for;

use crate::security::node::Node;
use crate::security::pki::Pki;
use crate::security::{PATIENCE, counter, create_topic};

const CATASTROPHIC: &str = "(a+)+(a*)*b";
const ROUNDS: u32 = 200;

async fn print_cost(node: &Node, what: &str, mut round: impl AsyncFnMut(u32)) {
    let cpu_seconds = async || counter(&node.cluster, 1, "process_cpu_seconds").await.unwrap();
    let before = cpu_seconds().await;
    for number in 0..ROUNDS {
        round(number).await;
    }
    let millis = (cpu_seconds().await - before) * 1e3 / f64::from(ROUNDS);
    println!("{what}: {millis:.2} ms of the node's processor time");
}

#[ignore = "a measurement"]
#[tokio::test]
async fn catastrophic_expressions_cost_little() {
    let pki = Pki::new();
    // A certificate must fit into a handshake message of 64 KiB.
    pki.issue_client("long", &"a".repeat(60_000));
    let rules = format!("RULE:^CN={CATASTROPHIC}$/$1/,RULE:^CN=a.*$/ANONYMOUS/");
    let node = Node::start(pki, &[("ssl.principal.mapping.rules", &rules)]).await;
    let topic = "a".repeat(249);
    create_topic(node.admin().cluster(), &topic, 1).await;
    for certificate in ["alice", "long"] {
        // Only the second rule names a super user. A new configuration each time, so that no session is resumed.
        let log_in =
            async |_| assert_eq!(node.topics("SSL", node.tls(Some(certificate))).await.unwrap(), [&*topic]);
        print_cost(&node, &format!("a connection with the certificate `{certificate}`"), log_in).await;
    }

    let client = node.connect("PLAINTEXT", ClientSecurity::default()).await.unwrap();
    let join = async |group_id: String, expression: &str| {
        let find = FindCoordinatorRequest { coordinator_keys: vec![group_id.clone()], ..Default::default() };
        let request = ConsumerGroupHeartbeatRequest {
            group_id,
            member_id: "member".to_owned(),
            rebalance_timeout_ms: 60_000,
            subscribed_topic_regex: Some(format!("{expression}|a+")),
            topic_partitions: Some(Vec::new()),
            ..Default::default()
        };
        let assigned = wait_for("an assignment", PATIENCE, async || {
            client.call(&find).await.unwrap();
            let response = client.call(&request).await.unwrap();
            let is_assigned = response.assignment.iter().any(|found| !found.topic_partitions.is_empty());
            if is_assigned { Ok(()) } else { Err(format!("{response:?}")) }
        });
        assigned.await.unwrap();
    };
    join("first".to_owned(), "b").await;
    for expression in ["b", CATASTROPHIC] {
        let round = async |number| join(format!("{expression}-{number}"), expression).await;
        print_cost(&node, &format!("a new group with the expression `{expression}|a+`"), round).await;
    }
}
