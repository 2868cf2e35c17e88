//! Carries out the requests of a mirror's copier on the leader, and keeps all other writers out. The rules
//! are in [`klamm_replica::mirror`].

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use klamm_log::AppendError as LogAppendError;
use klamm_metadata::MetadataImage;
use klamm_record::{BatchHeader, Batches};
use klamm_replica::mirror::{
    MirrorError, MirrorLag, MirrorProgress, MirrorRequest, MirrorWrite, awaited_offsets, is_discarded,
};
use klamm_replica::{Acks, AppendError, AppendId, AppendRequest, Event};
use klamm_types::{LeaderEpoch, MirrorRefusal, MirrorState, Offset, ProducerId};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::lock::Unavailable;
use super::step_io::{MirrorIo, Records, StepIo};
use super::waiting_appends::AppendOutcome;
use super::{AppendFailure, AppendOrigin, PartitionHandle, State, position_of};

/// A copier's request for one partition.
#[derive(Clone, Debug)]
pub struct MirrorAppend {
    /// What the copier reads. It must be the topic's `klamm.mirror.source`.
    pub source: Arc<str>,
    pub expected_end: Option<Offset>,
    pub source_start: Option<Offset>,
    /// Whole batches with the offsets of the source, or nothing.
    pub records: Bytes,
    /// The high watermark of the source. A request without it is not from a running copier.
    pub source_end: Option<Offset>,
    /// How long the commit may take.
    pub timeout: Duration,
}

/// A copier's request that has been written or rejected, and may not be committed yet.
#[derive(Debug)]
#[must_use = "`done` returns the outcome, and moves the log start"]
pub struct PendingMirrorAppend {
    partition: PartitionHandle,
    request: MirrorRequest,
    /// The state in which the leader has decided the request.
    pub state: Option<MirrorState>,
    written: Result<Written, AppendFailure>,
}

#[derive(Debug)]
struct Written {
    end: Offset,
    leader_epoch: LeaderEpoch,
    /// `None` if the log is committed up to `end` already.
    commit: Option<oneshot::Receiver<AppendOutcome>>,
}

#[derive(Debug, Default)]
pub(super) struct MirrorFacts {
    /// What the leader of one epoch has heard from copiers. Most partitions are no mirrors, so it is boxed.
    heard: Mutex<Option<Box<(LeaderEpoch, MirrorProgress)>>>,
    /// The leader epoch since which the partition is copied again, if it is.
    restart_epoch: Mutex<Option<LeaderEpoch>>,
}

impl PendingMirrorAppend {
    /// Waits until the log is committed up to its end after the request, and returns that end.
    pub async fn done(self) -> Result<Offset, AppendFailure> {
        let Written { end, leader_epoch, commit } = self.written?;
        if let Some(commit) = commit {
            commit.await.unwrap_or(Err(AppendError::LogFailed { appended: true }))?;
        }
        let log = self.partition.log();
        if let Some(start) = self.request.log_start(end).filter(|start| *start > log.log_start_offset()) {
            let deleted = log.log_start_offset()..start;
            self.partition.advance_log_start(leader_epoch, start);
            if log.log_start_offset() >= start {
                crate::deletion_log::note(
                    self.partition.partition(),
                    "the source of the mirror",
                    deleted,
                    None,
                );
            }
        }
        Ok(end)
    }
}

