//! Encodes and decodes the records of `__transaction_state` in the format generated in
//! `klamm_protocol::records`.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use klamm_protocol::records::transaction_log_value::PartitionsSchema;
use klamm_protocol::records::{TransactionLogKey, TransactionLogValue};
use klamm_protocol::{Budget, DecodeError, EncodeError, Reader, Tags, Uuid, Writer};
use klamm_types::{PartitionId, ProducerId, TopicId, TopicName, TopicPartition};

use super::{
    PostponedMarkers, Producer, ProducerClient, TransactionRecord, TransactionState, TransactionValue,
};
use crate::MalformedRecord;

const KEY_TYPE: i16 = 0;
/// The newest version of the value. Version 0 has no tagged fields.
const VALUE_VERSION: i16 = 1;

/// Klamm's own tag: the epoch before the last bump, if it cannot be derived from the other fields. Kafka
/// skips unknown tags.
const TAG_LAST_EPOCH: u32 = 10_000;
/// Klamm's own tag: the id and the address of the client.
const TAG_CLIENT: u32 = 10_001;
/// Klamm's own tag: the names and ids of the transaction's topics.
const TAG_TOPICS: u32 = 10_002;
/// Klamm's own tag: the postponed markers.
const TAG_POSTPONED: u32 = 10_003;

/// The `ClientTransactionVersion` of clients that get a new epoch for each transaction.
const BUMPS_EPOCH: i16 = 2;

pub(super) fn encode(record: &TransactionRecord) -> (Bytes, Option<Bytes>) {
    let key = bytes_of(|writer| {
        writer.int16(KEY_TYPE);
        TransactionLogKey { transactional_id: record.id.to_string() }.encode(0, writer)
    });
    (key, record.value.as_ref().map(|value| bytes_of(|writer| write_value(writer, value))))
}

fn bytes_of(write: impl FnOnce(&mut Writer) -> Result<(), EncodeError>) -> Bytes {
    let mut writer = Writer::new();
    let written = write(&mut writer).and_then(|()| writer.finish());
    let bytes = written.ok().and_then(|encoded| encoded.into_bytes().ok());
    bytes.expect("ids and names come from requests, whose texts have the same limit")
}

fn write_value(writer: &mut Writer, value: &TransactionValue) -> Result<(), EncodeError> {
    writer.int16(VALUE_VERSION);
    let stored = TransactionLogValue {
        producer_id: value.producer.id.0,
        producer_epoch: value.producer.epoch,
        previous_producer_id: value.previous_producer.0,
        next_producer_id: value.next_producer.0,
        next_producer_epoch: -1,
        transaction_timeout_ms: value.timeout_ms,
        transaction_status: value.state as i8,
        transaction_partitions: (value.state != TransactionState::Empty).then(|| by_topic(&value.partitions)),
        transaction_last_update_timestamp_ms: value.update_time,
        transaction_start_timestamp_ms: value.start_time,
        client_transaction_version: if value.bumps_epoch { BUMPS_EPOCH } else { 0 },
    };
    stored.encode_with_tags(VALUE_VERSION, writer, |writer, tags| write_own_tags(writer, tags, value))
}

fn write_own_tags(writer: &mut Writer, tags: Tags, value: &TransactionValue) -> Result<(), EncodeError> {
    if value.last_epoch != implied_last_epoch(value) {
        writer.tag(tags, TAG_LAST_EPOCH, |writer| {
            writer.int16(value.last_epoch);
            Ok(())
        })?;
    }
    if let Some(client) = &value.client {
        writer.tag(tags, TAG_CLIENT, |writer| {
            writer.string(true, &client.id)?;
            writer.string(true, &client.address)
        })?;
    }
    if !value.topics.is_empty() {
        writer.tag(tags, TAG_TOPICS, |writer| {
            writer.array(true, &Vec::from_iter(&value.topics), |writer, (name, id)| {
                writer.uuid(Uuid(id.0));
                writer.string(true, name.as_str())
            })
        })?;
    }
    if !value.postponed.is_empty() {
        writer.tag(tags, TAG_POSTPONED, |writer| writer.array(true, &value.postponed, write_postponed))?;
    }
    Ok(())
}

