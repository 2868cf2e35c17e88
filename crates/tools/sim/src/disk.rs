//! A broker's disk in memory, which can crash, fail and be damaged, and on which the real logs are opened.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use klamm_log::fs::{
    CrashPlan, Fate, FaultKind, FaultRule, LogFs as _, MemoryFs, OpenMode, Operation, read_file,
};
use klamm_log::{
    FileCache, FileKind, FlushPoint, Log, LogConfig, LogDir, LogError, OpenOptions, ProducerLimits,
};
use klamm_metadata::DirectoryId;
use klamm_record::Batches;
use klamm_types::{Offset, PartitionId, Timestamp, TopicId, TopicName, TopicPartition};

use crate::chance::Chance;
use crate::quorum::TOPIC;

const DIR: &str = "/data";

/// The disk of one broker, from one start of its process to the next.
#[derive(Debug)]
pub(crate) struct Disk {
    fs: MemoryFs,
    failing: bool,
    was_damaged: bool,
    /// The id of the log directory, which changes when the disk is lost.
    pub(crate) directory: DirectoryId,
}

impl Disk {
    pub(crate) fn empty(chance: &mut Chance) -> Self {
        let mut id = [0; 16];
        id[..8].copy_from_slice(&chance.bits().to_be_bytes());
        id[8..].copy_from_slice(&chance.bits().to_be_bytes());
        let fs = MemoryFs::new();
        fs.create_dir_all(Path::new(DIR)).expect("an empty disk takes a directory");
        fs.sync_dir(Path::new("/")).expect("an empty disk syncs");
        Self { fs, failing: false, was_damaged: false, directory: DirectoryId(id) }
    }

    /// The process ended; the page cache stays. A disk that failed is only trusted again after the machine
    /// was booted: what a failed sync has lost still looks fine in the page cache.
    pub(crate) fn kill_process(&mut self, chance: &mut Chance) {
        if self.failing {
            self.cut_power(chance);
        } else {
            self.fs = self.fs.crash_point().process_kill();
        }
    }

    /// Cuts the power. Writes that no sync covers survive at random.
    pub(crate) fn cut_power(&mut self, chance: &mut Chance) {
        self.failing = false;
        let point = self.fs.crash_point();
        let pending = point.pending().len();
        let plan = match chance.range(0, 4) {
            0 => CrashPlan::nothing_pending(),
            1 => CrashPlan::everything_pending(),
            2 => CrashPlan::first(chance.range(0, pending as u64) as usize),
            3 => CrashPlan::masked(chance.bits()),
            _ => CrashPlan::chosen((0..pending).map(|_| fate(chance)).collect(), Fate::Lost),
        };
        self.fs = point.power_cut(&plan);
    }

    /// From now on every operation of this kind fails, until the machine is booted again.
    pub(crate) fn start_failing(&mut self, operation: Operation) {
        self.failing = true;
        self.fs.add_fault(FaultRule::always(operation, FaultKind::Io));
    }

    /// Removes or shortens a sealed segment below `end`, or flips one of its bits. Returns what it did.
    pub(crate) fn damage(&mut self, log: &Log, end: Offset, chance: &mut Chance) -> Option<String> {
        let dir = Path::new(DIR).join(log.partition().to_string());
        let mut segments = self.fs.list(&dir).ok()?;
        segments.retain(|entry| {
            FileKind::parse_name(&entry.name).is_some_and(|(base, kind)| kind == FileKind::Log && base < end)
        });
        segments.pop();
        let segment = &segments[chance.range(0, segments.len().checked_sub(1)? as u64) as usize];
        let path = dir.join(&segment.name);
        let position = chance.range(0, segment.stat.len.checked_sub(1)?);
        let (how, done) = match chance.range(0, 3) {
            0 => ("removed", self.fs.remove_file(&path)),
            1 => ("cut", self.fs.open(&path, OpenMode::Write).and_then(|file| file.set_len(position))),
            _ => ("flipped", self.fs.flip(&path, position, 1 << chance.range(0, 7))),
        };
        done.expect("a working disk can be damaged");
        self.was_damaged = true;
        Some(format!("{} {how} at byte {position}", path.display()))
    }

