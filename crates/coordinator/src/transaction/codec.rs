//! Encodes and decodes the records of `__transaction_state` in Kafka's format.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use klamm_protocol::{Budget, DecodeError, EncodeError, Reader, Writer};
use klamm_types::{PartitionId, ProducerId, TopicName, TopicPartition, mutant};

use super::{Producer, ProducerClient, TransactionRecord, TransactionState, TransactionValue};
use crate::MalformedRecord;

const KEY_TYPE: i16 = 0;
/// The newest version of the value. Version 0 has no tagged fields.
const VALUE_VERSION: i16 = 1;

const TAG_PREVIOUS_PRODUCER: u32 = 0;
const TAG_NEXT_PRODUCER: u32 = 1;
const TAG_CLIENT_VERSION: u32 = 2;
/// Klamm's own tag: the epoch before the last bump, if it cannot be derived from the other fields. Kafka skips
/// unknown tags.
const TAG_LAST_EPOCH: u32 = 10_000;
/// Klamm's own tag: the id and the address of the client.
const TAG_CLIENT: u32 = 10_001;

/// The `ClientTransactionVersion` of clients that get a new epoch for each transaction.
const BUMPS_EPOCH: i16 = 2;

pub(super) fn encode(record: &TransactionRecord) -> (Bytes, Option<Bytes>) {
    let key = bytes_of(|writer| {
        writer.int16(KEY_TYPE);
        writer.string(false, &record.id)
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
    writer.int64(value.producer.id.0);
    writer.int16(value.producer.epoch);
    writer.int32(value.timeout_ms);
    writer.int8(value.state as i8);
    let topics = by_topic(&value.partitions);
    let topics = (value.state != TransactionState::Empty).then_some(topics.as_slice());
    writer.optional_array(true, topics, |writer, (topic, partitions)| {
        writer.string(true, topic.as_str())?;
        writer.scalars(true, partitions, Writer::int32)?;
        writer.no_tags();
        Ok(())
    })?;
    writer.int64(value.update_time);
    writer.int64(value.start_time);
    write_tags(writer, value)
}

fn write_tags(writer: &mut Writer, value: &TransactionValue) -> Result<(), EncodeError> {
    let tags = writer.begin_tags();
    for (tag, producer) in
        [(TAG_PREVIOUS_PRODUCER, value.previous_producer), (TAG_NEXT_PRODUCER, value.next_producer)]
    {
        if producer != ProducerId::NONE && !mutant!("T05") {
            writer.tag(tags, tag, |writer| {
                writer.int64(producer.0);
                Ok(())
            })?;
        }
    }
    if value.bumps_epoch {
        writer.tag(tags, TAG_CLIENT_VERSION, |writer| {
            writer.int16(BUMPS_EPOCH);
            Ok(())
        })?;
    }
    if value.last_epoch != implied_last_epoch(value) && !mutant!("T06") {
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
    Ok(())
}

/// The epoch before the last bump, for a record without that tag. Ending a transaction bumps the epoch by one.
fn implied_last_epoch(value: &TransactionValue) -> i16 {
    let is_ended = !matches!(value.state, TransactionState::Empty | TransactionState::Ongoing);
    if value.bumps_epoch && is_ended && value.producer.epoch > 0 { value.producer.epoch - 1 } else { -1 }
}

fn by_topic(partitions: &BTreeSet<TopicPartition>) -> Vec<(TopicName, Vec<i32>)> {
    let mut topics: Vec<(TopicName, Vec<i32>)> = Vec::new();
    for TopicPartition { topic, partition } in partitions {
        match topics.last_mut().filter(|(last, _)| last == topic) {
            Some((_, numbers)) => numbers.push(partition.0),
            None => topics.push((topic.clone(), vec![partition.0])),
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
    let id = reader.string(false).map_err(malformed(key_type))?.into();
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
    let flexible = version >= 1;
    let producer = Producer { id: ProducerId(reader.int64()?), epoch: reader.int16()? };
    let timeout_ms = reader.int32()?;
    let state = TransactionState::from_stored(reader.int8()?);
    let topics = reader.optional_array(flexible, 3, |reader| {
        let topic = reader.string(flexible)?;
        let partitions = reader.array(flexible, 4, Reader::int32)?;
        if flexible {
            reader.skip_tagged_fields()?;
        }
        Ok((topic, partitions))
    })?;
    let (update_time, start_time) = (reader.int64()?, reader.int64()?);
    let mut partitions = BTreeSet::new();
    for (topic, numbers) in topics.unwrap_or_default() {
        let Ok(topic) = TopicName::new(&topic) else { return Ok(None) };
        let of_topic =
            numbers.into_iter().map(|number| TopicPartition::new(topic.clone(), PartitionId(number)));
        partitions.extend(of_topic);
    }
    let Some(state) = state else { return Ok(None) };
    let mut value = TransactionValue {
        producer,
        last_epoch: -1,
        previous_producer: ProducerId::NONE,
        next_producer: ProducerId::NONE,
        timeout_ms,
        state,
        partitions,
        update_time,
        start_time,
        bumps_epoch: false,
        client: None,
    };
    let mut last_epoch = None;
    if flexible {
        reader.tagged_fields(|tag, reader| {
            match tag {
                TAG_PREVIOUS_PRODUCER => value.previous_producer = ProducerId(reader.int64()?),
                TAG_NEXT_PRODUCER => value.next_producer = ProducerId(reader.int64()?),
                TAG_CLIENT_VERSION => value.bumps_epoch = reader.int16()? >= BUMPS_EPOCH,
                TAG_LAST_EPOCH => last_epoch = Some(reader.int16()?),
                TAG_CLIENT => {
                    let client = ProducerClient { id: reader.string(true)?, address: reader.string(true)? };
                    value.client = Some(Arc::new(client));
                }
                _ => return Ok(false),
            }
            Ok(true)
        })?;
    }
    value.last_epoch = last_epoch.unwrap_or_else(|| implied_last_epoch(&value));
    Ok(Some(value))
}