impl PartitionHandle {
    /// Writes a copier's batches at their offsets, in the order of the calls. Returns without waiting for
    /// followers or for a sync of the disk.
    pub fn append_mirrored(&self, append: MirrorAppend) -> PendingMirrorAppend {
        let MirrorAppend { source, expected_end, source_start, records, source_end, timeout } = append;
        let first_offset = BatchHeader::parse(&records).ok().map(|first| first.base_offset());
        let request = MirrorRequest { expected_end, source_start, first_offset };
        let pending =
            |state, written| PendingMirrorAppend { partition: self.clone(), request, state, written };
        if self.shared.log.config().mirror.source.as_ref() != Some(&source) {
            return pending(None, Err(MirrorError::OtherSource.into()));
        }
        if let Some(end) = source_end {
            self.with_progress(|progress| {
                progress.on_report(self.now(), self.shared.log.high_watermark(), end);
            });
        }
        let mut count = 0;
        let verified = Batches::new(&records).try_for_each(|batch| {
            let batch = batch?;
            count += u64::try_from(batch.record_count()).unwrap_or(0);
            batch.verify_crc()
        });
        if let Err(error) = verified {
            self.context.metrics.failed_appends.add(1);
            return pending(None, Err(LogAppendError::from(error).into()));
        }
        let bytes = records.len() as u64;
        let step = move |this: &Self, state: &mut State| this.mirror_locked(state, request, records, timeout);
        let (state, written) = self.write(step).unwrap_or_else(|error| {
            (None, Err(AppendError::LogFailed { appended: error == Unavailable::Interrupted }.into()))
        });
        // A request without records changes no counter, so an idle broker stays idle.
        if written.is_ok() {
            self.context.metrics.records_in.add(count);
            self.context.metrics.bytes_in.add(bytes);
            self.traffic.records_in.add(count);
            self.traffic.bytes_in.add(bytes);
        }
        pending(state, written)
    }

    /// Handles a copier's request under the partition's lock. The mirror's state is read under that lock, so
    /// once a request has seen `stopping`, no later one appends as `mirroring`.
    fn mirror_locked(
        &self,
        state: &mut State,
        request: MirrorRequest,
        records: Bytes,
        timeout: Duration,
    ) -> (Option<MirrorState>, Result<Written, AppendFailure>) {
        let config = self.shared.log.config();
        let of_recovery = config.mirror.is_recovery().then_some(MirrorState::Mirroring);
        let Some(mirror_state) = config.mirror.state.or(of_recovery) else {
            return (None, Err(MirrorError::OtherSource.into()));
        };
        state.last_id += 1;
        let id = AppendId(state.last_id);
        let (acks, lease_until) = self.lease_for(Acks::All);
        let deadline = self.context.clock.after(timeout);
        let leader_epoch = Some(state.replica.leader_epoch());
        let append = AppendRequest { id, acks, leader_epoch, deadline, lease_until };
        let are_followers_matched = state.replica.are_followers_matched();
        let mirror = MirrorIo { request, state: mirror_state, are_followers_matched, records, failure: None };
        let mut io = StepIo { id: Some(id), mirror: Some(Box::new(mirror)), ..StepIo::default() };
        self.run(state, Event::AppendRequested(append), &mut io);
        let end = self.shared.log.log_end_offset();
        let written = |commit| Written { end, leader_epoch: state.replica.leader_epoch(), commit };
        let written = match (io.mirror.and_then(|mirror| mirror.failure), io.completed) {
            (Some(failure), _) => Err(failure),
            (None, Some(outcome)) => outcome.map(|_| written(None)).map_err(Into::into),
            (None, None) => Ok(written(Some(self.shared.appends.add(id)))),
        };
        (Some(mirror_state), written)
    }

    /// Carries out the write that the replica has admitted, and returns the event with its result.
    pub(super) fn write_mirrored(&self, id: AppendId, epoch: LeaderEpoch, io: &mut MirrorIo) -> Event {
        let log = &self.shared.log;
        let before = log.log_end_offset();
        let open_transactions = || log.open_transaction_count();
        let written = match io.request.decide(io.state, before, io.are_followers_matched, open_transactions) {
            Ok(MirrorWrite::Nothing) => Ok(()),
            Ok(MirrorWrite::Records) => log.append_mirrored(&io.records, epoch, self.wall()),
            Ok(MirrorWrite::PassGap(end)) => log.pass_gap(end, &io.records, epoch, self.wall()),
            Ok(MirrorWrite::AbortMarkers) => self.abort_open_transactions(epoch),
            Err(error) => {
                io.failure = Some(error.into());
                return Event::AppendDropped { id };
            }
        };
        match written {
            Ok(()) => {}
            Err(error @ (LogAppendError::Storage(_) | LogAppendError::Offline(_))) => {
                tracing::error!(partition = %self.partition, %error, "append failed");
                return Event::LogFailed;
            }
            Err(error) => {
                if matches!(error, LogAppendError::Full(_)) {
                    self.mark_disk_full();
                }
                io.failure = Some(error.into());
            }
        }
        // The replica must learn of the batches that were written before a failure, too.
        if io.failure.is_some() && log.log_end_offset() == before {
            return Event::AppendDropped { id };
        }
        let Range { start, end } = awaited_offsets(before, log.log_end_offset());
        Event::Appended { id, base_offset: start, end_offset: end }
    }

