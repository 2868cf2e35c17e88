//! Keeps the batches of an idempotent producer in order after its first one was rejected (docs/internals/decisions/0006).
//!
//! A log without state for a producer accepts any sequence from it (KIP-360), since the state may have expired, or
//! the topic may have been deleted and created again. Suppose that several batches are in flight to a broker that
//! does not know yet that it is the leader. It rejects the first batch, accepts the second one a moment later, and
//! can then never append the first. So this module records the rejected batches that will be resent, and later
//! batches must wait for them.
//!
//! A batch may be rejected before this broker knows its partition or topic. The records therefore belong to the
//! broker, and identify topics by the name or id in the request. Their number and age are limited; the oldest are
//! dropped first.
//!
//! After some errors, certain clients give up a batch that others would resend, and continue in the same epoch. This
//! can be detected, since clients resend their batches in order: if a batch arrives a second time before the one that
//! it waits for, that one was given up, and the batch no longer waits.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use klamm_broker::partition::FirstSequence;
use klamm_protocol::ErrorCode;
use klamm_record::{BatchHeader, Codec, RecordBatch};
use klamm_types::{ProducerEpoch, ProducerId};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use crate::handlers::records::fetch::sessions::PartitionKey;

/// The most batches that are recorded. With the longest topic names they take about 3 MiB.
const ENTRIES_MAX: usize = 4096;
/// How long after its last rejection a batch may be resent. Java's producers retry for this long by default
/// (`delivery.timeout.ms`).
const REMEMBERED_FOR: Duration = Duration::from_secs(120);
/// Half of the range of sequences, which wrap from 2^31 - 1 to 0. A sequence that is less than this ahead is later.
const HALF_RANGE: i32 = 1 << 30;

/// Whether a batch is resent with the same sequence after `code`. This is so if the code is retriable, and if the
/// batch is too large but can be split, provided that the client `splits` batches.
pub(crate) fn comes_again(code: ErrorCode, batch: Sequenced, splits: bool) -> bool {
    code.is_retriable() || (code == ErrorCode::MessageTooLarge && batch.can_be_split && splits)
}

/// The position of a batch among those of an idempotent producer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Sequenced {
    pub(crate) producer_id: ProducerId,
    pub(crate) epoch: ProducerEpoch,
    /// The sequence of the first record; never negative.
    pub(crate) first: i32,
    pub(crate) can_be_split: bool,
}

impl Sequenced {
    /// `None` for a batch without a sequence.
    pub(crate) fn of(header: &BatchHeader, bytes: &[u8]) -> Option<Self> {
        let first = header.base_sequence();
        let (producer_id, epoch) = (header.producer_id(), header.producer_epoch());
        let can_be_split = header.record_count() > 1 && fills_buffer_of_first(header, bytes) != Some(true);
        (header.has_producer_id() && first >= 0).then_some(Self { producer_id, epoch, first, can_be_split })
    }
}

/// Whether all records fit into the buffer that Java's client allocates for the first alone. It then builds the same
/// batch whenever it tries to split it, until the batch expires (`ProducerBatch.createBatchOffAccumulatorForRecord`).
fn fills_buffer_of_first(header: &BatchHeader, bytes: &[u8]) -> Option<bool> {
    // `DefaultRecord.MAX_RECORD_OVERHEAD`, and the lengths of the key, the value and the list of headers.
    const SPARE_BYTES: usize = 21 + 11;
    // A record takes at least 7 bytes, so the usual batches need not be read.
    if header.record_count() > 4 || header.attributes().compression() != Ok(Codec::None) {
        return Some(false);
    }
    let batch = RecordBatch::parse(bytes).ok()?;
    let mut records = batch.records(0).ok()?;
    let first = records.next_record().ok()??;
    let length = |part: Option<&[u8]>| part.map_or(0, <[u8]>::len);
    let headers: usize = first.headers().map(|(name, value)| 2 + name.len() + length(value)).sum();
    Some(batch.payload().len() <= length(first.key) + length(first.value) + headers + SPARE_BYTES)
}

