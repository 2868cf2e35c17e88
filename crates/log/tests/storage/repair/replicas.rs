//! Replicas of one partition on disks in memory, their damage, and a consumer.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use klamm_log::fs::{LogFs, MemoryFs, OpenMode, write_all_at, write_file};
use klamm_log::{
    AppendOrigin, DamagedRange, FetchIsolation, FileKind, Log, LogConfig, LogManager, ManagerOptions,
    RangeRead, ReadError, RepairError, RepairSource, Repaired,
};
use klamm_record::{Batches, TransactionResult};
use klamm_types::{BrokerEpoch, BrokerId, LeaderEpoch, Offset, SplitMix64, Timestamp, TopicId};

use crate::batches::{DataBatch, Writer, marker};
use crate::node::partition;

pub(crate) const NOW: Timestamp = Timestamp(1_000_000);
pub(crate) const DIR: &str = "/data/orders-3";

/// The key and the value of each record, by offset.
pub(crate) type Records = BTreeMap<i64, (Vec<u8>, Option<Vec<u8>>)>;

pub(crate) struct Replica {
    pub(crate) fs: MemoryFs,
    pub(crate) log: Arc<Log>,
    config: LogConfig,
    manager: LogManager,
}

impl Replica {
    pub(crate) fn open(fs: MemoryFs, config: &LogConfig) -> Self {
        let mut options = ManagerOptions::new(vec!["/data".into()], BrokerId(1), "cluster");
        options.flush_threads_per_dir = 1;
        options.recovery_threads_per_dir = 1;
        let shared = Arc::new(config.clone());
        let (manager, _) = LogManager::open(Arc::new(fs.clone()), options, &|_| shared.clone(), NOW).unwrap();
        let create = || manager.create(&partition(), TopicId([7; 16]), shared.clone(), NOW).unwrap();
        let log = manager.get(&partition()).unwrap_or_else(create);
        Self { fs, log, config: config.clone(), manager }
    }

    /// A replica with these batches, all committed.
    pub(crate) fn with_batches(batches: &[Vec<u8>], config: &LogConfig) -> Self {
        let replica = Self::open(MemoryFs::new(), config);
        for batch in batches {
            replica.log.append_as_follower(batch, NOW).unwrap();
        }
        replica.log.flush().unwrap();
        replica.log.advance_high_watermark(replica.log.log_end_offset());
        replica
    }

    pub(crate) fn tick(&self, now: Timestamp) {
        self.manager.tick(now).unwrap();
    }

    pub(crate) fn close(&self) {
        self.manager.close(BrokerEpoch(1)).unwrap();
    }

    /// Another process on a copy of the disk, which `change` has worked on.
    pub(crate) fn restarted(&self, change: impl FnOnce(&MemoryFs)) -> Self {
        let fs = self.fs.crash_point().process_kill();
        change(&fs);
        Self::open(fs, &self.config)
    }

    /// Repairs what is known or suspected.
    pub(crate) fn repair(&self, peers: &mut Peers<'_>) -> Result<Repaired, RepairError> {
        let mut done = Repaired::default();
        self.log.examine_suspects()?;
        if self.log.needs_repair() {
            self.log.repair(peers, &mut done, NOW)?;
        }
        Ok(done)
    }

    pub(crate) fn scrub(&self) {
        let mut next = Some(Offset::ZERO);
        while let Some(from) = next {
            next = self.log.scrub(from, Timestamp(i64::MAX), &mut ()).unwrap();
        }
    }
}

#[derive(Default)]
pub(crate) struct Peers<'a> {
    /// `None` for one that does not respond.
    pub(crate) logs: Vec<Option<&'a Log>>,
    pub(crate) accepted: Option<DamagedRange>,
}

impl<'a> Peers<'a> {
    pub(crate) fn new(replicas: impl IntoIterator<Item = &'a Replica>) -> Self {
        Self { logs: replicas.into_iter().map(|replica| Some(&*replica.log)).collect(), accepted: None }
    }
}

impl RepairSource for Peers<'_> {
    fn peers(&self) -> usize {
        self.logs.len()
    }

    fn read(&mut self, peer: usize, offset: Offset) -> RangeRead {
        let Some(log) = self.logs[peer] else { return RangeRead::Unavailable };
        // A broker examines its suspects within a second.
        if log.read_range(offset) == RangeRead::Unavailable {
            log.examine_suspects().unwrap();
        }
        log.read_range(offset)
    }

    fn is_in_sync(&self, _peer: usize) -> bool {
        true
    }

    fn is_loss_accepted(&self, range: DamagedRange) -> bool {
        self.accepted.is_some_and(|accepted| accepted.start <= range.start && range.end <= accepted.end)
    }
}

pub(crate) fn config(segment_bytes: u32) -> LogConfig {
    LogConfig { segment_bytes, index_interval_bytes: 300, retention_ms: None, ..LogConfig::default() }
}

