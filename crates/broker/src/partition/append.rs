//! Appends the records of producers and coordinators on the leader, and waits for their acknowledgement.

use std::time::Duration;

use bytes::Bytes;
use klamm_log::{AppendError as LogAppendError, AppendOrigin, TransactionGuard};
use klamm_replica::{Acknowledged, Acks, AppendError, AppendId, AppendRequest, Event};
use klamm_types::{BrokerId, LeaderEpoch, Offset, ProducerEpoch, ProducerId, Timestamp};
use tokio::sync::oneshot;

use super::held_ack::HeldAck;
use super::lock::Unavailable;
use super::step_io::{Records, StepIo};
use super::waiting_appends::AppendOutcome;
use super::{AppendFailure, PartitionHandle, State};

/// How long after an election a gap in a producer's sequence numbers counts as temporary, in milliseconds.
/// librdkafka needs only one more round trip, since it waits for its in-flight requests after an error.
/// Java's client may wait longer for a leader that does not respond. It then gets the same error as from
/// Kafka, and retries.
const TEMPORARY_GAP_MS: i64 = 3_000;

#[derive(Clone, Copy, Debug)]
pub struct AppendOptions {
    /// When the append counts as acknowledged.
    pub acks: Acks,
    /// How long an append with [`Acks::All`] may wait for the followers. It may wait up to five seconds
    /// longer for this replica's own disk.
    pub timeout: Duration,
    /// If set, the append fails in any other leader epoch. Coordinators set it.
    pub leader_epoch: Option<LeaderEpoch>,
    /// The sender of the records. For clients, sequences are checked and control records rejected.
    pub origin: AppendOrigin,
    /// Set if the caller has rejected an earlier batch of the same producer, which must be appended before
    /// this one.
    pub first_sequence: Option<FirstSequence>,
}

/// The rejected batch that a producer must send again before later ones.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FirstSequence {
    /// The sequence number of the rejected batch. If the log has no state of the producer, it accepts only
    /// this number, where it would otherwise accept any (KIP-360).
    pub sequence: i32,
    /// Whether the caller has rejected that batch, so that the producer is probably sending it again.
    pub is_expected: bool,
}

/// An acknowledged append.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Appended {
    /// The offset of the first record. For a duplicate, the offset at which the batch was first appended.
    pub base_offset: Offset,
    /// The timestamp of the records if `message.timestamp.type` is `LogAppendTime`; otherwise
    /// [`Timestamp::NONE`].
    pub append_time: Timestamp,
    pub log_start_offset: Offset,
}

/// An append that has been written to the log or rejected, and may not be acknowledged yet. During a transfer of the
/// leadership, a rejection waits until clients can find the next leader.
#[derive(Debug)]
#[must_use = "`done` returns whether the append was acknowledged"]
pub struct PendingAppend(Outcome);

#[derive(Debug)]
enum Outcome {
    Known(Result<Appended, AppendFailure>),
    /// It is not written, and will be rejected.
    Delayed(oneshot::Receiver<AppendOutcome>),
    Awaited {
        answer: oneshot::Receiver<AppendOutcome>,
        append_time: Timestamp,
        held: Option<Box<HeldAck>>,
    },
}

impl PendingAppend {
    /// The result, if it is already known: after a rejection, with [`Acks::None`], and usually with
    /// [`Acks::Leader`].
    pub fn known(&self) -> Option<&Result<Appended, AppendFailure>> {
        match &self.0 {
            Outcome::Known(outcome) => Some(outcome),
            Outcome::Delayed(_) | Outcome::Awaited { .. } => None,
        }
    }

    /// Whether it is not written, and its rejection waits for the end of a transfer.
    pub fn is_delayed(&self) -> bool {
        matches!(self.0, Outcome::Delayed(_))
    }