/// One epoch of one producer in one partition.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Key {
    partition: PartitionKey,
    producer_id: ProducerId,
    epoch: ProducerEpoch,
}

/// The lowest rejected sequence of each producer in each partition.
#[derive(Debug, Default)]
pub(crate) struct RejectedSequences {
    /// Whether any batch is recorded. Usually none is, and then the lock is not taken.
    has_some: AtomicBool,
    memory: Mutex<Memory>,
}

#[derive(Debug, Default)]
struct Memory {
    rejected: HashMap<Key, RejectedBatch>,
    /// The time and key of each rejection, by number. Later rejections have higher numbers.
    by_age: BTreeMap<u64, (Instant, Key)>,
    /// The number of the next rejection.
    next: u64,
}

#[derive(Clone, Copy, Debug)]
struct RejectedBatch {
    first_sequence: i32,
    number: u64,
    /// The last sequence that had to wait for this one since it was rejected.
    waiting: Option<i32>,
}

impl RejectedSequences {
    /// Whether no batch is recorded. This may be outdated for a batch that arrives on another connection at the same
    /// time, but the order of such batches is undefined.
    pub(crate) fn is_empty(&self) -> bool {
        !self.has_some.load(Ordering::Acquire)
    }

    /// Records a rejected batch that will be resent.
    pub(crate) fn remember(&self, partition: PartitionKey, batch: Sequenced, now: Instant) {
        let key = Key { partition, producer_id: batch.producer_id, epoch: batch.epoch };
        let mut memory = self.enter(now);
        memory.remember(key, batch.first, now);
        self.leave(memory);
    }

    /// The rejected sequence that must be appended before `batch`. `names` are the names of its partition.
    pub(crate) fn before(
        &self,
        names: &[PartitionKey],
        batch: Sequenced,
        now: Instant,
    ) -> Option<FirstSequence> {
        if self.is_empty() {
            return None;
        }
        let mut memory = self.enter(now);
        let mut found = None;
        for name in names {
            let key = Key { partition: name.clone(), producer_id: batch.producer_id, epoch: batch.epoch };
            found = found.or_else(|| memory.before(&key, batch.first));
        }
        self.leave(memory);
        found
    }

    /// Called after a batch was appended: its partition has state for the producer now.
    pub(crate) fn forget(&self, names: &[PartitionKey], batch: Sequenced, now: Instant) {
        if self.is_empty() {
            return;
        }
        let mut memory = self.enter(now);
        for name in names {
            memory.forget(&Key {
                partition: name.clone(),
                producer_id: batch.producer_id,
                epoch: batch.epoch,
            });
        }
        self.leave(memory);
    }

    /// Called after a batch was rejected and will not be resent, even if that was expected before.
    pub(crate) fn give_up(&self, names: &[PartitionKey], batch: Sequenced, now: Instant) {
        if self.is_empty() {
            return;
        }
        let mut memory = self.enter(now);
        for name in names {
            let key = Key { partition: name.clone(), producer_id: batch.producer_id, epoch: batch.epoch };
            if memory.rejected.get(&key).is_some_and(|rejected| rejected.first_sequence == batch.first) {
                memory.forget(&key);
            }
        }
        self.leave(memory);
    }

    /// Locks the records and drops those that are too old.
    fn enter(&self, now: Instant) -> MutexGuard<'_, Memory> {
        let mut memory = self.memory.lock();
        while memory.is_oldest_expired(now) {
            memory.forget_oldest();
        }
        memory
    }

    fn leave(&self, memory: MutexGuard<'_, Memory>) {
        self.has_some.store(!memory.rejected.is_empty(), Ordering::Release);
        drop(memory);
    }
}

