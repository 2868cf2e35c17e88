//! What one application has done and seen, and the harms that this shows. It does not know which system ran.

use std::collections::{BTreeMap, BTreeSet};

use crate::twins::driver::Failure;

/// The number of a topic in its program, and a partition.
pub(crate) type Partition = (usize, i32);

/// The committed records of all partitions at the end, by their offsets.
pub(crate) type Logs = BTreeMap<Partition, BTreeMap<i64, Stored>>;

/// Each harm of a run, with its first example.
pub(crate) type Harms = BTreeMap<Harm, String>;

/// What the three clients call a record that is too large, or too far in the future.
const INVALID_RECORD: [&str; 5] = [
    "RecordTooLargeException",
    "MSG_SIZE_TOO_LARGE",
    "MESSAGE_TOO_LARGE",
    "InvalidTimestampException",
    "INVALID_TIMESTAMP",
];

/// What they call a topic that has been deleted.
const MISSING_TOPIC: [&str; 7] = [
    "UnknownTopicOrPartitionException",
    "UnknownTopicIdException",
    "UNKNOWN_TOPIC_OR_PART",
    "_UNKNOWN_TOPIC",
    "_UNKNOWN_PARTITION",
    "UNKNOWN_TOPIC_OR_PARTITION",
    "UNKNOWN_TOPIC_ID",
];

/// What they call a commit during a rebalance. The application must poll and commit again, or abort its transaction.
const REBALANCING: [&str; 6] = [
    "RebalanceInProgressException",
    "CommitFailedException",
    "REBALANCE_IN_PROGRESS",
    "ILLEGAL_GENERATION",
    "UNKNOWN_MEMBER_ID",
    "STALE_MEMBER_EPOCH",
];

/// How they report that a producer cannot go on after its transaction has timed out.
const FENCED: [&str; 7] = [
    "ProducerFencedException",
    "InvalidProducerEpochException",
    "InvalidTxnStateException",
    "_FENCED",
    "PRODUCER_FENCED",
    "INVALID_PRODUCER_EPOCH",
    "INVALID_TXN_STATE",
];

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Harm {
    /// An acknowledged record is missing.
    Lost,
    /// The same after franz-go has forgotten its sequence numbers, and with the offset of an earlier record. Kafka
    /// takes a batch for a repetition if it happens to have the very numbers of a recent one.
    LostAfterPurge,
    Repeated,
    /// The same after an earlier record of an impatient producer has failed. librdkafka then sends the records that
    /// are in flight again in a new epoch, in which no broker can recognise them.
    RepeatedAfterExpiry,
    Reordered,
    /// A record has another offset than was acknowledged, or another timestamp than was sent.
    Altered,
    AbortedIsVisible,
    /// Only a part of a transaction is visible.
    Torn,
    /// The consumer has passed over a record.
    Skipped,
    /// The consumer got a record again, although it has not gone back and was not sent back to a committed offset.
    ReadAgain,
    /// The consumer got a record that the log does not have at that offset.
    ReadUnstored,
    /// The group ends with an offset that it has not committed, or without one that it has.
    WrongOffset,
    Hung,
    /// A hang after a later record has taken the offset 0, while an earlier one was on its way to a previous leader.
    /// No broker can append that one any more (`docs/internals/decisions/0006`).
    Overtaken,
    /// An error, by the client's name for it, that the program has not asked for.
    Refused(String),
}

impl Harm {
    /// Whether a correct broker also does it now and then, depending on the instant of a fault.
    pub(crate) fn can_be_chance(&self) -> bool {
        matches!(self, Self::Refused(_) | Self::RepeatedAfterExpiry | Self::Overtaken)
    }

