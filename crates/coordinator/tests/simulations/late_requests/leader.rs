//! The leader of a partition: a real log, and the questions to the coordinator before a transaction's first
//! write.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use klamm_coordinator::transaction::{MarkerAttempt, MarkerFence, PendingMarkers, Producer};
use klamm_log::fs::{LogFs as _, MemoryFs};
use klamm_log::{
    AppendError, AppendOrigin, FetchIsolation, FileCache, FlushPoint, Log, LogConfig, LogDir, OpenOptions,
    ProducerError, ProducerLimits, TransactionGuard,
};
use klamm_protocol::ErrorCode;
use klamm_record::{BatchBuilder, Batches, Compression, EndTxnMarker, NewRecord, TransactionResult};
use klamm_types::{
    CoordinatorEpoch, LeaderEpoch, Offset, PartitionId, ProducerEpoch, ProducerId, Timestamp, TopicId,
    TopicName, TopicPartition,
};

use super::group::Group;

pub(crate) const TOPIC: TopicId = TopicId([7; 16]);
/// The name of the topic at the start, which its directories keep.
const FIRST_NAME: &str = "orders";
const EPOCH: LeaderEpoch = LeaderEpoch(1);
const NOW: Timestamp = Timestamp(1_766_000_000_000);

/// One record of a producer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Write {
    pub(crate) producer: Producer,
    pub(crate) sequence: i32,
    pub(crate) value: u64,
}

impl Write {
    /// The values of a transaction start at its number times this.
    pub(crate) const VALUES_PER_TRANSACTION: u64 = 100;

    pub(crate) fn transaction(&self) -> u64 {
        self.value / Self::VALUES_PER_TRANSACTION
    }
}

pub(crate) struct Leader {
    pub(crate) at: TopicPartition,
    /// Rises with each restart.
    pub(crate) life: u32,
    fs: Arc<MemoryFs>,
    log: Arc<Log>,
    /// The group whose offsets the partition holds.
    group: Option<Group>,
    fence: MarkerFence,
}

impl Leader {
    pub(crate) fn new(number: i32) -> Self {
        let fs = MemoryFs::new();
        fs.create_dir_all(Path::new("/data")).unwrap();
        let at = TopicPartition::new(TopicName::new(FIRST_NAME).unwrap(), PartitionId(number));
        let fs = Arc::new(fs);
        let log = open(&fs, &at, Offset::ZERO);
        Self {
            at,
            life: 0,
            fs,
            log,
            group: (number == 0).then(|| Group::new(NOW)),
            fence: MarkerFence::default(),
        }
    }

    /// The next leader: it knows only what the log says.
    pub(crate) fn restarted(self) -> Self {
        let Self { at, life, fs, log, group, .. } = self;
        let end = log.log_end_offset();
        drop(log);
        let log = open(&fs, &at, end);
        assert_eq!(log.log_end_offset(), end);
        Self { at, life: life + 1, fs, log, group, fence: MarkerFence::default() }
    }

    /// The leader epoch in the metadata.
    pub(crate) fn epoch(&self) -> LeaderEpoch {
        LeaderEpoch(self.life.cast_signed())
    }

    pub(crate) fn admits(&mut self, attempt: &MarkerAttempt) -> bool {
        self.fence.advance_to(attempt);
        self.fence.admits(attempt, self.epoch())
    }

    pub(crate) fn end_offset(&self) -> Offset {
        self.log.log_end_offset()
    }

    /// The producers with an open transaction here.
    pub(crate) fn open_producers(&self) -> Vec<ProducerId> {
        let producers = self.log.producers().into_iter();
        producers.filter(|(_, entry)| entry.txn_first_offset.is_some()).map(|(id, _)| id).collect()
    }

    /// Whether the coordinator must be asked before this write, with the guard to pass then.
    pub(crate) fn begin(&self, write: &Write) -> Result<Option<TransactionGuard>, ErrorCode> {
        let begun = self.log.begin_transaction(write.producer.id, ProducerEpoch(write.producer.epoch));
        begun.map_err(|_| ErrorCode::InvalidProducerEpoch)
    }

