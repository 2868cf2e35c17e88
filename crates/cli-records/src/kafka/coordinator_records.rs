//! Prints the records of `__consumer_offsets` and `__transaction_state` as the JSON of Kafka's formatters.
//!
//! As in Kafka, a field is left out if the record's version lacks it, or if it is tagged and has its default.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use klamm_protocol::DecodeError;
use klamm_protocol::records::{
    GroupCoordinatorRecord, GroupMetadataValue, OffsetCommitValue, TransactionCoordinatorRecord,
    TransactionLogValue,
};
use serde_json::Value;

/// Kafka's names of the states of a transaction, by their numbers in the log.
const TRANSACTION_STATES: [&str; 8] = [
    "Empty",
    "Ongoing",
    "PrepareCommit",
    "PrepareAbort",
    "CompleteCommit",
    "CompleteAbort",
    "Dead",
    "PrepareEpochFence",
];

/// The records that a formatter prints. It skips all others.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RecordKind {
    Offsets,
    GroupMetadata,
    TransactionLog,
}

/// A JSON object whose fields keep their order.
#[derive(Default)]
struct Object(Vec<String>);

impl Object {
    fn raw(mut self, name: &str, json: &str) -> Self {
        self.0.push(format!("\"{name}\":{json}"));
        self
    }

    fn field(self, name: &str, value: impl Into<Value>) -> Self {
        self.raw(name, &value.into().to_string())
    }

    fn field_if(self, is_present: bool, name: &str, value: impl Into<Value>) -> Self {
        if is_present { self.field(name, value) } else { self }
    }

    fn list(self, name: &str, items: Option<impl Iterator<Item = Self>>) -> Self {
        let items = items.map(|items| items.map(Self::text).collect::<Vec<_>>().join(","));
        self.raw(name, &items.map_or_else(|| "null".to_owned(), |items| format!("[{items}]")))
    }

    fn text(self) -> String {
        format!("{{{}}}", self.0.join(","))
    }
}

impl RecordKind {
    /// `None` for a record of another type.
    pub(super) fn json(self, key: &Bytes, value: Option<&Bytes>) -> Result<Option<String>, DecodeError> {
        let number = |bytes: &Bytes| bytes.first_chunk().map_or(0, |start| i16::from_be_bytes(*start));
        let version = value.map_or(0, number);
        let Some((key_data, value_data)) = self.data(key, value, version)? else { return Ok(None) };
        let key = Object::default().field("type", number(key)).raw("data", &key_data.text());
        let value =
            value_data.map(|data| Object::default().field("version", version).raw("data", &data.text()));
        let value = value.map_or_else(|| "null".to_owned(), Object::text);
        Ok(Some(Object::default().raw("key", &key.text()).raw("value", &value).text()))
    }

    fn data(
        self,
        key: &Bytes,
        value: Option<&Bytes>,
        version: i16,
    ) -> Result<Option<(Object, Option<Object>)>, DecodeError> {
        if self == Self::TransactionLog {
            let record = TransactionCoordinatorRecord::decode(key, value)?;
            return Ok(record.map(|TransactionCoordinatorRecord::TransactionLog(key, value)| {
                (Object::default().field("transactionalId", key.transactional_id), value.map(transaction))
            }));
        }
        let partition = |group: String, topic: String, partition: i32| {
            Object::default().field("group", group).field("topic", topic).field("partition", partition)
        };
        Ok(match (self, GroupCoordinatorRecord::decode(key, value)?) {
            (Self::Offsets, Some(GroupCoordinatorRecord::LegacyOffsetCommit(key, value))) => {
                let value = value.map(|value| {
                    let data = Object::default().field("offset", value.offset);
                    data.field("metadata", value.metadata).field("commitTimestamp", value.commit_timestamp)
                });
                Some((partition(key.group, key.topic, key.partition), value))
            }
            (Self::Offsets, Some(GroupCoordinatorRecord::OffsetCommit(key, value))) => Some((
                partition(key.group, key.topic, key.partition),
                value.map(|value| offset(value, version)),
            )),
            (Self::GroupMetadata, Some(GroupCoordinatorRecord::GroupMetadata(key, value))) => {
                Some((Object::default().field("group", key.group), value.map(|value| group(value, version))))
            }
            _ => None,
        })
    }
}

fn offset(value: OffsetCommitValue, version: i16) -> Object {
    Object::default()
        .field("offset", value.offset)
        .field_if(version >= 3, "leaderEpoch", value.leader_epoch)
        .field("metadata", value.metadata)
        .field("commitTimestamp", value.commit_timestamp)
        .field_if(version == 1, "expireTimestamp", value.expire_timestamp)
        .field_if(!value.topic_id.is_zero(), "topicId", value.topic_id.to_string())
}

fn group(value: GroupMetadataValue, version: i16) -> Object {
    let members = value.members.into_iter().map(|member| {
        Object::default()
            .field("memberId", member.member_id)
            .field_if(version >= 3, "groupInstanceId", member.group_instance_id)
            .field("clientId", member.client_id)
            .field("clientHost", member.client_host)
            .field_if(version >= 1, "rebalanceTimeout", member.rebalance_timeout)
            .field("sessionTimeout", member.session_timeout)
            .field("subscription", STANDARD.encode(member.subscription))
            .field("assignment", STANDARD.encode(member.assignment))
    });
    Object::default()
        .field("protocolType", value.protocol_type)
        .field("generation", value.generation)
        .field("protocol", value.protocol)
        .field("leader", value.leader)
        .field_if(version >= 2, "currentStateTimestamp", value.current_state_timestamp)
        .list("members", Some(members))
}

fn transaction(value: TransactionLogValue) -> Object {
    let topics = value.transaction_partitions.map(|topics| {
        let topics = topics.into_iter();
        topics.map(|one| Object::default().field("topic", one.topic).field("partitionIds", one.partition_ids))
    });
    let number = value.transaction_status;
    let name = usize::try_from(number).ok().and_then(|index| TRANSACTION_STATES.get(index));
    let status = name.map_or(Value::from(number), |name| Value::from(*name));
    let client_version = value.client_transaction_version;
    Object::default()
        .field("producerId", value.producer_id)
        .field_if(value.previous_producer_id != -1, "previousProducerId", value.previous_producer_id)
        .field_if(value.next_producer_id != -1, "nextProducerId", value.next_producer_id)
        .field("producerEpoch", value.producer_epoch)
        .field_if(value.next_producer_epoch != -1, "nextProducerEpoch", value.next_producer_epoch)
        .field("transactionTimeoutMs", value.transaction_timeout_ms)
        .field("transactionStatus", status)
        .list("transactionPartitions", topics)
        .field("transactionLastUpdateTimestampMs", value.transaction_last_update_timestamp_ms)
        .field("transactionStartTimestampMs", value.transaction_start_timestamp_ms)
        .field_if(client_version != 0, "clientTransactionVersion", client_version)
}