/// The batches of a leader: several epochs, an idempotent producer, and two whose transactions overlap.
pub(crate) fn history(random: &mut SplitMix64) -> Vec<Vec<u8>> {
    let leader = Replica::open(MemoryFs::new(), &config(1 << 20));
    let mut writers = [0, 1, 2].map(|id| Writer { id, epoch: 0, sequence: 0, transactional: id > 0 });
    let mut open = BTreeSet::new();
    let append = |bytes: &[u8], step: i64, origin| {
        leader.log.append_as_leader(bytes, LeaderEpoch(step as i32 / 13), origin, NOW).unwrap();
    };
    for step in 0..64 {
        let writer = &mut writers[if step < 60 { random.below(3) } else { step as u64 % 3 } as usize];
        if (step >= 60 || random.below(3) == 0) && open.remove(&writer.id) {
            let result = [TransactionResult::Abort, TransactionResult::Commit][random.below(2) as usize];
            append(&marker(*writer, result, 0, NOW.0 + step), step, AppendOrigin::Internal);
        } else if step < 60 {
            let records = 1 + random.below(3) as usize;
            let batch =
                DataBatch { records, value_len: 20, timestamp: NOW.0 + step, producer: Some(*writer) };
            append(&batch.build(random), step, AppendOrigin::Client);
            writer.sequence += records as i32;
            open.extend(writer.transactional.then_some(writer.id));
        }
    }
    let bytes = leader.log.read(Offset::ZERO, 1 << 20, FetchIsolation::LogEnd).unwrap().slice.unwrap();
    Batches::new(&bytes.to_vec().unwrap()).map(|batch| batch.unwrap().bytes().to_vec()).collect()
}

/// Reads like a `read_committed` consumer that checks no checksum, from `next` to the last stable offset.
pub(crate) fn consume(log: &Log, next: &mut i64, records: &mut Records) -> Result<(), ReadError> {
    loop {
        let read = log.read(Offset(*next), 700, FetchIsolation::LastStable)?;
        let Some(slice) = read.slice else { return Ok(()) };
        let bytes = slice.to_vec()?;
        for batch in Batches::new(&bytes).map_while(Result::ok) {
            let is_aborted = read.aborted.iter().any(|txn| {
                txn.producer_id == batch.producer_id()
                    && (txn.first_offset..txn.last_offset).contains(&batch.base_offset())
            });
            let mut visible = batch.records(1 << 20).unwrap();
            while let Some(record) = visible.next_record().unwrap() {
                if !is_aborted && !batch.attributes().is_control() && record.offset.0 >= *next {
                    records.insert(
                        record.offset.0,
                        (record.key.unwrap().to_vec(), record.value.map(<[u8]>::to_vec)),
                    );
                }
            }
            *next = batch.next_offset().0;
        }
    }
}

pub(crate) fn all_records(log: &Log) -> Result<Records, ReadError> {
    let mut records = Records::new();
    consume(log, &mut { log.log_start_offset().0 }, &mut records)?;
    Ok(records)
}

/// The files with batches, oldest first.
pub(crate) fn segments(fs: &MemoryFs) -> Vec<PathBuf> {
    files(fs, DIR).into_iter().filter(|path| path.extension().is_some_and(|ending| ending == "log")).collect()
}

pub(crate) fn base_of(segment: &Path) -> Offset {
    FileKind::parse_path(segment).unwrap().0
}

/// The files in `dir` that are not empty, except those with an identity, whose damage needs an operator.
pub(crate) fn files(fs: &MemoryFs, dir: &str) -> Vec<PathBuf> {
    let entries = fs.list(Path::new(dir)).unwrap().into_iter();
    let is_identity =
        |name: &str| ["partition.metadata", "meta.properties", ".kafka_cleanshutdown"].contains(&name);
    let files = entries.filter(|entry| entry.stat.len > 0 && !is_identity(&entry.name));
    files.map(|entry| Path::new(dir).join(entry.name)).collect()
}

/// Removes what a version without segment lists has not written.
pub(crate) fn as_older_version(fs: &MemoryFs) {
    fs.remove_file(&Path::new(DIR).join("segment-list")).unwrap();
    let text = format!("version: 0\ntopic_id: {}", TopicId([7; 16]));
    write_file(fs, &Path::new(DIR).join("partition.metadata"), text.as_bytes()).unwrap();
}

/// Damages a file in a random way, which it returns.
pub(crate) fn damage(fs: &MemoryFs, path: &Path, random: &mut SplitMix64) -> String {
    let Ok(file) = fs.open(path, OpenMode::Write) else { return String::new() };
    let len = file.len().unwrap();
    let at = random.below(len.max(1));
    let how = match random.below(6) {
        0 => fs.remove_file(path).map(|()| "removed".to_owned()),
        1 => file.set_len(at).map(|()| format!("cut at {at}")),
        2 => write_all_at(file.as_ref(), &vec![0; (len - at).min(200) as usize], at)
            .map(|()| format!("zeros at {at}")),
        kind => {
            // Often in the fields of a batch that its checksum does not cover.
            let mut bytes = vec![0; len as usize];
            file.read_at(&mut bytes, 0).unwrap();
            let sizes = Batches::new(&bytes).map_while(Result::ok).map(|batch| batch.size() as u64);
            let start = sizes
                .scan(0, |end, size| Some(std::mem::replace(end, *end + size)))
                .filter(|s| *s <= at)
                .last();
            let at = start.filter(|_| kind == 3).map_or(at, |start| start + random.below(17));
            let mask = 1 << random.below(8);
            fs.flip(path, at, mask).map(|()| format!("bit {mask} flipped at {at}"))
        }
    };
    format!("{} {}; ", path.display(), how.unwrap())
}