    pub(crate) fn append(&mut self, write: &Write, guard: Option<TransactionGuard>) -> ErrorCode {
        let Write { producer, sequence, value } = write;
        let mut builder = BatchBuilder::new(Compression::NONE);
        builder.append(&NewRecord::new(NOW, None, Some(&value.to_be_bytes()))).unwrap();
        let builder = builder.producer(producer.id, ProducerEpoch(producer.epoch), *sequence);
        let bytes = builder.transactional().build().unwrap();
        let appended = self.log.append_as_leader(&bytes, EPOCH, AppendOrigin::Transaction(guard), NOW);
        self.log.advance_high_watermark(self.log.log_end_offset());
        if let Ok(info) = &appended
            && !info.is_duplicate
        {
            self.change_group(|group| group.on_write(info.first_offset, write));
        }
        match appended {
            Ok(_) => ErrorCode::None,
            Err(AppendError::Producer(error)) => match error {
                ProducerError::Fenced { .. } => ErrorCode::InvalidProducerEpoch,
                ProducerError::OutOfOrderSequence { .. } => ErrorCode::OutOfOrderSequenceNumber,
                _ => ErrorCode::InvalidTxnState,
            },
            Err(error) => panic!("{write:?}: {error}"),
        }
    }

    /// Whether the partition needs no marker any more.
    pub(crate) fn mark(&mut self, pending: &PendingMarkers, coordinator_epoch: i32) -> bool {
        let result = if pending.committed { TransactionResult::Commit } else { TransactionResult::Abort };
        let marker = EndTxnMarker { result, coordinator_epoch: CoordinatorEpoch(coordinator_epoch) };
        let epoch = ProducerEpoch(pending.producer.epoch);
        let batch = marker.batch(pending.producer.id, epoch, NOW, EPOCH).unwrap();
        let origin =
            if pending.bumps_epoch { AppendOrigin::EndOfTransaction } else { AppendOrigin::Internal };
        let appended = self.log.append_as_leader(&batch, EPOCH, origin, NOW);
        self.log.advance_high_watermark(self.log.log_end_offset());
        if let Ok(info) = &appended {
            self.change_group(|group| {
                group.on_marker(info.first_offset, pending.producer.id, pending.committed);
            });
        }
        match appended {
            // A newer epoch has written here, so this transaction has ended.
            Ok(_) | Err(AppendError::Producer(ProducerError::Fenced { .. })) => true,
            Err(AppendError::Producer(ProducerError::CoordinatorFenced { .. })) => false,
            Err(error) => panic!("{pending:?}: {error}"),
        }
    }

    /// Applies an append to the group, and compares the group with the log.
    fn change_group(&mut self, change: impl FnOnce(&mut Group)) {
        if let Some(mut group) = self.group.take() {
            change(&mut group);
            group.check(self.committed().pop(), self.is_stable());
            self.group = Some(group);
        }
    }

    /// Whether no transaction is open here.
    pub(crate) fn is_stable(&self) -> bool {
        self.log.last_stable_offset() == self.log.log_end_offset()
    }

    /// The values that a reader of committed records sees, which skips aborted ones as Kafka's clients do.
    pub(crate) fn committed(&self) -> Vec<u64> {
        let (mut values, mut next) = (Vec::new(), Offset::ZERO);
        loop {
            // Small reads, so that a transaction reaches over several.
            let read = self.log.read(next, 300, FetchIsolation::LastStable).unwrap();
            let Some(slice) = read.slice else { return values };
            let (mut coming, mut open) = (read.aborted.into_iter().peekable(), BTreeSet::new());
            let bytes = slice.to_vec().unwrap();
            // The last batch of a read may be cut.
            for batch in Batches::new(&bytes).map_while(Result::ok) {
                let header = batch.header();
                next = header.next_offset();
                while let Some(aborted) = coming.next_if(|one| one.first_offset <= header.last_offset()) {
                    open.insert(aborted.producer_id);
                }
                if header.attributes().is_control() {
                    open.remove(&header.producer_id());
                } else if !open.contains(&header.producer_id()) {
                    let mut records = batch.records(1 << 20).unwrap();
                    while let Some(record) = records.next_record().unwrap() {
                        values.push(u64::from_be_bytes(record.value.unwrap().try_into().unwrap()));
                    }
                }
            }
        }
    }
}

fn open(fs: &Arc<MemoryFs>, at: &TopicPartition, high_watermark: Offset) -> Arc<Log> {
    let options = OpenOptions {
        log_dir: LogDir::new(Arc::<MemoryFs>::clone(fs), Path::new("/data"), FileCache::new(100)),
        partition: TopicPartition::new(TopicName::new(FIRST_NAME).unwrap(), at.partition),
        topic_id: Some(TOPIC),
        config: Arc::new(LogConfig::default()),
        producers: ProducerLimits::default(),
        flush_point: FlushPoint::Known(Offset::ZERO),
        log_start_offset: Offset::ZERO,
        high_watermark,
        now: NOW,
    };
    Log::open(options).unwrap().0
}
