//! The journal of replays: a topic of one partition, whose order decides which run sends a record.
//!
//! It is named after the dead-letter topic, and keeps its records for ever. The key of a record is the group,
//! and its value is one of these lines. They are a stored format.
//!
//! ```text
//! claim PRODUCER_ID TOPIC-PARTITION TOPIC_ID END_OFFSET OFFSET@TIME_OF_LETTER...
//! sent PRODUCER_ID
//! released PRODUCER_ID
//! ```

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use klamm_protocol::ErrorCode;
use klamm_types::{Offset, PartitionId, ProducerId, Timestamp, TopicId, TopicName, TopicPartition};

use super::address::RecordAddress;
use super::error::ReplayError;
use super::reader::Reader;
use crate::admin::{Admin, NewTopic};
use crate::error::ClientError;
use crate::producer::{OwnedRecord, Producer, ProducerOptions};
use crate::view::TopicView;

const TOPIC_SUFFIX: &str = ".replays";
/// The journal is kept for ever: a record would be sent again if its intent were deleted before its letter.
const TOPIC_SETTINGS: [(&str, &str); 3] =
    [("cleanup.policy", "delete"), ("retention.ms", "-1"), ("retention.bytes", "-1")];

/// The intention to send some records of a partition back to it, as one batch. Its entry in the journal
/// begins with `claim`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Intent {
    pub(super) producer_id: ProducerId,
    pub(super) partition: TopicPartition,
    pub(super) topic_id: TopicId,
    /// The end of the partition before the intent. The batch cannot be below it.
    pub(super) end_offset: Offset,
    /// The offsets of the records, each with the time of its letter.
    pub(super) records: Vec<(Offset, Timestamp)>,
}

impl Intent {
    pub(super) fn addresses(&self) -> impl Iterator<Item = RecordAddress> {
        self.records.iter().map(|&(offset, _)| RecordAddress { partition: self.partition.clone(), offset })
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Entry {
    Intent(Intent),
    /// The batch of this intent is written.
    Sent(ProducerId),
    /// The batch of this intent cannot be written, so its records are free again.
    Released(ProducerId),
}

impl Entry {
    fn parse(line: &str) -> Option<Self> {
        let mut words = line.split(' ');
        let kind = words.next()?;
        let producer_id = ProducerId(words.next()?.parse().ok()?);
        let record = |word: &str| {
            let (offset, time) = word.split_once('@')?;
            Some((Offset(offset.parse().ok()?), Timestamp(time.parse().ok()?)))
        };
        match kind {
            "sent" => Some(Self::Sent(producer_id)),
            "released" => Some(Self::Released(producer_id)),
            "claim" => Some(Self::Intent(Intent {
                producer_id,
                partition: TopicPartition::parse_dir_name(words.next()?)?,
                topic_id: words.next()?.parse().ok()?,
                end_offset: Offset(words.next()?.parse().ok()?),
                records: words.map(record).collect::<Option<_>>()?,
            })),
            _ => None,
        }
    }
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Sent(producer_id) => write!(f, "sent {}", producer_id.0),
            Self::Released(producer_id) => write!(f, "released {}", producer_id.0),
            Self::Intent(Intent { producer_id, partition, topic_id, end_offset, records }) => {
                write!(f, "claim {} {partition} {topic_id} {end_offset}", producer_id.0)?;
                records.iter().try_for_each(|(offset, time)| write!(f, " {offset}@{}", time.0))
            }
        }
    }
}

/// How far the replay of one record has come.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Progress<'a> {
    Free,
    Intended(&'a Intent),
    Sent,
}

/// The intent that has won a record.
struct Winner {
    producer_id: ProducerId,
    topic_id: TopicId,
    letter_time: Timestamp,
}

/// The state that results from the entries of one group. Every run computes the same.
#[derive(Default)]
pub(super) struct Ledger {
    winners: BTreeMap<RecordAddress, Winner>,
    open: BTreeMap<ProducerId, Intent>,
}