    /// Cuts the last segment of a stopped broker's log short, above its stored recovery point and high
    /// watermark, where recovery cannot tell that from a torn write. Returns what it did.
    pub(crate) fn shorten_tail(&self, partition: PartitionId, chance: &mut Chance) -> Option<String> {
        let name = topic_partition(partition);
        let dir = Path::new(DIR).join(name.to_string());
        let is_segment =
            |name: &String| FileKind::parse_name(name).is_some_and(|(_, kind)| kind == FileKind::Log);
        let last = self.fs.list(&dir).ok()?.into_iter().map(|entry| entry.name).filter(is_segment).max()?;
        let path = dir.join(last);
        let bytes = read_file(&self.fs, &path, 1 << 30).ok()?;
        let (log_dir, points) = self.open();
        let high_watermarks = log_dir.load_high_watermarks().expect("a crash leaves the checkpoint whole");
        let promised = points.get(&name).max(high_watermarks.0.get(&name)).copied().unwrap_or(Offset::ZERO);
        let batches = Batches::new(&bytes).map_while(Result::ok);
        let kept = batches.take_while(|batch| batch.header().base_offset() < promised);
        let kept: usize = kept.map(|batch| batch.header().size()).sum();
        if kept >= bytes.len() {
            return None;
        }
        let position = chance.range(kept as u64, bytes.len() as u64 - 1);
        let file = self.fs.open(&path, OpenMode::Write).expect("a working disk opens its files");
        file.set_len(position).and_then(|()| file.sync_data()).expect("a working disk can be damaged");
        Some(format!("{} cut at byte {position} of {}", path.display(), bytes.len()))
    }

    pub(crate) fn is_failing(&self) -> bool {
        self.failing
    }

    /// The directory as a starting process finds it.
    pub(crate) fn open(&self) -> (Arc<LogDir>, BTreeMap<TopicPartition, Offset>) {
        let dir = LogDir::new(Arc::new(self.fs.clone()), Path::new(DIR), FileCache::new(64));
        let points = dir.load_recovery_points().expect("a crash leaves the checkpoint whole");
        dir.load_cleaned_offsets().expect("a crash leaves the checkpoint whole");
        dir.load_high_watermarks().expect("a crash leaves the checkpoint whole");
        (dir, points.0)
    }

    /// Opens or creates the log of a partition.
    pub(crate) fn open_log(
        &self,
        dir: &Arc<LogDir>,
        topic_id: TopicId,
        partition: PartitionId,
        config: LogConfig,
        now: Timestamp,
    ) -> Result<Arc<Log>, LogError> {
        let tp = topic_partition(partition);
        let points = dir.load_recovery_points()?;
        let flush_point = points.0.get(&tp).copied().unwrap_or(Offset::ZERO);
        let high_watermark = dir.load_high_watermarks()?.0.get(&tp).copied().unwrap_or(Offset::ZERO);
        let (log, report) = Log::open(OpenOptions {
            log_dir: Arc::clone(dir),
            log_start_offset: dir.load_log_starts()?.0.get(&tp).copied().unwrap_or(Offset::ZERO),
            partition: tp,
            topic_id: Some(topic_id),
            config: Arc::new(config),
            producers: ProducerLimits::default(),
            flush_point: FlushPoint::Known(flush_point),
            high_watermark,
            now,
        })?;
        assert!(
            self.was_damaged || report.damage.is_empty(),
            "recovery reports damage where nothing rotted: {report:?}"
        );
        Ok(log)
    }
}

/// What happens to an operation that no sync covers.
fn fate(chance: &mut Chance) -> Fate {
    match chance.range(0, 2) {
        0 => Fate::Lost,
        1 => Fate::Kept,
        _ => Fate::Torn { sectors: chance.bits(), extends: chance.per_mille(500) },
    }
}

pub(crate) fn topic_partition(partition: PartitionId) -> TopicPartition {
    TopicPartition::new(TopicName::new(TOPIC).expect("a legal name"), partition)
}