impl Memory {
    fn before(&mut self, key: &Key, sequence: i32) -> Option<FirstSequence> {
        let rejected =
            self.rejected.get_mut(key).filter(|rejected| is_after(sequence, rejected.first_sequence))?;
        if rejected.waiting.is_some_and(|last| !is_after(sequence, last)) {
            self.forget(key);
            return None;
        }
        rejected.waiting = Some(sequence);
        Some(FirstSequence { sequence: rejected.first_sequence, is_expected: true })
    }

    fn remember(&mut self, key: Key, first_sequence: i32, now: Instant) {
        if let Some(known) = self.rejected.get(&key).copied() {
            if is_after(first_sequence, known.first_sequence) {
                // This batch has to wait for the recorded one anyway.
                return;
            }
            self.by_age.remove(&known.number);
        } else if self.rejected.len() >= ENTRIES_MAX {
            self.forget_oldest();
        }
        let number = self.next;
        self.next += 1;
        self.rejected.insert(key.clone(), RejectedBatch { first_sequence, number, waiting: None });
        self.by_age.insert(number, (now, key));
    }

    fn forget(&mut self, key: &Key) {
        if let Some(rejected) = self.rejected.remove(key) {
            self.by_age.remove(&rejected.number);
        }
    }

    fn is_oldest_expired(&self, now: Instant) -> bool {
        let oldest = self.by_age.first_key_value();
        oldest.is_some_and(|(_, (since, _))| now.saturating_duration_since(*since) >= REMEMBERED_FOR)
    }

    fn forget_oldest(&mut self) {
        if let Some((_, (_, key))) = self.by_age.pop_first() {
            self.rejected.remove(&key);
        }
    }
}