    fn abort_open_transactions(&self, epoch: LeaderEpoch) -> Result<(), LogAppendError> {
        let transactions = self.shared.log.abort_open_transactions(epoch, self.wall())?;
        if transactions > 0 {
            tracing::warn!(
                partition = %self.partition, transactions,
                "aborted the transactions that the source of the mirror has left open"
            );
        }
        Ok(())
    }

    pub(crate) fn set_restart_epoch(&self, epoch: Option<LeaderEpoch>) {
        *self.shared.mirror.restart_epoch.lock() = epoch;
    }

    /// Empties the log before the replica takes a role in `next`, if `klamm mirror restart` has discarded it.
    pub(super) fn maybe_discard_copy(&self, state: &mut State, next: LeaderEpoch) {
        let Some(restart) = *self.shared.mirror.restart_epoch.lock() else { return };
        let log = &self.shared.log;
        let is_news = state.replica.registration().is_none_or(|known| known.leader_epoch < restart);
        if !is_news || state.replica.is_failed() || !is_discarded(restart, next, log.latest_epoch()) {
            return;
        }
        self.give_up_role(state, None);
        let deleted = log.log_start_offset()..log.log_end_offset();
        if let Err(error) = log.truncate_fully_and_start_at(Offset::ZERO, self.wall()) {
            return self.run_event(state, self.fail("empty the log", &error));
        }
        crate::deletion_log::note(self.partition(), "klamm mirror restart", deleted, None);
        let position = position_of(log).expect("an empty log has consistent offsets");
        state.replica.begin_again(state.config, position);
        self.publish_role(state);
    }

    /// Checks whether a mirror accepts a write that is not from its copier. On a follower the check passes,
    /// so that the write fails with the error for a replica that does not lead.
    pub(super) fn admit_writer(
        &self,
        state: &State,
        producer: impl FnOnce() -> ProducerId,
    ) -> Result<(), MirrorRefusal> {
        let config = self.shared.log.config();
        match config.mirror.state {
            None if config.mirror.is_recovery() && state.replica.is_leader() => Err(MirrorRefusal::Recovery),
            Some(mirror) if state.replica.is_leader() => mirror.admit(producer()),
            _ => Ok(()),
        }
    }

    /// How far the partition is behind its source. `None` unless this replica leads a mirror that has not
    /// stopped.
    pub fn mirror_lag(&self) -> Option<MirrorLag> {
        self.shared.log.config().mirror.state.filter(|state| *state != MirrorState::Stopped)?;
        self.with_progress(|progress| progress.lag(self.now(), self.shared.log.high_watermark()))
    }

    /// Like [`mirror_lag`](Self::mirror_lag), with the failure in the mirror's record.
    pub fn mirror_status(&self, image: &MetadataImage) -> Option<MirrorLag> {
        let lag = self.mirror_lag()?;
        let record = image.mirrored_partition(self.topic_id(), self.partition().partition);
        let failure = record.and_then(|record| record.failure).map(|failure| failure.text);
        Some(MirrorLag { failure, ..lag })
    }

    fn with_progress<T>(&self, apply: impl FnOnce(&mut MirrorProgress) -> T) -> Option<T> {
        let role = self.role.load();
        let mut heard = self.shared.mirror.heard.lock();
        heard.take_if(|heard| heard.0 != role.leader_epoch);
        let elected = || Box::new((role.leader_epoch, MirrorProgress::new(role.since)));
        role.is_leader.then(|| apply(&mut heard.get_or_insert_with(elected).1))
    }
}

impl Records {
    /// The producer whose sequences the log checks. A marker has none, so it may end a mirrored transaction.
    pub(super) fn sequenced_producer(&self) -> ProducerId {
        match self.origin {
            AppendOrigin::Client | AppendOrigin::Transaction(_) => {
                BatchHeader::parse(&self.bytes).map_or(ProducerId::NONE, |header| header.producer_id())
            }
            AppendOrigin::Internal | AppendOrigin::EndOfTransaction => ProducerId::NONE,
        }
    }
}