    /// Waits until the append is acknowledged or has failed, at most for [`AppendOptions::timeout`]. The
    /// records may have been appended in spite of an error, unless it [is
    /// definite](AppendFailure::is_definite).
    pub async fn done(self) -> Result<Appended, AppendFailure> {
        match self.0 {
            Outcome::Known(outcome) => outcome,
            Outcome::Delayed(answer) => acknowledged(
                answer.await.unwrap_or(Err(AppendError::LogFailed { appended: false })),
                Timestamp::NONE,
            ),
            Outcome::Awaited { mut answer, append_time, held } => {
                let outcome = match held {
                    None => answer.await,
                    Some(held) => tokio::select! {
                        biased;
                        outcome = &mut answer => outcome,
                        appended = Box::pin(held.released()) => return Ok(appended),
                    },
                };
                acknowledged(outcome.unwrap_or(Err(AppendError::LogFailed { appended: true })), append_time)
            }
        }
    }
}

fn acknowledged(outcome: AppendOutcome, append_time: Timestamp) -> Result<Appended, AppendFailure> {
    let Acknowledged { base_offset, log_start_offset } = outcome?;
    Ok(Appended { base_offset, append_time, log_start_offset })
}

impl PartitionHandle {
    /// Checks `records`, assigns their offsets and writes them to the log, in the order of the calls. Returns
    /// without waiting for followers or for a sync of the disk: [`PendingAppend::done`] waits for these.
    pub fn append(&self, records: Bytes, options: &AppendOptions) -> PendingAppend {
        let bytes = records.len() as u64;
        let outcome = self.try_append(records, options);
        let metrics = &self.context.metrics;
        match &outcome {
            Outcome::Known(Ok(_)) | Outcome::Awaited { .. } => {
                metrics.bytes_in.add(bytes);
                self.traffic.bytes_in.add(bytes);
            }
            Outcome::Known(Err(_)) | Outcome::Delayed(_) => metrics.failed_appends.add(1),
        }
        PendingAppend(outcome)
    }

    /// Must be called before a producer appends to this partition within a transaction. Returns `None` if the
    /// transaction already has records here. Otherwise the caller must verify with the transaction
    /// coordinator that the partition belongs to the transaction, and then pass the guard to the append in
    /// [`AppendOrigin::Transaction`].
    pub fn begin_transaction(
        &self,
        producer: ProducerId,
        epoch: ProducerEpoch,
    ) -> Result<Option<TransactionGuard>, AppendFailure> {
        // The log's lock may be held by a write that hangs.
        let entered =
            if self.shared.disks.current().hangs_in_writes() { Err(Unavailable::Hung) } else { self.enter() };
        let state = entered.map_err(|_| AppendError::LogFailed { appended: false })?;
        self.admit_writer(&state, || producer)?;
        let begun = self.shared.log.begin_transaction(producer, epoch);
        begun.map_err(|error| LogAppendError::Producer(error).into())
    }

    /// Whether this replica leads, and no hung write keeps it from serving its followers.
    pub(crate) fn can_drain(&self) -> bool {
        self.role.load().is_leader && !self.shared.disks.current().hangs_in_writes()
    }

    /// Stops acknowledging with `acks=1`, because `successor` is elected for `epoch` without a transfer, as happens
    /// until the upgrade is finalized. Without an epoch, one of the two is about to stop, and appends go on. Returns whether
    /// there is nothing left to wait for.
    pub fn hand_over(&self, successor: BrokerId, epoch: LeaderEpoch) -> bool {
        // A write that hangs may hold the log's lock, and then no follower is served.
        if self.shared.disks.current().hangs_in_writes() {
            return true;
        }
        let Ok(mut state) = self.enter() else { return true };
        if epoch == LeaderEpoch::NONE {
            return !state.replica.waits_for(successor);
        }
        state.successor_epoch = state.successor_epoch.max(epoch);
        let replica = &state.replica;
        replica.leader_epoch() >= epoch || replica.is_failed() || replica.is_drained_to(successor)
    }