    /// Whether Klamm must not do it even where Kafka does.
    pub(crate) fn is_loss(&self) -> bool {
        matches!(self, Self::Lost | Self::LostAfterPurge)
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Stored {
    pub(crate) number: usize,
    pub(crate) timestamp: i64,
}

#[derive(Clone, Default, Debug)]
pub(crate) struct Record {
    pub(crate) topic: usize,
    /// Its key, and how often its topic had grown. These choose the partition.
    route: (u64, usize),
    pub(crate) timestamp: Option<i64>,
    pub(crate) is_invalid: bool,
    /// The instance of the producer.
    producer: usize,
    /// How often franz-go had been made to forget the topic's sequence numbers.
    purges: usize,
    transaction: Option<usize>,
    /// The program has given it up before its answer came.
    is_cancelled: bool,
    /// It was sent before its topic was created again.
    is_deleted: bool,
    has_failed: bool,
    /// Its partition and offset. The offset is negative if the client does not know it.
    acknowledged: Option<(i32, i64)>,
}

/// What the application knows about the end of a transaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Outcome {
    /// It has not asked for a commit.
    Aborted,
    Unknown,
    Committed,
}

#[derive(Default)]
pub(crate) struct Ledger {
    /// The topics that are never deleted. Only in these does an offset always mean the same record.
    lasting: &'static [usize],
    is_impatient: bool,
    records: Vec<Record>,
    transactions: Vec<Outcome>,
    open_transaction: Option<usize>,
    /// The open transaction has a failed record or is past its timeout, so its calls may fail.
    is_doomed: bool,
    /// A record of the open transaction has failed, for whatever reason.
    pub(crate) has_failed_record: bool,
    /// The current producer has had a transaction past its timeout.
    has_expired: bool,
    producer: usize,
    purges: [usize; 2],
    pub(crate) growths: [usize; 2],
    has_deleted: bool,
    /// franz-go has forgotten a topic in the open transaction. If it then knows of no record in it, its commit aborts.
    may_abort_silently: bool,
    /// The consumer has left its group, and has no new assignment yet.
    has_left: bool,
    reads: Vec<(Partition, i64, usize)>,
    /// The lowest offset that the consumer may get next.
    floors: BTreeMap<Partition, i64>,
    committed: BTreeMap<Partition, i64>,
    /// The offsets of all commits that may have taken effect.
    attempted: BTreeSet<(Partition, i64)>,
    pub(crate) harms: Harms,
}

impl Ledger {
    pub(crate) fn new(lasting: &'static [usize], is_impatient: bool) -> Self {
        Self { lasting, is_impatient, ..Self::default() }
    }

    pub(crate) fn note(&mut self, harm: Harm, example: String) {
        self.harms.entry(harm).or_insert(example);
    }

    pub(crate) fn on_hung(&mut self, step: String) {
        let is_overtaken = self.records.iter().enumerate().any(|(number, first)| {
            let Some((partition, 0)) = first.acknowledged else { return false };
            self.records[..number].iter().any(|earlier| {
                (earlier.topic, earlier.producer) == (first.topic, first.producer)
                    && earlier.acknowledged.is_none()
                    && !(earlier.has_failed || earlier.is_deleted || earlier.is_cancelled)
                    && self.may_go_to(earlier, partition)
            })
        });
        self.note(if is_overtaken { Harm::Overtaken } else { Harm::Hung }, step);
    }

    /// Each client hashes keys in its own way, so only the records that went the same route show a record's partition.
    fn may_go_to(&self, record: &Record, partition: i32) -> bool {
        let alike =
            self.records.iter().filter(|other| (other.topic, other.route) == (record.topic, record.route));
        let known =
            Vec::from_iter(alike.filter_map(|other| other.acknowledged).map(|(partition, _)| partition));
        known.is_empty() || known.contains(&partition)
    }

    /// Returns the number of the first record.
    pub(crate) fn on_sent(
        &mut self,
        (topic, key): (usize, u64),
        count: usize,
        timestamp: Option<i64>,
        is_invalid: bool,
    ) -> usize {
        let record = Record {
            topic,
            route: (key, self.growths[topic]),
            timestamp,
            is_invalid,
            producer: self.producer,
            purges: self.purges[topic],
            transaction: self.open_transaction,
            ..Record::default()
        };
        self.is_doomed |= is_invalid && self.open_transaction.is_some();
        self.records.extend(std::iter::repeat_n(record, count));
        self.records.len() - count
    }

    pub(crate) fn on_acknowledged(&mut self, number: usize, partition: i32, offset: i64) {
        self.records[number].acknowledged = Some((partition, offset));
    }

