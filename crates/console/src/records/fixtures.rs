//! Records for the tests of this folder.

use bytes::Bytes;
use klamm_client::ConsumedRecord;
use klamm_record::TimestampType;
use klamm_schema::SchemaId;
use klamm_types::{LeaderEpoch, Offset, ProducerId, Timestamp, TopicPartition};

use crate::schemas::Decoding;

/// The record `orders-0:7`, from noon of 2 January 1970.
pub(crate) fn record(key: Option<&[u8]>, value: Option<&[u8]>, headers: &[(&str, &[u8])]) -> ConsumedRecord {
    let header = |(name, value): &(&str, &[u8])| {
        (Bytes::from((*name).to_owned()), Some(Bytes::copy_from_slice(value)))
    };
    ConsumedRecord {
        partition: TopicPartition::parse_dir_name("orders-0").unwrap(),
        offset: Offset(7),
        leader_epoch: LeaderEpoch(0),
        timestamp: Timestamp(129_600_000),
        producer_id: ProducerId(-1),
        timestamp_type: TimestampType::CreateTime,
        key: key.map(Bytes::copy_from_slice),
        value: value.map(Bytes::copy_from_slice),
        headers: headers.iter().map(header).collect(),
    }
}

pub(crate) fn avro(json: &str) -> Option<Decoding> {
    Some(Decoding {
        schema: SchemaId::Number(7),
        guid: Some("f7".into()),
        format: "avro",
        json: Ok(json.to_owned()),
        warning: None,
    })
}
