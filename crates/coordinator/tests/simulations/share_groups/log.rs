//! The log of the partition, with transactions, compaction and retention.

use klamm_coordinator::share::partition::Delays;

use super::network::Network;

/// The most offsets that the log ever has.
pub(crate) const OFFSETS_MAX: i64 = 400;
pub(crate) const BATCH_RECORDS_MAX: i64 = 8;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Kind {
    /// Records outside a transaction, or in a committed one.
    Data,
    Undecided,
    Aborted,
    Marker,
}

pub(crate) struct Record {
    pub(crate) timestamp: i64,
    /// The value of the header `klamm-deliver-at`.
    pub(crate) deliver_at: Option<i64>,
}

pub(crate) struct Batch {
    pub(crate) first: i64,
    pub(crate) records: Vec<Record>,
    pub(crate) kind: Kind,
    pub(crate) is_compacted: bool,
}

impl Batch {
    pub(crate) fn end(&self) -> i64 {
        self.first + i64::try_from(self.records.len()).unwrap()
    }

    pub(crate) fn max_timestamp(&self) -> i64 {
        self.records.iter().map(|record| record.timestamp).max().unwrap()
    }
}

#[derive(Default)]
pub(crate) struct Log {
    batches: Vec<Batch>,
    pub(crate) start: i64,
    /// Whether the group has the isolation level `read_committed`.
    pub(crate) reads_committed: bool,
}

impl Log {
    pub(crate) fn end(&self) -> i64 {
        self.batches.last().map_or(0, Batch::end)
    }

    fn last_stable_offset(&self) -> i64 {
        self.batches
            .iter()
            .find(|batch| batch.kind == Kind::Undecided)
            .map_or(self.end(), |batch| batch.first)
    }

    /// The offset up to which the group may read.
    pub(crate) fn readable_end(&self) -> i64 {
        if self.reads_committed { self.last_stable_offset() } else { self.end() }
    }

    pub(crate) fn append(&mut self, network: &mut Network, kind: Kind) {
        let count = if kind == Kind::Marker { 1 } else { 1 + network.below(BATCH_RECORDS_MAX) };
        let wall = network.wall();
        let records = (0..count).map(|_| Record {
            timestamp: wall - 100 + network.below(200),
            deliver_at: network.random.one_in(2).then(|| wall - 500 + network.below(4000)),
        });
        self.batches.push(Batch { first: self.end(), records: records.collect(), kind, is_compacted: false });
    }

    pub(crate) fn end_transaction(&mut self, network: &mut Network) {
        if self.last_stable_offset() < self.end() {
            let kind = if network.random.one_in(2) { Kind::Data } else { Kind::Aborted };
            let undecided = self.batches.iter_mut().filter(|batch| batch.kind == Kind::Undecided);
            undecided.for_each(|batch| batch.kind = kind);
            self.append(network, Kind::Marker);
        }
    }

    /// Removes one of the newer batches.
    pub(crate) fn compact(&mut self, network: &mut Network) {
        let offset = self.last_stable_offset() - 1 - network.below(40);
        if offset >= 0 {
            let index = self.index_of(offset);
            self.batches[index].is_compacted = true;
        }
    }

    pub(crate) fn delete_records(&mut self, network: &mut Network) {
        self.start = self.start.max(self.last_stable_offset() - network.below(80));
    }

    fn index_of(&self, offset: i64) -> usize {
        self.batches.partition_point(|batch| batch.end() <= offset)
    }

    /// The batch that has, or had, this offset.
    pub(crate) fn batch_of(&self, offset: i64) -> &Batch {
        &self.batches[self.index_of(offset)]
    }

    /// What a read at `offset` returns first.
    pub(crate) fn read(&self, offset: i64) -> Option<&Batch> {
        assert!(offset >= self.start, "offset {offset} is deleted");
        let batch = self.batches[self.index_of(offset)..].iter().find(|batch| !batch.is_compacted)?;
        (batch.first < self.readable_end()).then_some(batch)
    }

    /// Whether the offset has no record for the group, and never will have one again.
    pub(crate) fn is_skipped(&self, offset: i64) -> bool {
        let batch = self.batch_of(offset);
        let is_aborted = self.reads_committed && batch.kind == Kind::Aborted;
        offset < self.start || batch.is_compacted || batch.kind == Kind::Marker || is_aborted
    }

    /// The wall time before which the record must not be delivered for the first time.
    pub(crate) fn first_due(&self, offset: i64, delays: &Delays) -> i64 {
        let batch = self.batch_of(offset);
        let record = &batch.records[usize::try_from(offset - batch.first).unwrap()];
        let by_group =
            if delays.delivery_delay_ms > 0 { batch.max_timestamp() + delays.delivery_delay_ms } else { 0 };
        let by_header = record.deliver_at.filter(|_| delays.delivery_delay_max_ms > 0).unwrap_or(0);
        by_group.max(by_header.min(record.timestamp + delays.delivery_delay_max_ms))
    }
}