    pub(crate) fn on_record_failed(&mut self, number: usize, failure: &Failure) {
        self.records[number].has_failed = true;
        let record = &self.records[number];
        let is_in_transaction = record.transaction.is_some() && record.transaction == self.open_transaction;
        self.has_failed_record |= is_in_transaction;
        // librdkafka empties its queue after another error, which the next call reports.
        if failure.name == "_PURGE_QUEUE" && !record.is_cancelled {
            return;
        }
        // A broker refuses a whole batch for one invalid record.
        let may_share_batch = |other: &Record| {
            other.is_invalid && (other.topic, other.producer) == (record.topic, record.producer)
        };
        let is_about_batch =
            INVALID_RECORD.contains(&&*failure.name) || failure.text.contains("part of a batch");
        // librdkafka reuses the sequence of a batch that it has purged in an abort. Klamm refuses that on purpose.
        let has_left_its_sequence = |other: &Record| {
            other.is_cancelled
                && other.has_failed
                && other.transaction < record.transaction
                && (other.topic, other.producer) == (record.topic, record.producer)
        };
        let is_explained = record.is_invalid
            || record.is_cancelled
            || (is_in_transaction && self.is_doomed)
            || (self.is_impatient && failure.is_retriable)
            || self.is_about_expiry(failure)
            || (is_about_batch && self.records.iter().any(may_share_batch))
            || (failure.name == "UNKNOWN_PRODUCER_ID" && self.records.iter().any(has_left_its_sequence))
            || (!self.lasting.contains(&record.topic) && self.is_about_deletion(failure));
        if !is_explained {
            self.note(Harm::Refused(failure.name.clone()), format!("record {number}: {}", failure.text));
        }
        self.is_doomed |= is_in_transaction;
    }

    /// Notes the error of a call, unless the program has asked for it.
    pub(crate) fn on_call_failed(&mut self, call: &str, failure: &Failure) {
        let needs_transaction = ["send", "flush", "send_offsets", "commit"].contains(&call);
        let is_explained = self.is_about_deletion(failure)
            || self.is_about_expiry(failure)
            || (self.is_doomed && needs_transaction)
            || (call == "send_offsets" && is_about_rebalance(failure))
            // Java's consumer reports that its fetch of the committed offsets has arrived after it has left.
            || (call == "poll" && self.has_left && failure.name == "UnknownMemberIdException");
        if !is_explained {
            self.note(Harm::Refused(failure.name.clone()), format!("{call}: {}", failure.text));
        }
    }

    fn is_about_expiry(&self, failure: &Failure) -> bool {
        self.has_expired && FENCED.contains(&&*failure.name)
    }

    pub(crate) fn is_about_deletion(&self, failure: &Failure) -> bool {
        self.has_deleted && MISSING_TOPIC.contains(&&*failure.name)
    }

    /// The program gives up the records that have no answer yet, of one topic or of all.
    pub(crate) fn on_cancelled(&mut self, topic: Option<usize>) {
        for record in self.records.iter_mut().filter(|record| topic.is_none_or(|topic| topic == record.topic))
        {
            record.is_cancelled = true;
        }
    }

    pub(crate) fn on_sequences_forgotten(&mut self, topic: usize) {
        self.purges[topic] += 1;
        self.may_abort_silently |= self.open_transaction.is_some();
    }

    pub(crate) fn on_producer_closed(&mut self) {
        self.producer += 1;
        self.has_expired = false;
        self.on_transaction_ended();
    }

    /// The program sends nothing more until it has created the topic again.
    pub(crate) fn on_deleted(&mut self, topic: usize) {
        self.has_deleted = true;
        for record in self.records.iter_mut().filter(|record| record.topic == topic) {
            record.is_deleted = true;
        }
    }

    pub(crate) fn on_transaction_begun(&mut self) {
        self.open_transaction = Some(self.transactions.len());
        self.transactions.push(Outcome::Aborted);
    }

    pub(crate) fn on_transaction_expired(&mut self) {
        self.has_expired = true;
        self.is_doomed = true;
    }

