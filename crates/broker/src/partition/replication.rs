//! Both sides of replication in a partition: a leader's handling of fetches and of the controller's ISR
//! responses, and a follower's handling of fetch responses. `replication/` has the network code that calls
//! these.

use klamm_log::{FetchIsolation, LogSlice, ReadError};
use klamm_record::{BatchError, Batches};
use klamm_replica::{
    CompactedLog, Event, FetchBounds, FetchError, FetchId, FetchResponse, FetchedRecords, FollowerFetch,
    FollowerFetchId, Input, IsrResponse, ProposalId, RemovalCheck,
};
use klamm_types::{BrokerId, EpochEntry, Offset};

use super::step_io::StepIo;
use super::{FetchOutcome, PartitionHandle};

impl PartitionHandle {
    /// Handles a follower's fetch: records its position, and returns the bounds for
    /// [`read_for_follower`](Self::read_for_follower). If there is nothing to read, hold the response, and
    /// get new bounds from [`check_follower_fetch`](Self::check_follower_fetch) when the partition has
    /// changed ([`watch`](Self::watch) with [`Interest::Anything`](super::Interest::Anything)).
    pub fn on_follower_fetch(&self, fetch: &FollowerFetch) -> Result<FetchBounds, FetchError> {
        let Ok(mut state) = self.enter() else { return Err(FetchError::LogFailed) };
        state.last_id += 1;
        let id = FollowerFetchId(state.last_id);
        let mut io = StepIo::default();
        self.run(&mut state, Event::FollowerFetched { id, fetch: *fetch }, &mut io);
        self.leave(state);
        io.follower.unwrap_or(Err(FetchError::LogFailed))
    }

    /// Records that a follower has flushed more since it sent this fetch.
    pub fn on_follower_flushed(&self, fetch: &FollowerFetch) {
        self.submit(Input::FollowerFlushed(*fetch));
    }

    /// Stops waiting for a follower outside the ISR whose stream has ended.
    pub(crate) fn on_follower_disconnected(&self, follower: BrokerId) {
        if !self.role().in_sync_replicas.contains(&follower)
            && let Ok(mut state) = self.enter()
        {
            self.run_event(&mut state, Event::FollowerDisconnected(follower));
            self.leave(state);
        }
    }

    /// Returns new bounds for a fetch whose response was held, without recording the fetch again.
    pub fn check_follower_fetch(&self, fetch: &FollowerFetch) -> Result<FetchBounds, FetchError> {
        match self.enter() {
            Ok(state) => state.replica.check_fetch(fetch),
            Err(_) => Err(FetchError::LogFailed),
        }
    }

    /// Reads the records for a follower within `bounds`: at least one complete batch if there is one. Takes
    /// no lock, and may read the disk.
    ///
    /// # Errors
    /// [`ReadError::OutOfRange`] means that the log has changed since the bounds were computed. Get new ones
    /// from [`check_follower_fetch`](Self::check_follower_fetch).
    pub fn read_for_follower(
        &self,
        bounds: &FetchBounds,
        bytes_max: usize,
    ) -> Result<Option<LogSlice>, ReadError> {
        let slice = self.shared.log.read(bounds.offset, bytes_max, FetchIsolation::LogEnd)?.slice;
        let bytes = slice.as_ref().map_or(0, LogSlice::len);
        self.context.metrics.replication_bytes_out.add(bytes as u64);
        Ok(slice)
    }

    /// Handles the result of this follower's fetch. With one log directory, records are checked and written
    /// before this returns. After an error the log may be truncated, which waits for the disk, so pass errors
    /// on a blocking thread.
    pub fn on_fetch_answer(&self, id: FetchId, outcome: FetchOutcome) {
        match &outcome {
            FetchOutcome::Records { records, .. } if records.is_empty() => self.complete_fetch(id, outcome),
            FetchOutcome::Records { removed_end, high_watermark, .. }
                if self.compacted().check(*removed_end, *high_watermark) == RemovalCheck::Outdated =>
            {
                // Emptying the log waits for the disk. The replica sends its next fetch only afterwards.
                let partition = self.clone();
                drop(tokio::task::spawn_blocking(move || {
                    partition.write_fetched(move |this| this.complete_fetch(id, outcome));
                }));
            }
            FetchOutcome::Unreachable => self.complete_fetch(id, outcome),
            _ => self.write_fetched(move |this| this.complete_fetch(id, outcome)),
        }
    }