fn write_postponed(writer: &mut Writer, markers: &PostponedMarkers) -> Result<(), EncodeError> {
    writer.uuid(Uuid(markers.topic.0));
    writer.int64(markers.producer.id.0);
    writer.int16(markers.producer.epoch);
    writer.int64(markers.started);
    writer.bool(markers.committed);
    writer.bool(markers.bumps_epoch);
    let numbers: Vec<_> = markers.partitions.iter().map(|number| number.0).collect();
    writer.scalars(true, &numbers, Writer::int32)
}

fn read_postponed(reader: &mut Reader<'_>) -> Result<PostponedMarkers, DecodeError> {
    Ok(PostponedMarkers {
        topic: TopicId(reader.uuid()?.0),
        producer: Producer { id: ProducerId(reader.int64()?), epoch: reader.int16()? },
        started: reader.int64()?,
        committed: reader.bool()?,
        bumps_epoch: reader.bool()?,
        partitions: reader.array(true, 4, Reader::int32)?.into_iter().map(PartitionId).collect(),
    })
}

/// The epoch before the last bump, for a record without that tag. Ending a transaction bumps the epoch by
/// one.
fn implied_last_epoch(value: &TransactionValue) -> i16 {
    let is_ended = !matches!(value.state, TransactionState::Empty | TransactionState::Ongoing);
    if value.bumps_epoch && is_ended && value.producer.epoch > 0 { value.producer.epoch - 1 } else { -1 }
}

fn by_topic(partitions: &BTreeSet<TopicPartition>) -> Vec<PartitionsSchema> {
    let mut topics: Vec<PartitionsSchema> = Vec::new();
    for TopicPartition { topic, partition } in partitions {
        match topics.last_mut().filter(|last| last.topic == topic.as_str()) {
            Some(last) => last.partition_ids.push(partition.0),
            None => topics.push(PartitionsSchema {
                topic: topic.as_str().to_owned(),
                partition_ids: vec![partition.0],
            }),
        }
    }
    topics
}

pub(super) fn decode(key: &[u8], value: Option<&[u8]>) -> Result<Option<TransactionRecord>, MalformedRecord> {
    let malformed =
        |key_type| move |error: DecodeError| MalformedRecord { key_type, reason: error.to_string() };
    let mut reader = Reader::new(key, budget(key));
    let key_type = reader.int16().map_err(malformed(-1))?;
    if key_type != KEY_TYPE {
        return Ok(None);
    }
    let id = TransactionLogKey::decode(0, &mut reader).map_err(malformed(key_type))?.transactional_id.into();
    let Some(value) = value else { return Ok(Some(TransactionRecord { id, value: None })) };
    let mut reader = Reader::new(value, budget(value));
    let version = reader.int16().map_err(malformed(key_type))?;
    if !(0..=VALUE_VERSION).contains(&version) {
        return Err(MalformedRecord { key_type, reason: format!("unknown version {version} of the value") });
    }
    let value = read_value(&mut reader, version).map_err(malformed(key_type))?;
    let value = value.ok_or_else(|| MalformedRecord {
        key_type,
        reason: "a state or a topic name that does not exist".to_owned(),
    })?;
    Ok(Some(TransactionRecord { id, value: Some(value) }))
}

fn budget(bytes: &[u8]) -> Budget {
    Budget::for_response(bytes.len())
}