    pub(crate) fn set_outcome(&mut self, outcome: Outcome) {
        let outcome =
            if self.may_abort_silently && outcome == Outcome::Committed { Outcome::Unknown } else { outcome };
        self.transactions[self.open_transaction.unwrap()] = outcome;
    }

    pub(crate) fn on_transaction_ended(&mut self) {
        self.open_transaction = None;
        self.is_doomed = false;
        self.has_failed_record = false;
        self.may_abort_silently = false;
    }

    pub(crate) fn on_consumer_opened(&mut self) {
        self.floors = self.committed.clone();
    }

    pub(crate) fn on_left(&mut self) {
        self.has_left = true;
    }

    pub(crate) fn on_assigned(&mut self, at: Partition) {
        self.has_left = false;
        self.on_sought(at, self.committed.get(&at).copied().unwrap_or(0));
    }

    pub(crate) fn on_sought(&mut self, at: Partition, offset: i64) {
        self.floors.entry(at).and_modify(|floor| *floor = offset.min(*floor));
    }

    pub(crate) fn on_read(&mut self, at: Partition, offset: i64, number: usize) {
        self.reads.push((at, offset, number));
        let floor = self.floors.insert(at, offset + 1).unwrap_or(0);
        if offset < floor && self.lasting.contains(&at.0) {
            self.note(Harm::ReadAgain, format!("offset {offset} of {at:?}, where {floor} was due"));
        }
    }

    /// One of the places that were read.
    pub(crate) fn earlier_read(&self, choice: usize) -> Option<(Partition, i64)> {
        let (at, offset, _) = self.reads.get(choice.checked_rem(self.reads.len())?)?;
        Some((*at, *offset))
    }

    /// The offset after the last record that was ever read, for each partition of a lasting topic. It never falls.
    pub(crate) fn progress(&self) -> BTreeMap<Partition, i64> {
        let mut progress = BTreeMap::new();
        for (at, offset, _) in self.reads.iter().filter(|(at, ..)| self.lasting.contains(&at.0)) {
            let end = progress.entry(*at).or_insert(0);
            *end = (offset + 1).max(*end);
        }
        progress
    }

    pub(crate) fn on_commit_attempted(&mut self, offsets: &BTreeMap<Partition, i64>) {
        self.attempted.extend(offsets.clone());
    }

    pub(crate) fn on_committed(&mut self, offsets: BTreeMap<Partition, i64>) {
        self.committed.extend(offsets);
    }

    /// Compares what the application was told with what the cluster has at the end.
    pub(crate) fn check(&mut self, logs: &Logs, offsets: &BTreeMap<Partition, i64>) {
        let mut found = self.check_logs(logs);
        found.extend(self.check_acknowledged(logs));
        found.extend(self.check_reads(logs));
        for at in self.committed.keys().chain(offsets.keys()) {
            let actual = offsets.get(at);
            let acknowledged = self.committed.get(at);
            if actual < acknowledged || actual.is_some_and(|offset| !self.attempted.contains(&(*at, *offset)))
            {
                found.push((
                    Harm::WrongOffset,
                    format!("{at:?} has {actual:?} after a commit of {acknowledged:?}"),
                ));
            }
        }
        for (harm, example) in found {
            self.note(harm, example);
        }
    }

    fn outcome(&self, record: &Record) -> Outcome {
        record.transaction.map_or(Outcome::Committed, |transaction| self.transactions[transaction])
    }

    fn check_logs(&self, logs: &Logs) -> Vec<(Harm, String)> {
        let mut found = Vec::new();
        let mut seen = BTreeSet::new();
        for (at, log) in logs {
            let mut last_acknowledged = None;
            for (offset, &Stored { number, timestamp }) in log {
                let record = &self.records[number];
                let mut note =
                    |harm| found.push((harm, format!("record {number} at offset {offset} of {at:?}")));
                if !seen.insert(number) {
                    let has_failed =
                        |earlier: &Record| earlier.has_failed && earlier.producer == record.producer;
                    let follows_expiry = self.is_impatient && self.records[..number].iter().any(has_failed);
                    note(if follows_expiry { Harm::RepeatedAfterExpiry } else { Harm::Repeated });
                } else if record.acknowledged.is_some() && last_acknowledged.replace(number) > Some(number) {
                    note(Harm::Reordered);
                }
                if record.timestamp.is_some_and(|sent| sent != timestamp) {
                    note(Harm::Altered);
                }
                if self.outcome(record) == Outcome::Aborted {
                    note(Harm::AbortedIsVisible);
                }
            }
        }
        found
    }

