//! One topic's records do not hold up another's, with the default limits of memory.

use std::time::Duration;

use klamm_record::{BatchBuilder, Compression};
use klamm_tests::cluster::ClusterSpec;
use serde_json::json;
use tokio::time::timeout;

use super::sender::{Record, Sender, batch};
use super::{DECODING, VALUES, register};
use crate::registry::harness::{Api, PATIENCE, start};

/// These requests of 1 MB take more than the memory for decoding requests.
const REQUESTS: usize = 75;

#[tokio::test(flavor = "multi_thread")]
async fn costly_records_hold_up_no_other_topic() {
    let cluster = start(ClusterSpec { nodes: 1, ..ClusterSpec::default() }).await;
    let api = Api::of(&cluster, 1);
    let costly = Sender::create(&cluster, "costly", &[VALUES, DECODING]).await;
    let quiet = Sender::create(&cluster, "quiet", &[VALUES, DECODING]).await;
    let quiet_id = register(&api, "quiet-value", 1).await;
    let fields =
        json!([{"name": "a", "type": "bytes"}, {"name": "b", "type": {"type": "array", "items": "null"}}]);
    let schema = json!({"type": "record", "name": "R", "fields": fields}).to_string();
    let id = api.register("costly-value", &json!({"schema": schema})).await.ok()["id"].as_u64().unwrap();

    // The value has a million bytes, and then an array of 2^29 nulls.
    let value = [&b"\x80\x89\x7a"[..], &vec![0; 1_000_000], b"\x80\x80\x80\x80\x04\0"].concat();
    let record = Record::from_id(u32::try_from(id).unwrap(), &value);
    let request = costly.request(batch(BatchBuilder::new(Compression::NONE), &[record]));
    let mut waiting = Vec::new();
    for _ in 0..REQUESTS {
        let connection = cluster.client().apart().leader(&costly.at).await.unwrap().connection;
        waiting.push((connection.start(&request, 12, PATIENCE).await.unwrap(), connection));
    }

    let large = Record { key: Some(vec![0; 500_000]), ..Record::from_id(quiet_id, b"") };
    assert_eq!(quiet.send(&[large]).await.error_code, 0);
    let mut answered = 0;
    for (pending, _connection) in waiting {
        answered += usize::from(timeout(Duration::ZERO, pending.wait()).await.is_ok());
    }
    // An optimised node may have checked a few. Had the quiet topic waited for their memory, it would be a dozen.
    assert!(answered < 10, "{answered}");
}