    fn complete_fetch(&self, fetch: FetchId, outcome: FetchOutcome) {
        let (answer, records) = self.fetch_answer(outcome);
        self.submit(Input::FetchCompleted { fetch, answer, records });
    }

    /// Checks a response before the lock is taken. Damaged records count as a missing response.
    fn fetch_answer(&self, outcome: FetchOutcome) -> (FetchResponse, StepIo) {
        let is_acknowledged_unflushed =
            matches!(outcome, FetchOutcome::Records { is_acknowledged: true, .. });
        let (mut records, high_watermark, log_start_offset, removed_end) = match outcome {
            FetchOutcome::Rejected(rejection) => {
                tracing::debug!(partition = %self.partition, ?rejection, "leader rejected the fetch");
                return (FetchResponse::Rejected(rejection), StepIo::default());
            }
            FetchOutcome::Tiered { state, log_start_offset } => {
                return self.tiered_answer(&state, log_start_offset);
            }
            FetchOutcome::Unreachable => return (FetchResponse::Unreachable, StepIo::default()),
            FetchOutcome::Records {
                records,
                high_watermark,
                log_start_offset,
                removed_end,
                is_acknowledged: _,
            } => (records, high_watermark, log_start_offset, removed_end),
        };
        let RemovalCheck::Continue { removed_end } = self.compacted().check(removed_end, high_watermark)
        else {
            tracing::warn!(
                partition = %self.partition, %removed_end,
                "the leader has removed tombstones or markers that this log never had; copying it again"
            );
            return (FetchResponse::Outdated { log_start_offset }, StepIo::default());
        };
        let mut surveyed = match survey(&records) {
            Ok(surveyed) => surveyed,
            Err(error) => {
                self.context.metrics.alarms.add(1);
                tracing::warn!(partition = %self.partition, %error, "leader sent corrupt records");
                return (FetchResponse::Unreachable, StepIo::default());
            }
        };
        records.truncate(surveyed.bytes);
        // The log does not change while a fetch is in flight, and responses to other fetches are ignored.
        let log = &self.shared.log;
        let (start, end) = (log.log_start_offset(), log.log_end_offset());
        let fetched_base = surveyed.epoch_starts.first().map(|first| first.start_offset);
        if let Some(first) = surveyed.epoch_starts.first_mut().filter(|_| start == end) {
            // A log that was restarted may begin within a batch. Only the part from there on concerns the
            // replica.
            first.start_offset = first.start_offset.max(end);
        }
        let described = FetchedRecords {
            end_offset: surveyed.end_offset.unwrap_or(end),
            epoch_starts: surveyed.epoch_starts,
            high_watermark,
            log_start_offset,
        };
        let io =
            StepIo { is_acknowledged_unflushed, ..StepIo::following(records, fetched_base, removed_end) };
        (FetchResponse::Records(described), io)
    }

    /// Handles the controller's response to this leader's proposal of an in-sync set.
    pub fn on_isr_answer(&self, proposal: ProposalId, answer: IsrResponse) {
        tracing::debug!(partition = %self.partition, ?proposal, ?answer, "ISR proposal answered");
        self.submit(Input::IsrProposalCompleted { proposal, answer });
    }

    fn compacted(&self) -> CompactedLog {
        let log = self.log();
        CompactedLog {
            local_start_offset: log.local_start_offset(),
            log_end_offset: log.log_end_offset(),
            removed_end: log.removed_end(),
        }
    }
}

/// A summary of a leader's records.
struct Surveyed {
    /// The size of the complete batches.
    bytes: usize,
    end_offset: Option<Offset>,
    epoch_starts: Vec<EpochEntry>,
}

/// Checks the batches, and finds their epochs and their end. A last batch that is cut off does not count.
fn survey(records: &[u8]) -> Result<Surveyed, BatchError> {
    let mut surveyed = Surveyed { bytes: 0, end_offset: None, epoch_starts: Vec::new() };
    for batch in Batches::new(records) {
        let batch = match batch {
            Err(BatchError::Truncated { .. }) if surveyed.bytes > 0 => break,
            batch => batch?,
        };
        batch.verify_crc()?;
        let header = batch.header();
        let epoch = header.leader_epoch();
        if surveyed.epoch_starts.last().is_none_or(|last| last.epoch != epoch) {
            surveyed.epoch_starts.push(EpochEntry { epoch, start_offset: header.base_offset() });
        }
        surveyed.end_offset = Some(header.next_offset());
        surveyed.bytes += header.size();
    }
    Ok(surveyed)
}