    fn check_acknowledged(&self, logs: &Logs) -> Vec<(Harm, String)> {
        let stored: BTreeSet<_> = logs.values().flat_map(BTreeMap::values).map(|it| it.number).collect();
        let visible: BTreeSet<_> = stored.iter().map(|number| self.records[*number].transaction).collect();
        let mut found = Vec::new();
        for (number, record) in self.records.iter().enumerate().filter(|(_, record)| !record.is_deleted) {
            let Some((partition, offset)) = record.acknowledged else { continue };
            let there = logs.get(&(record.topic, partition)).and_then(|log| log.get(&offset));
            let is_at_earlier_record = there
                .map(|there| &self.records[there.number])
                .is_some_and(|earlier| earlier.producer == record.producer && earlier.purges < record.purges);
            let harm = match (stored.contains(&number), self.outcome(record)) {
                (true, _) if offset >= 0 && there.is_none_or(|it| it.number != number) => Harm::Altered,
                (false, Outcome::Committed) if is_at_earlier_record => Harm::LostAfterPurge,
                (false, Outcome::Committed) => Harm::Lost,
                (false, Outcome::Unknown) if visible.contains(&record.transaction) => {
                    if is_at_earlier_record { Harm::LostAfterPurge } else { Harm::Torn }
                }
                _ => continue,
            };
            found.push((
                harm,
                format!("record {number}, acknowledged at {offset} of {:?}", (record.topic, partition)),
            ));
        }
        found
    }

    fn check_reads(&self, logs: &Logs) -> Vec<(Harm, String)> {
        let mut found = Vec::new();
        let mut ends = BTreeMap::new();
        for (at, offset, number) in &self.reads {
            let mut note =
                |harm| found.push((harm, format!("read record {number} at offset {offset} of {at:?}")));
            if self.outcome(&self.records[*number]) == Outcome::Aborted {
                note(Harm::AbortedIsVisible);
            } else if self.lasting.contains(&at.0) {
                let end = ends.entry(at).or_insert(0);
                if logs[at].get(offset).is_none_or(|stored| stored.number != *number) {
                    note(Harm::ReadUnstored);
                } else if *end < *offset && logs[at].range(*end..*offset).next().is_some() {
                    note(Harm::Skipped);
                }
                *end = (offset + 1).max(*end);
            }
        }
        found
    }
}

pub(crate) fn is_about_rebalance(failure: &Failure) -> bool {
    REBALANCING.contains(&&*failure.name)
}

#[cfg(test)]
mod tests {
    use super::*;

    const AT: Partition = (0, 0);

    /// A ledger with the records 0, 1 and 2, acknowledged at those offsets.
    fn three_records(transaction: Option<Outcome>) -> Ledger {
        let mut ledger = Ledger::new(&[0], false);
        if let Some(outcome) = transaction {
            ledger.on_transaction_begun();
            ledger.set_outcome(outcome);
        }
        ledger.on_sent((0, 0), 3, Some(1), false);
        (0..3).for_each(|number| ledger.on_acknowledged(number, 0, number as i64));
        ledger
    }

    fn harms(mut ledger: Ledger, log: &[usize], committed: Option<i64>) -> Vec<Harm> {
        let log = (0..).zip(log.iter().map(|number| Stored { number: *number, timestamp: 1 }));
        ledger.check(
            &[(AT, log.collect())].into(),
            &committed.map(|offset| (AT, offset)).into_iter().collect(),
        );
        ledger.harms.into_keys().collect()
    }

