//! A quota that `klamm quota` sets slows down its client, and no other.

use klamm_client::{ClientOptions, Connection};
use klamm_protocol::messages::ProduceRequest;
use klamm_protocol::messages::produce_request::TopicProduceData;
use klamm_tests::cluster::Cluster;
use klamm_tests::node_process::binary;
use tokio::process::Command;
use tokio::time::Instant;

use crate::cluster::SECOND;

/// Sends a request of a little over 11,000 bytes. Returns its throttle time.
async fn produce(connection: &Connection) -> i32 {
    let topic_data = vec![TopicProduceData { name: "t".repeat(11_000), ..Default::default() }];
    let request = ProduceRequest { acks: 1, topic_data, ..Default::default() };
    connection.start(&request, 9, 120 * SECOND).await.unwrap().wait().await.unwrap().throttle_time_ms
}

pub(super) async fn a_client_over_its_quota_is_not_read_for_the_throttle_time(cluster: &Cluster) {
    let quota = async |arguments: &str| {
        let mut command = Command::new(binary().unwrap());
        command
            .arg("quota")
            .args(arguments.split(' '))
            .arg("--bootstrap-server")
            .arg(cluster.endpoint(1).to_string());
        let output = command.output().await.unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    let connect = async |client_id: &str| {
        let options = ClientOptions {
            client_id: client_id.to_owned(),
            connect_timeout: 60 * SECOND,
            ..Default::default()
        };
        Connection::open(cluster.endpoint(1), &options).await.unwrap()
    };
    quota("set producer_byte_rate=1000 --user * --client greedy").await;
    let listed =
        r#"{"entity":{"client-id":"greedy","user":null},"quota":"producer_byte_rate","value":1000.0}"#;
    assert_eq!(quota("list --json").await.trim(), listed);

    let (greedy, started) = (connect("greedy").await, Instant::now());
    let throttle_time_ms = produce(&greedy).await;
    assert!((1_000..1_100).contains(&throttle_time_ms), "{throttle_time_ms}");
    assert_eq!(produce(&connect("neighbour").await).await, 0);
    quota("unset producer_byte_rate --user * --client greedy").await;
    assert_eq!(produce(&greedy).await, 0);
    assert!(started.elapsed() >= SECOND);

    quota("set producer_byte_rate=1000 --user User:ANONYMOUS --client spelt").await;
    assert!(produce(&connect("spelt").await).await >= 1_000);
    quota("unset producer_byte_rate --user User:ANONYMOUS --client spelt").await;
}