impl Ledger {
    /// Returns how far the replay of `record` has come. If the topic was created again since the intent, a
    /// newer letter is about another record at the same address, which is still free.
    pub(super) fn progress(
        &self,
        record: &RecordAddress,
        topic_id: TopicId,
        letter_time: Timestamp,
    ) -> Progress<'_> {
        match self.winners.get(record) {
            Some(winner) if winner.topic_id == topic_id || winner.letter_time >= letter_time => {
                self.open.get(&winner.producer_id).map_or(Progress::Sent, Progress::Intended)
            }
            _ => Progress::Free,
        }
    }

    pub(super) fn is_open(&self, intent: &Intent) -> bool {
        self.open.get(&intent.producer_id) == Some(intent)
    }

    fn apply(&mut self, entry: Entry) {
        match entry {
            Entry::Intent(intent) => self.add(intent),
            Entry::Sent(producer_id) => _ = self.open.remove(&producer_id),
            Entry::Released(producer_id) => {
                let Some(intent) = self.open.remove(&producer_id) else { return };
                for record in intent.addresses() {
                    if self.winners.get(&record).is_some_and(|winner| winner.producer_id == producer_id) {
                        self.winners.remove(&record);
                    }
                }
            }
        }
    }

    /// An intent wins all of its records or none.
    fn add(&mut self, intent: Intent) {
        let Intent { producer_id, topic_id, .. } = intent;
        let records = || intent.addresses().zip(intent.records.iter().map(|(_, time)| *time));
        if records().all(|(record, time)| self.progress(&record, topic_id, time) == Progress::Free) {
            let winners = records()
                .map(|(record, letter_time)| (record, Winner { producer_id, topic_id, letter_time }));
            self.winners.extend(winners);
            self.open.insert(producer_id, intent);
        }
    }
}

/// The entries of one group.
pub(super) struct Journal {
    admin: Admin,
    partition: TopicPartition,
    /// The replication factor of the dead-letter topic, which the journal gets too.
    replication_factor: Option<i16>,
    group: Bytes,
    producer: Producer,
    /// `None` while the topic does not exist.
    reader: Option<Reader>,
    ledger: Ledger,
}

impl Journal {
    /// Reads the journal of the dead-letter topic `name`, if it has one.
    pub(super) async fn open(
        admin: &Admin,
        name: &TopicName,
        topic: &TopicView,
        group: &str,
    ) -> Result<Self, ReplayError> {
        let own_name = TopicName::new(&format!("{name}{TOPIC_SUFFIX}"));
        let own_name = own_name.map_err(|_| ReplayError::NameTooLong(name.clone()))?;
        let cluster = admin.cluster();
        let partition = TopicPartition::new(own_name, PartitionId(0));
        let reader = match cluster.topic_with_retries(partition.topic.as_str()).await {
            Ok(_) => Some(Reader::open(cluster, &partition, Offset::ZERO).await?),
            Err(error) if error.is_unknown_topic() => None,
            Err(error) => return Err(ReplayError::of_topic(error, "Read", &partition.topic)),
        };
        let mut journal = Self {
            admin: admin.clone(),
            partition,
            replication_factor: topic
                .partitions
                .iter()
                .map(|one| one.replicas.len())
                .min()
                .and_then(|count| count.try_into().ok()),
            group: Bytes::copy_from_slice(group.as_bytes()),
            producer: Producer::new(cluster.clone(), ProducerOptions::default()),
            reader,
            ledger: Ledger::default(),
        };
        journal.catch_up().await.map_err(|error| journal.failure(error, "Read"))?;
        Ok(journal)
    }

    pub(super) fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    /// Writes an entry, and applies it together with those that other runs have written.
    pub(super) async fn append(&mut self, entry: &Entry, now: Timestamp) -> Result<(), ReplayError> {
        if self.reader.is_none() {
            self.create().await.map_err(|error| self.failure(error, "Create"))?;
        }
        let record = OwnedRecord {
            key: Some(self.group.clone()),
            ..OwnedRecord::of_value(now, entry.to_string().into())
        };
        let delivery = self.producer.send(&self.partition, record).await;
        let delivery = delivery.map_err(|error| self.failure(error, "Write"))?;
        delivery.wait().await.map_err(|error| self.failure(error, "Write"))?;
        self.catch_up().await.map_err(|error| self.failure(error, "Read"))
    }