    #[test]
    fn harms_in_the_log_are_found() {
        let of = |transaction, log| harms(three_records(transaction), log, None);
        assert_eq!(of(None, &[0, 1, 2]), []);
        assert_eq!(of(None, &[0, 1]), [Harm::Lost]);
        assert_eq!(of(None, &[0, 1, 2, 1]), [Harm::Repeated]);
        assert_eq!(of(None, &[0, 2, 1]), [Harm::Reordered, Harm::Altered]);
        assert_eq!(of(Some(Outcome::Committed), &[]), [Harm::Lost]);
        assert_eq!(of(Some(Outcome::Aborted), &[0]), [Harm::AbortedIsVisible]);
        assert_eq!(of(Some(Outcome::Unknown), &[]), []);
        assert_eq!(of(Some(Outcome::Unknown), &[0]), [Harm::Torn]);
    }

    #[test]
    fn a_loss_is_put_down_to_a_purge_only_at_the_offset_of_an_earlier_record() {
        for (offset, expected) in
            [(2, vec![Harm::LostAfterPurge]), (-1, vec![Harm::Lost]), (3, vec![Harm::Lost])]
        {
            let mut ledger = three_records(None);
            ledger.on_sequences_forgotten(0);
            let number = ledger.on_sent((0, 0), 1, None, false);
            ledger.on_acknowledged(number, 0, offset);
            assert_eq!(harms(ledger, &[0, 1, 2], None), expected);
        }
    }

    #[test]
    fn a_hang_is_put_down_to_the_order_only_if_a_later_record_is_the_first_in_its_log() {
        for (partition, offset, expected) in [(0, 0, Harm::Overtaken), (0, 7, Harm::Hung), (1, 0, Harm::Hung)]
        {
            let mut ledger = Ledger::new(&[0], false);
            ledger.on_sent((0, 0), 2, None, false);
            ledger.on_acknowledged(0, 0, 5);
            ledger.on_sent((0, 1), 1, None, false);
            ledger.on_acknowledged(2, partition, offset);
            ledger.on_hung(String::new());
            assert_eq!(Vec::from_iter(ledger.harms.into_keys()), [expected]);
        }
    }

    #[test]
    fn a_reused_sequence_is_expected_only_after_an_abort_has_purged_a_record_of_that_topic() {
        let failure =
            |name: &str| Failure { name: name.to_owned(), is_retriable: false, text: String::new() };
        for (is_purged, topic, is_harm) in [(true, 0, false), (true, 1, true), (false, 0, true)] {
            let mut ledger = Ledger::new(&[0, 1], false);
            ledger.on_transaction_begun();
            ledger.on_sent((0, 0), 1, None, false);
            ledger.on_cancelled(None);
            if is_purged {
                ledger.on_record_failed(0, &failure("_PURGE_QUEUE"));
            } else {
                ledger.on_acknowledged(0, 0, 0);
            }
            ledger.on_transaction_ended();
            ledger.on_transaction_begun();
            ledger.on_sent((topic, 0), 1, None, false);
            ledger.on_record_failed(1, &failure("UNKNOWN_PRODUCER_ID"));
            assert_eq!(!ledger.harms.is_empty(), is_harm, "purged: {is_purged}, topic {topic}");
        }
    }

    #[test]
    fn harms_of_the_consumer_are_found() {
        let of = |reads: &[(i64, usize)]| {
            let mut ledger = three_records(None);
            reads.iter().for_each(|(offset, number)| ledger.on_read(AT, *offset, *number));
            harms(ledger, &[0, 1, 2], None)
        };
        assert_eq!(of(&[(0, 0), (1, 1)]), []);
        assert_eq!(of(&[(0, 0), (2, 2)]), [Harm::Skipped]);
        assert_eq!(of(&[(0, 0), (0, 0)]), [Harm::ReadAgain]);
        assert_eq!(of(&[(0, 1)]), [Harm::ReadUnstored]);
    }

    #[test]
    fn the_group_ends_with_its_last_commit_or_a_later_attempt() {
        for (offset, is_right) in [(None, false), (Some(1), true), (Some(2), true), (Some(3), false)] {
            let mut ledger = three_records(None);
            ledger.on_commit_attempted(&[(AT, 1)].into());
            ledger.on_committed([(AT, 1)].into());
            ledger.on_commit_attempted(&[(AT, 2)].into());
            assert_eq!(harms(ledger, &[0, 1, 2], offset).is_empty(), is_right, "{offset:?}");
        }
    }
}
