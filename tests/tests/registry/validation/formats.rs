//! The three formats, with each strategy and each place of the id. The codecs take turns.

use klamm_protocol::ErrorCode;
use klamm_record::Codec;
use klamm_schema::SchemaId;
use klamm_tests::cluster::Cluster;
use serde_json::{Value, json};

use super::sender::{Record, Sender, code};
use super::{DECODING, STRATEGIES, VALUE_STRATEGY, VALUES, refusals, strategy_class};
use crate::registry::harness::Api;

/// A schema, and values for it.
struct Format {
    kind: &'static str,
    schema: &'static str,
    type_name: &'static str,
    indexes: &'static [u8],
    fitting: &'static [u8],
    unfitting: &'static [u8],
}

const AVRO: Format = Format {
    kind: "AVRO",
    schema: r#"{"type":"record","name":"A","namespace":"shop","fields":[{"name":"item","type":"string"}]}"#,
    type_name: "shop.A",
    indexes: &[],
    fitting: b"\x06tea",
    unfitting: b"\x08tea",
};
const PROTOBUF: Format = Format {
    kind: "PROTOBUF",
    schema: r#"syntax = "proto3"; package shop; message First {}
        message Outer { map<string, string> tags = 1; message Inner { string item = 1; } }"#,
    type_name: "shop.Outer.Inner",
    indexes: &[4, 2, 2],
    fitting: b"\x0a\x03tea",
    unfitting: b"\x0a\x04tea",
};
const JSON: Format = Format {
    kind: "JSON",
    schema: r#"{"title":"J","type":"object","properties":{"item":{"type":"string"}}}"#,
    type_name: "J",
    indexes: &[],
    fitting: br#"{"item":"tea"}"#,
    unfitting: br#"{"item":7}"#,
};

/// Both ids of a registered schema.
#[derive(Clone, Copy)]
struct Ids {
    number: u32,
    guid: SchemaId,
}

impl Format {
    async fn register(&self, cluster: &Cluster, subject: &str) -> Ids {
        let body = json!({"schemaType": self.kind, "schema": self.schema});
        let reply: Value = Api::of(cluster, 2).register(subject, &body).await.ok();
        let guid = u128::from_str_radix(&reply["guid"].as_str().unwrap().replace('-', ""), 16).unwrap();
        Ids {
            number: reply["id"].as_u64().unwrap().try_into().unwrap(),
            guid: SchemaId::Guid(guid.to_be_bytes()),
        }
    }

    /// A record with the id in front of `data`, and one with the id in a header.
    fn records(&self, ids: Ids, data: &[u8]) -> [Record; 2] {
        let headers = vec![("__value_schema_id", [&ids.guid.prefix()[..], self.indexes].concat())];
        [
            Record::from_id(ids.number, &[self.indexes, data].concat()),
            Record { headers, ..Record::from_value(data) },
        ]
    }
}

pub(super) async fn each_format_is_checked_with_each_strategy(cluster: &Cluster) {
    let stranger = Format { schema: r#"{"title":"Stranger"}"#, ..JSON };
    let strangers = stranger.records(stranger.register(cluster, "strangers").await, JSON.fitting);
    let mut codecs = Codec::ALL.into_iter().cycle();
    for format in [AVRO, PROTOBUF, JSON] {
        for strategy in STRATEGIES {
            let topic = format!("{}-{strategy}", format.kind);
            let subject = match strategy {
                "TopicName" => format!("{topic}-value"),
                "RecordName" => format.type_name.to_owned(),
                _ => format!("{topic}-{}", format.type_name),
            };
            let ids = format.register(cluster, &subject).await;
            let sender =
                Sender::create(cluster, &topic, &[DECODING, (VALUE_STRATEGY, &strategy_class(strategy))])
                    .await;
            let good = format.records(ids, format.fitting);
            let unfitting = format.records(ids, format.unfitting);
            let mixed = [&good[..], &unfitting, &[Record::from_value("plain")], &strangers, &good].concat();
            let codec = codecs.next().unwrap();
            let response = sender.send_with(codec, &good).await;
            assert_eq!(response.error_code, 0, "{topic} {codec}: {response:?}");
            let response = sender.send_with(codec, &mixed).await;
            let named: Vec<_> = response.record_errors.iter().map(|error| error.batch_index).collect();
            assert_eq!(
                (code(&response), named),
                (ErrorCode::InvalidRecord, vec![2, 3, 4, 5, 6]),
                "{topic} {codec}"
            );
            assert_eq!(sender.values(cluster).await.len(), good.len(), "{topic}");
        }
    }
    assert_eq!(refusals(cluster, "JSON-RecordName", "undecodable").await, 1);
}

pub(super) async fn the_indexes_of_protobuf_choose_the_subject(cluster: &Cluster) {
    let strategy = strategy_class("TopicRecordName");
    let sender = Sender::create(cluster, "nested", &[VALUES, (VALUE_STRATEGY, &strategy)]).await;
    let id = PROTOBUF.register(cluster, "nested-shop.Outer.Inner").await.number;
    // Python counts the entry type of the map among the nested messages, and JavaScript does not.
    let inner = [Record::from_id(id, &[4, 2, 2]), Record::from_id(id, &[4, 2, 0])];
    let response = sender.send(&[&inner[..], &[Record::from_id(id, &[0])]].concat()).await;
    let message = "record 2 of the batch: the value has schema id ID, which is not registered under the subject \
                   nested-shop.First";
    assert_eq!(response.error_message, Some(message.replace("ID", &id.to_string())));
    assert_eq!(sender.send(&inner).await.error_code, 0);
    sender.assert_refuses(Record::from_id(id, &[2, 18]), "has no named type").await;
}