/// Returns `None` for an unknown state or an invalid topic name.
fn read_value(reader: &mut Reader<'_>, version: i16) -> Result<Option<TransactionValue>, DecodeError> {
    let mut last_epoch = None;
    let mut client = None;
    let mut topics = Vec::new();
    let mut postponed = Vec::new();
    let stored = TransactionLogValue::decode_with_tags(version, reader, |tag, reader| {
        match tag {
            TAG_LAST_EPOCH => last_epoch = Some(reader.int16()?),
            TAG_CLIENT => {
                client = Some(ProducerClient { id: reader.string(true)?, address: reader.string(true)? });
            }
            TAG_TOPICS => {
                topics = reader.array(true, 17, |reader| Ok((reader.uuid()?, reader.string(true)?)))?;
            }
            TAG_POSTPONED => postponed = reader.array(true, 37, read_postponed)?,
            _ => return Ok(false),
        }
        Ok(true)
    })?;
    let Some(state) = TransactionState::from_stored(stored.transaction_status) else { return Ok(None) };
    let mut partitions = BTreeSet::new();
    for PartitionsSchema { topic, partition_ids } in stored.transaction_partitions.unwrap_or_default() {
        let Ok(topic) = TopicName::new(&topic) else { return Ok(None) };
        partitions
            .extend(partition_ids.into_iter().map(|id| TopicPartition::new(topic.clone(), PartitionId(id))));
    }
    let topics = topics.iter().map(|(id, name)| Some((TopicName::new(name).ok()?, TopicId(id.0))));
    let Some(topics) = topics.collect() else { return Ok(None) };
    let mut value = TransactionValue {
        producer: Producer { id: ProducerId(stored.producer_id), epoch: stored.producer_epoch },
        last_epoch: -1,
        previous_producer: ProducerId(stored.previous_producer_id),
        next_producer: ProducerId(stored.next_producer_id),
        timeout_ms: stored.transaction_timeout_ms,
        state,
        partitions,
        update_time: stored.transaction_last_update_timestamp_ms,
        start_time: stored.transaction_start_timestamp_ms,
        bumps_epoch: stored.client_transaction_version >= BUMPS_EPOCH,
        client: client.map(Arc::new),
        topics,
        postponed,
    };
    value.last_epoch = last_epoch.unwrap_or_else(|| implied_last_epoch(&value));
    Ok(Some(value))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_with_all_tags_keeps_its_released_bytes() {
        let bytes = [
            &[0, 1][..],                              // version
            &[0, 0, 0, 0, 0, 0, 0, 5],                // producer id
            &[0, 4],                                  // epoch
            &[0, 0, 0, 100],                          // timeout
            &[0],                                     // Empty
            &[0],                                     // no topics
            &[0, 0, 0, 0, 0, 0, 0, 9],                // update time
            &[0, 0, 0, 0, 0, 0, 0, 8],                // start time
            &[5],                                     // number of tags
            &[0, 8, 0, 0, 0, 0, 0, 0, 0, 3],          // previous producer id
            &[1, 8, 0, 0, 0, 0, 0, 0, 0, 6],          // next producer id
            &[2, 2, 0, 2],                            // client's version
            &[0x90, 0x4e, 2, 0, 3],                   // last epoch
            &[0x91, 0x4e, 5, 2, b'c', 3, b'h', b'1'], // client
        ]
        .concat();
        let value = TransactionValue {
            producer: Producer { id: ProducerId(5), epoch: 4 },
            last_epoch: 3,
            previous_producer: ProducerId(3),
            next_producer: ProducerId(6),
            timeout_ms: 100,
            state: TransactionState::Empty,
            partitions: BTreeSet::new(),
            update_time: 9,
            start_time: 8,
            bumps_epoch: true,
            client: Some(Arc::new(ProducerClient { id: "c".to_owned(), address: "h1".to_owned() })),
            topics: BTreeSet::new(),
            postponed: Vec::new(),
        };
        let record = TransactionRecord { id: "x".into(), value: Some(value) };
        let key = [0, 0, 0, 1, b'x'];
        assert_eq!(encode(&record), (Bytes::copy_from_slice(&key), Some(Bytes::from(bytes.clone()))));
        assert_eq!(decode(&key, Some(&bytes)), Ok(Some(record)));
    }
}