    fn try_append(&self, records: Bytes, options: &AppendOptions) -> Outcome {
        // Check the records before taking the lock, so that other appends do not wait for the decompression.
        // A replica that is not leader will reject the append anyway.
        let is_leader = self.role.load().is_leader;
        let prepared = is_leader.then(|| self.shared.log.prepare(&records, options.origin, self.wall()));
        let options = *options;
        let AppendOptions { origin, first_sequence, .. } = options;
        let first = first_sequence.map(|first| first.sequence);
        let records = Records { bytes: records, origin, first_sequence: first, prepared };
        self.write(move |this, state| this.append_locked(state, records, &options)).unwrap_or_else(|error| {
            let appended = error == Unavailable::Interrupted;
            Outcome::Known(Err(AppendError::LogFailed { appended }.into()))
        })
    }

    fn append_locked(&self, state: &mut State, records: Records, options: &AppendOptions) -> Outcome {
        if let Err(refusal) = self.admit_writer(state, || records.sequenced_producer()) {
            return Outcome::Known(Err(refusal.into()));
        }
        if options.acks == Acks::Leader && state.replica.leader_epoch() < state.successor_epoch {
            return Outcome::Known(Err(AppendError::LeaseExpired.into()));
        }
        let first_sequence = options.first_sequence;
        state.last_id += 1;
        let id = AppendId(state.last_id);
        let (acks, lease_until) = self.lease_for(options.acks);
        let request = AppendRequest {
            id,
            acks,
            leader_epoch: options.leader_epoch,
            deadline: self.context.clock.after(options.timeout),
            lease_until,
        };
        let mut io = StepIo::appending(id, acks, records);
        self.run(state, Event::AppendRequested(request), &mut io);
        let append_time = io.appended.map_or(Timestamp::NONE, |info| info.append_time);
        let outcome = match (io.rejected, io.completed) {
            (Some(rejection), _) => Outcome::Known(Err(
                self.rejected(rejection, first_sequence.is_some_and(|first| first.is_expected))
            )),
            (None, Some(outcome)) => Outcome::Known(acknowledged(outcome, append_time)),
            (None, None) if io.appended.is_none() => Outcome::Delayed(self.shared.appends.add(id)),
            (None, None) => {
                let held = io.appended.filter(|_| options.acks == Acks::Leader).map(|info| {
                    let log_start_offset = self.log().log_start_offset();
                    Box::new(HeldAck {
                        partition: self.clone(),
                        epoch: state.replica.leader_epoch(),
                        appended: Appended { base_offset: info.first_offset, append_time, log_start_offset },
                        end: info.last_offset.next(),
                    })
                });
                Outcome::Awaited { answer: self.shared.appends.add(id), append_time, held }
            }
        };
        if let Some(info) = io.appended.filter(|info| !info.is_duplicate) {
            let records = info.first_offset.distance_to(info.last_offset) + 1;
            self.context.metrics.records_in.add(records);
            self.traffic.records_in.add(records);
        }
        outcome
    }

    /// The error to return for a batch that the log has rejected.
    ///
    /// Producers have several batches in flight. If the previous leader or this one rejected a batch with a
    /// temporary error, the producer sends it again, and the gap before the later batches closes. The
    /// producer must not get `OUT_OF_ORDER_SEQUENCE_NUMBER` for these: librdkafka takes this error as
    /// permanent. In a new epoch, it resends all batches that are not acknowledged, and those that had been
    /// appended would be duplicated.
    fn rejected(&self, rejection: LogAppendError, first_is_expected: bool) -> AppendFailure {
        match rejection {
            LogAppendError::Producer(gap) if gap.is_gap() && (first_is_expected || self.is_new_leader()) => {
                AppendFailure::Early(gap)
            }
            _ => rejection.into(),
        }
    }

    /// Whether producers may still have to resend batches that they sent to the previous leader.
    fn is_new_leader(&self) -> bool {
        let role = self.role.load();
        role.leader_epoch > LeaderEpoch(0) && self.now().millis_since(role.since) < TEMPORARY_GAP_MS
    }
}
