//! The scrub: finds damage in data that no client reads, before the other copies are lost too.
//!
//! One task for each log directory reads all its logs once per `klamm.log.scrub.interval.ms`, at a limited
//! rate. The log records the damage that it finds, and the repair task copies those offsets. The position is
//! stored in the directory, so a round continues after a restart.

use std::sync::Arc;
use std::time::Duration;

use klamm_log::{Aborted, CleaningError, LogDir, ScrubPosition, Throttle};
use klamm_types::{Offset, Timestamp};

use super::{RepairSettings, Shared};
use crate::blocking::run_blocking;
use crate::partition::PartitionHandle;

/// The scrub skips segments that were written this recently. It would evict them from the page cache, from
/// which consumers probably still read them.
const YOUNG_MS: i64 = 3_600_000;
/// The scrub sleeps this long each time that it has read the bytes which its rate allows in this time.
const SLICE: Duration = Duration::from_millis(20);
/// How often the position is stored.
const STORE_INTERVAL_MS: i64 = 10_000;

/// The scrub of one log directory.
#[derive(Clone)]
pub(super) struct Scrubber {
    shared: Arc<Shared>,
    dir: Arc<LogDir>,
}

impl Scrubber {
    pub(super) fn new(shared: Arc<Shared>, dir: Arc<LogDir>) -> Self {
        Self { shared, dir }
    }

    /// Starts or continues a round whenever one is due, until the broker stops or the directory fails.
    pub(super) async fn run(self) {
        let dir = Arc::clone(&self.dir);
        let mut last = run_blocking(move || ScrubPosition::load(&dir)).await.ok().flatten();
        while self.shared.tick().await && self.dir.check().is_ok() {
            let now = self.shared.clock.wall();
            let interval_ms = self.shared.settings().scrub_interval_ms;
            // A round that seems to have started in the future is not recent: the clock or the file is wrong.
            let is_recent = |last: &ScrubPosition| (0..interval_ms).contains(&now.millis_since(last.started));
            let position = match &last {
                _ if interval_ms == 0 => continue,
                Some(last) if last.next.is_some() => last.clone(),
                Some(last) if is_recent(last) => continue,
                _ => ScrubPosition { started: now, next: None },
            };
            let partitions = self.shared.partitions_in(&self.dir);
            if partitions.is_empty() {
                continue;
            }
            let scrubber = self.clone();
            let round = run_blocking(move || scrubber.round(position, partitions)).await;
            last = Some(round.unwrap_or_else(|error| {
                tracing::error!(%error, "the scrub panicked");
                ScrubPosition { started: now, next: None }
            }));
        }
    }

    /// Continues a round until it ends, the scrub is turned off, or the broker stops. Blocks meanwhile, and
    /// returns the position that it has reached.
    fn round(&self, mut position: ScrubPosition, mut partitions: Vec<PartitionHandle>) -> ScrubPosition {
        partitions.sort_by(|a, b| a.partition().cmp(b.partition()));
        let resumed = position.next.take();
        let mut pace = Pace::new(&self.shared);
        let mut stored_at = self.shared.clock.wall();
        for partition in &partitions {
            let name = partition.partition();
            let mut next = match &resumed {
                Some((first, _)) if name < first => None,
                Some((first, offset)) if name == first => Some(*offset),
                _ => Some(Offset::ZERO),
            };
            while let Some(from) = next {
                let now = self.shared.clock.wall();
                let here = || ScrubPosition { started: position.started, next: Some((name.clone(), from)) };
                if now.millis_since(stored_at) >= STORE_INTERVAL_MS {
                    self.store(&here());
                    stored_at = now;
                }
                match Self::scrub_segment(partition, from, now, &mut pace) {
                    Ok(after) => next = after,
                    Err(Aborted) => {
                        self.store(&here());
                        return here();
                    }
                }
            }
        }
        if pace.bytes > 0 || resumed.is_some() {
            self.store(&position);
            tracing::debug!(dir = %self.dir.path().display(), bytes = pace.bytes, "scrub has read all logs");
        }
        position
    }

    /// Checks the first segment at or after `from`. Returns the offset at which to continue, or `None` if the
    /// scrub is done with this log.
    fn scrub_segment(
        partition: &PartitionHandle,
        from: Offset,
        now: Timestamp,
        pace: &mut Pace<'_>,
    ) -> Result<Option<Offset>, Aborted> {
        pace.on_bytes(0)?;
        let written_before = now.plus_millis(-YOUNG_MS.min(pace.settings.scrub_interval_ms));
        match partition.log().scrub(from, written_before, pace) {
            Ok(next) => Ok(next),
            Err(CleaningError::Aborted) => Err(Aborted),
            Err(error) => {
                tracing::warn!(partition = %partition.partition(), %error, "cannot scrub log");
                Ok(None)
            }
        }
    }

    fn store(&self, position: &ScrubPosition) {
        if let Err(error) = position.store(&self.dir) {
            tracing::debug!(%error, "cannot store the position of the scrub");
        }
    }
}

/// Limits the rate of a scrub. The time of the reads is not counted, so a busy disk slows it down further.
pub(super) struct Pace<'a> {
    shared: &'a Shared,
    settings: RepairSettings,
    /// The bytes that have been read and that no pause has made up for yet.
    owed: u64,
    /// All bytes that this scrub has read.
    bytes: u64,
}

impl<'a> Pace<'a> {
    pub(super) fn new(shared: &'a Shared) -> Self {
        Self { shared, settings: shared.settings(), owed: 0, bytes: 0 }
    }
}

impl Throttle for Pace<'_> {
    fn on_bytes(&mut self, bytes: u64) -> Result<(), Aborted> {
        self.shared.replicas.metrics().scrubbed_bytes.add(bytes);
        self.bytes += bytes;
        self.owed += bytes;
        loop {
            if self.shared.stop.is_cancelled() || self.settings.scrub_interval_ms == 0 {
                return Err(Aborted);
            }
            let per_slice = (self.settings.scrub_bytes_per_second / (1000 / SLICE.as_millis() as u64)).max(1);
            let Some(left) = self.owed.checked_sub(per_slice) else { return Ok(()) };
            std::thread::sleep(SLICE);
            self.owed = left;
            self.settings = self.shared.settings();
        }
    }
}
