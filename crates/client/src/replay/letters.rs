//! Reads the dead letters of a group, and finds the records that they stand for.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use klamm_types::{Offset, Timestamp, TopicName, TopicPartition};

use super::address::RecordAddress;
use super::reader::Reader;
use crate::cluster::Cluster;
use crate::consumer::ConsumedRecord;
use crate::error::ClientError;
use crate::offsets::Isolation;
use crate::view::TopicView;

/// How far the clock of a producer may be ahead of the broker's, in milliseconds.
const CLOCK_SKEW_MS: i64 = 60_000;
/// The most characters that are kept of the cause.
const CAUSE_CHARS_MAX: usize = 100;

/// A dead letter without its copy of the key and value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadLetter {
    /// Its place in the dead-letter topic.
    pub address: RecordAddress,
    pub written_at: Timestamp,
    pub delivery_count: Option<u16>,
    /// Why the record was given up, in the broker's words.
    pub cause: String,
    /// The hash of the key and value, if the letter has a copy of them.
    copy: Option<u64>,
}

impl DeadLetter {
    /// Returns the letter with the address of its record, or `None` if this is no dead letter of `group`.
    fn parse(letter: &ConsumedRecord, group: &str) -> Option<(RecordAddress, Self)> {
        let header = |name: &str| {
            let is_named = |key: &[u8]| key.strip_prefix(b"__dlq.errors.") == Some(name.as_bytes());
            let (_, value) = letter.headers.iter().find(|(key, _)| is_named(key))?;
            str::from_utf8(value.as_ref()?).ok()
        };
        header("group").filter(|named| *named == group)?;
        let record = format!("{}-{}:{}", header("topic")?, header("partition")?, header("offset")?);
        let parsed = Self {
            address: RecordAddress { partition: letter.partition.clone(), offset: letter.offset },
            written_at: letter.timestamp,
            delivery_count: header("delivery.count").and_then(|count| count.parse().ok()),
            cause: header("message").unwrap_or_default().chars().take(CAUSE_CHARS_MAX).collect(),
            copy: (letter.key.is_some() || letter.value.is_some()).then(|| hash_of(letter)),
        };
        Some((record.parse().ok()?, parsed))
    }

    /// Whether `record`, which is at the offset that the letter names, is the one that was given up. A letter
    /// has no topic id, and a new topic of the same name has other records at the same offsets.
    fn is_about(&self, record: &ConsumedRecord) -> bool {
        match self.copy {
            Some(hash) => hash == hash_of(record),
            None => record.timestamp <= self.written_at.plus_millis(CLOCK_SKEW_MS),
        }
    }
}

fn hash_of(record: &ConsumedRecord) -> u64 {
    let mut hasher = DefaultHasher::new();
    (&record.key, &record.value).hash(&mut hasher);
    hasher.finish()
}

/// Returns the newest letter of each record of `group`. A failover can write a letter twice.
pub(super) async fn read_all(
    cluster: &Cluster,
    name: &TopicName,
    topic: &TopicView,
    group: &str,
) -> Result<BTreeMap<RecordAddress, DeadLetter>, ClientError> {
    let mut letters = BTreeMap::<_, DeadLetter>::new();
    for view in &topic.partitions {
        let partition = TopicPartition::new(name.clone(), view.partition);
        let mut reader = Reader::open(cluster, &partition, Offset::ZERO).await?;
        while let Some(next) = reader.next().await? {
            if let Some((record, letter)) = DeadLetter::parse(&next, group)
                && letters.get(&record).is_none_or(|known| known.written_at <= letter.written_at)
            {
                letters.insert(record, letter);
            }
        }
    }
    Ok(letters)
}

/// What is left of a record that was given up.
pub(super) enum Content {
    Committed(ConsumedRecord),
    Aborted(ConsumedRecord),
    /// The record is at or after the start of an open transaction.
    Undecided,
    /// The record is deleted. This is the copy in its letter, without headers.
    Copy(ConsumedRecord),
    Gone,
}

/// Loads what a replay sends. It keeps the readers of the last partitions, since records come in order.
pub(super) struct Contents {
    cluster: Cluster,
    committed: Option<Reader>,
    uncommitted: Option<Reader>,
    copies: Option<Reader>,
}

impl Contents {
    pub(super) fn new(cluster: &Cluster) -> Self {
        Self { cluster: cluster.clone(), committed: None, uncommitted: None, copies: None }
    }

    pub(super) async fn load(
        &mut self,
        record: &RecordAddress,
        letter: Option<&DeadLetter>,
    ) -> Result<Content, ClientError> {
        let is_meant = |found: &ConsumedRecord| letter.is_none_or(|letter| letter.is_about(found));
        let committed = reader(&self.cluster, &mut self.committed, record, Isolation::ReadCommitted).await?;
        let is_decided = record.offset < committed.end();
        if let Some(original) = committed.get(record.offset).await?.filter(is_meant) {
            return Ok(Content::Committed(original));
        }
        let all = reader(&self.cluster, &mut self.uncommitted, record, Isolation::ReadUncommitted).await?;
        if let Some(original) = all.get(record.offset).await?.filter(is_meant) {
            return Ok(if is_decided { Content::Aborted(original) } else { Content::Undecided });
        }
        let Some(letter) = letter.filter(|letter| letter.copy.is_some()) else { return Ok(Content::Gone) };
        let copies =
            reader(&self.cluster, &mut self.copies, &letter.address, Isolation::ReadUncommitted).await?;
        let copy = copies.get(letter.address.offset).await?;
        Ok(copy.map_or(Content::Gone, |copy| Content::Copy(ConsumedRecord { headers: Vec::new(), ..copy })))
    }
}

/// Returns the last reader if it reads the partition of `address`, and otherwise a new one.
async fn reader<'a>(
    cluster: &Cluster,
    last: &'a mut Option<Reader>,
    address: &RecordAddress,
    isolation: Isolation,
) -> Result<&'a mut Reader, ClientError> {
    let reader = match last.take().filter(|reader| *reader.partition() == address.partition) {
        Some(reader) => reader,
        None => Reader::with_isolation(cluster, &address.partition, address.offset, isolation).await?,
    };
    Ok(last.insert(reader))
}