    fn failure(&self, error: impl Into<ReplayError>, operation: &'static str) -> ReplayError {
        ReplayError::of_topic(error, operation, &self.partition.topic)
    }

    async fn create(&mut self) -> Result<(), ClientError> {
        let name = self.partition.topic.as_str();
        let topic = NewTopic {
            partitions: Some(1),
            replication_factor: self.replication_factor,
            configs: TOPIC_SETTINGS.map(|(name, value)| (name.to_owned(), value.to_owned())).into(),
            ..NewTopic::named(name)
        };
        for (_, created) in self.admin.create_topics(&[topic], false).await? {
            if let Some(error) = created.err().filter(|error| error.code != ErrorCode::TopicAlreadyExists) {
                return Err(error.into());
            }
        }
        self.admin.wait_for_leaders(name).await?;
        self.reader = Some(Reader::open(self.admin.cluster(), &self.partition, Offset::ZERO).await?);
        Ok(())
    }

    async fn catch_up(&mut self) -> Result<(), ReplayError> {
        let Some(reader) = &mut self.reader else { return Ok(()) };
        reader.extend().await?;
        while let Some(record) = reader.next().await? {
            if record.key.as_ref() == Some(&self.group) {
                let entry = record.value.as_deref().and_then(|line| Entry::parse(str::from_utf8(line).ok()?));
                let address = RecordAddress { partition: record.partition, offset: record.offset };
                self.ledger.apply(entry.ok_or(ReplayError::ForeignEntry(address))?);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOPIC_ID: TopicId = TopicId([1; 16]);

    fn ledger(lines: &[&str]) -> Ledger {
        let mut ledger = Ledger::default();
        for line in lines {
            let line = line.replace("ID", "AQEBAQEBAQEBAQEBAQEBAQ");
            let entry = Entry::parse(&line).unwrap();
            assert_eq!(entry.to_string(), line);
            ledger.apply(entry);
        }
        ledger
    }

    fn describe(ledger: &Ledger, offset: i64, topic_id: TopicId, time: i64) -> String {
        match ledger.progress(&format!("jobs-0:{offset}").parse().unwrap(), topic_id, Timestamp(time)) {
            Progress::Intended(intent) => intent.producer_id.0.to_string(),
            other => format!("{other:?}"),
        }
    }

    #[test]
    fn the_first_intent_wins_all_its_records_until_it_is_released() {
        let ledger = ledger(&[
            "claim 1 jobs-0 ID 9 0@5 1@5",
            "claim 2 jobs-0 ID 9 1@5 2@5",
            "sent 2",
            "claim 3 jobs-0 ID 9 3@5 4@5",
            "released 3",
            "claim 4 jobs-0 ID 9 4@5",
            "sent 4",
            "released 4",
        ]);
        assert_eq!(
            [0, 1, 2, 3, 4].map(|offset| describe(&ledger, offset, TOPIC_ID, 5)),
            ["1", "1", "Free", "Free", "Sent"]
        );
    }

    #[test]
    fn only_a_later_letter_in_a_new_topic_is_about_another_record() {
        let ledger = ledger(&["claim 1 jobs-0 ID 9 0@5", "sent 1"]);
        assert_eq!(describe(&ledger, 0, TOPIC_ID, 6), "Sent");
        assert_eq!(describe(&ledger, 0, TopicId([2; 16]), 5), "Sent");
        assert_eq!(describe(&ledger, 0, TopicId([2; 16]), 6), "Free");
    }

    #[test]
    fn other_lines_are_no_entries() {
        for line in
            ["", "sent", "sent x", "done 1", "claim 1 jobs-0", "claim 1 jobs-0 AQEBAQEBAQEBAQEBAQEBAQ 9 3"]
        {
            assert_eq!(Entry::parse(line), None, "{line}");
        }
    }
}