/// Whether `sequence` is later than `earlier`, although sequences wrap.
fn is_after(sequence: i32, earlier: i32) -> bool {
    let distance = sequence.wrapping_sub(earlier) & i32::MAX;
    distance != 0 && distance < HALF_RANGE
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use klamm_types::TopicId;

    use super::*;
    use crate::handlers::records::fetch::sessions::TopicKey;

    fn named(name: &str) -> PartitionKey {
        PartitionKey { topic: TopicKey::Name(Arc::from(name)), partition: 0 }
    }

    fn sequenced(first: i32) -> Sequenced {
        Sequenced { producer_id: ProducerId(7), epoch: ProducerEpoch(1), first, can_be_split: false }
    }

    fn before(
        memory: &RejectedSequences,
        names: &[PartitionKey],
        batch: Sequenced,
        now: Instant,
    ) -> Option<i32> {
        memory.before(names, batch, now).map(|first| first.sequence)
    }

    #[test]
    fn what_comes_later_waits_and_what_comes_again_does_not() {
        let (memory, now) = (RejectedSequences::default(), Instant::now());
        assert_eq!(before(&memory, &[named("t")], sequenced(12), now), None);
        memory.remember(named("t"), sequenced(5), now);
        memory.remember(named("t"), sequenced(12), now);
        for (first, expected) in [(4, None), (5, None), (6, Some(5)), (12, Some(5)), (1 << 29, Some(5))] {
            assert_eq!(before(&memory, &[named("t")], sequenced(first), now), expected, "{first}");
        }
        memory.remember(named("t"), sequenced(2), now);
        assert_eq!(before(&memory, &[named("t")], sequenced(5), now), Some(2), "the lowest counts");
        let other_epoch = Sequenced { epoch: ProducerEpoch(2), ..sequenced(12) };
        let other_producer = Sequenced { producer_id: ProducerId(8), ..sequenced(12) };
        let other_partition = PartitionKey { partition: 1, ..named("t") };
        assert_eq!(before(&memory, &[named("t")], other_epoch, now), None);
        assert_eq!(before(&memory, &[named("t")], other_producer, now), None);
        assert_eq!(before(&memory, &[other_partition, named("u")], sequenced(12), now), None);
    }

    #[test]
    fn what_comes_a_second_time_waits_no_more() {
        let (memory, now) = (RejectedSequences::default(), Instant::now());
        let before = |first| before(&memory, &[named("t")], sequenced(first), now);
        memory.remember(named("t"), sequenced(0), now);
        assert_eq!([before(2), before(4)], [Some(0), Some(0)]);
        memory.remember(named("t"), sequenced(0), now);
        assert_eq!([before(2), before(4)], [Some(0), Some(0)], "the first was refused again, and first");
        assert_eq!(before(2), None, "the producer has given the first up");
        assert!(memory.is_empty());
    }

    #[test]
    fn a_permanently_rejected_batch_is_no_longer_waited_for() {
        let (memory, now) = (RejectedSequences::default(), Instant::now());
        memory.remember(named("t"), sequenced(3), now);
        memory.give_up(&[named("t")], sequenced(5), now);
        assert!(!memory.is_empty(), "another batch");
        memory.give_up(&[named("t")], sequenced(3), now);
        assert!(memory.is_empty());
    }

    #[test]
    fn a_record_that_is_too_large_alone_does_not_come_again() {
        let of = |records: u8| Sequenced { can_be_split: records > 1, ..sequenced(0) };
        assert!(comes_again(ErrorCode::MessageTooLarge, of(2), true));
        assert!(!comes_again(ErrorCode::MessageTooLarge, of(1), true));
        assert!(!comes_again(ErrorCode::MessageTooLarge, of(2), false));
        assert!(comes_again(ErrorCode::CorruptMessage, of(1), true));
        assert!(!comes_again(ErrorCode::InvalidRecord, of(2), true));
    }

    #[test]
    fn any_name_of_the_partition_will_do() {
        let (memory, now) = (RejectedSequences::default(), Instant::now());
        let by_id = PartitionKey { topic: TopicKey::Id(TopicId([3; 16])), partition: 0 };
        memory.remember(by_id.clone(), sequenced(0), now);
        let names = [named("t"), by_id];
        assert_eq!(before(&memory, &names, sequenced(1), now), Some(0));
        memory.forget(&names, sequenced(0), now);
        assert!(memory.is_empty());
    }

    #[test]
    fn sequences_wrap() {
        let (memory, now) = (RejectedSequences::default(), Instant::now());
        memory.remember(named("t"), sequenced(i32::MAX - 1), now);
        assert_eq!(before(&memory, &[named("t")], sequenced(0), now), Some(i32::MAX - 1));
        assert_eq!(before(&memory, &[named("t")], sequenced(i32::MAX - 2), now), None);
        // The sequence before the wrap is still the lower one.
        memory.remember(named("t"), sequenced(3), now);
        assert_eq!(before(&memory, &[named("t")], sequenced(1), now), Some(i32::MAX - 1));
    }

    #[test]
    fn memory_ends_by_number_and_by_time() {
        let (memory, start) = (RejectedSequences::default(), Instant::now());
        for i in 0..=ENTRIES_MAX {
            memory.remember(named(&i.to_string()), sequenced(0), start);
        }
        assert_eq!(memory.memory.lock().rejected.len(), ENTRIES_MAX);
        assert_eq!(memory.memory.lock().by_age.len(), ENTRIES_MAX);
        assert_eq!(before(&memory, &[named("0")], sequenced(1), start), None, "the oldest makes way");
        assert_eq!(before(&memory, &[named("1")], sequenced(1), start), Some(0));
        let later = start + REMEMBERED_FOR / 2;
        memory.remember(named("2"), sequenced(0), later);
        memory.remember(named("3"), sequenced(1), later);
        let end = start + REMEMBERED_FOR;
        assert_eq!(before(&memory, &[named("1")], sequenced(1), end), None);
        assert_eq!(before(&memory, &[named("2")], sequenced(1), end), Some(0), "it was refused again");
        assert_eq!(before(&memory, &[named("3")], sequenced(1), end), None, "the later one does not count");
        memory.forget(&[named("2")], sequenced(0), end);
        assert!(memory.is_empty());
    }
}
