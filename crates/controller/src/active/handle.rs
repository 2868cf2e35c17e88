//! The handle for sending requests to the active controller.

use std::sync::{Arc, Weak};

use klamm_control::planner::Planner;
use klamm_control::{
    ConfigSchema, ControlConfig, ControlResult, Evidence, Liveness, LogReports, Randomness, StopRequests,
    TrashReports,
};
use klamm_metadata::{MetadataImage, MetadataRecord};
use klamm_types::{BrokerEpoch, BrokerId, Offset, Timestamp};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot, watch};

use super::heartbeats::Heartbeats;
use super::quorum::{QuorumView, VoterChange};
use super::sessions::SessionEvent;
use crate::ControllerError;

/// The queue length for heartbeats and registrations.
const LIFECYCLE_LEN: usize = 1_024;
/// The queue length for other requests.
const CHANGES_LEN: usize = 1_024;

/// How many empty entries are appended between other requests.
const PADDING_STEP: usize = 500;

/// The state that a decision may use.
pub(crate) struct DecisionContext<'a> {
    /// The newest image, which may include uncommitted entries.
    pub(crate) image: &'a MetadataImage,
    pub(crate) config: &'a ControlConfig,
    pub(crate) schema: &'a dyn ConfigSchema,
    pub(crate) liveness: &'a mut Liveness,
    pub(crate) heartbeats: &'a Mutex<Heartbeats>,
    /// Brokers' reports about the logs of partitions without a possible leader.
    pub(crate) log_reports: &'a mut LogReports,
    pub(crate) planner: &'a mut Planner,
    pub(crate) stops: &'a mut StopRequests,
    pub(crate) trash_reports: &'a mut TrashReports,
    pub(crate) randomness: &'a mut dyn Randomness,
    /// The offset of the next entry.
    pub(crate) next_offset: Offset,
    /// Monotonic.
    pub(crate) now: Timestamp,
    /// The cluster's agreed time, by which topics are deleted; `None` if nothing may be deleted by time.
    pub(crate) agreed_time: Option<Timestamp>,
    /// The time for timestamps: this node's clock, unless the brokers' clocks outvote it.
    pub(crate) wall: Timestamp,
}

/// Sends the response once it is committed, with the last offset that it depends on.
pub(crate) type ResponseCallback = Box<dyn FnOnce(Result<Offset, ControllerError>) + Send>;

/// A decision with its encoded entries.
pub(crate) struct PreparedEntries {
    pub(crate) entries: Vec<Vec<MetadataRecord>>,
    pub(crate) answer: ResponseCallback,
}

/// A request whose response type only the sender knows.
pub(crate) trait Request: Send {
    fn decide(self: Box<Self>, context: &mut DecisionContext<'_>) -> PreparedEntries;
    fn reject(self: Box<Self>, error: ControllerError);
}

/// A message to the active controller.
pub(crate) enum Command {
    /// Decide on a request, append the records and respond.
    Decide(Box<dyn Request>),
    /// A session stream has started or ended.
    Session(SessionEvent),
    /// An observation about whether a broker is alive.
    Evidence(BrokerId, BrokerEpoch, Evidence),
    ChangeVoters(VoterChange, oneshot::Sender<Result<(), ControllerError>>),
    /// Return the voters and the progress of all replicas.
    Describe(oneshot::Sender<Result<QuorumView, ControllerError>>),
}

/// The receiving ends. Heartbeats have a separate queue, so that they do not wait behind other requests.
pub(crate) struct Mailboxes {
    pub(crate) lifecycle: mpsc::Receiver<Command>,
    pub(crate) changes: mpsc::Receiver<Command>,
}

#[derive(Clone, Debug)]
pub(crate) struct ControllerHandle {
    lifecycle: mpsc::Sender<Command>,
    changes: mpsc::Sender<Command>,
    /// Has a receiver for each open session stream.
    open_sessions: watch::Sender<()>,
    /// The leadership owns these, so they end with it.
    heartbeats: Arc<Mutex<Weak<Mutex<Heartbeats>>>>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Urgency {
    Lifecycle,
    Change,
}

impl ControllerHandle {
    pub(crate) fn new() -> (Self, Mailboxes) {
        let (lifecycle, lifecycle_mails) = mpsc::channel(LIFECYCLE_LEN);
        let (changes, changes_mails) = mpsc::channel(CHANGES_LEN);
        let open_sessions = watch::Sender::new(());
        (
            Self { lifecycle, changes, open_sessions, heartbeats: Arc::default() },
            Mailboxes { lifecycle: lifecycle_mails, changes: changes_mails },
        )
    }

    /// `None` unless this controller is active.
    pub(crate) fn heartbeats(&self) -> Option<Arc<Mutex<Heartbeats>>> {
        self.heartbeats.lock().upgrade()
    }

    pub(super) fn share_heartbeats(&self, heartbeats: &Arc<Mutex<Heartbeats>>) {
        *self.heartbeats.lock() = Arc::downgrade(heartbeats);
    }

    fn send(&self, urgency: Urgency, command: Command) -> Result<(), ControllerError> {
        let mailbox = match urgency {
            Urgency::Lifecycle => &self.lifecycle,
            Urgency::Change => &self.changes,
        };
        mailbox.try_send(command).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => ControllerError::Overloaded,
            mpsc::error::TrySendError::Closed(_) => ControllerError::Stopped,
        })
    }

    /// Calls `decide` on the newest image and appends its records. Returns the response once they are
    /// committed and applied, with the offset up to which a reader must have applied the log to see the
    /// change.
    pub(crate) async fn change<T: Send + 'static>(
        &self,
        decide: impl FnOnce(&mut DecisionContext<'_>) -> ControlResult<T> + Send + 'static,
    ) -> Result<(Offset, T), ControllerError> {
        self.decide(Urgency::Change, decide).await
    }

    /// Like [`change`](Self::change), for heartbeats and registrations.
    pub(crate) async fn lifecycle<T: Send + 'static>(
        &self,
        decide: impl FnOnce(&mut DecisionContext<'_>) -> ControlResult<T> + Send + 'static,
    ) -> Result<(Offset, T), ControllerError> {
        self.decide(Urgency::Lifecycle, decide).await
    }

    async fn decide<T: Send + 'static>(
        &self,
        urgency: Urgency,
        decide: impl FnOnce(&mut DecisionContext<'_>) -> ControlResult<T> + Send + 'static,
    ) -> Result<(Offset, T), ControllerError> {
        let (reply, answer) = oneshot::channel();
        self.send(urgency, Command::Decide(Box::new(Typed { decide, reply })))?;
        answer.await.unwrap_or(Err(ControllerError::Failed))
    }

    /// Appends empty entries until the log ends at `end` or later.
    pub(crate) async fn pad_to(&self, end: Offset) -> Result<(), ControllerError> {
        loop {
            let (reply, answer) = oneshot::channel();
            self.send(Urgency::Change, Command::Decide(Box::new(Padding { end, reply })))?;
            if answer.await.unwrap_or(Err(ControllerError::Failed))?.next() >= end {
                return Ok(());
            }
        }
    }

    /// Reports that a session stream has started or ended.
    pub(crate) fn session(&self, event: SessionEvent) -> Result<(), ControllerError> {
        self.send(Urgency::Lifecycle, Command::Session(event))
    }

    /// A session stream counts as open until it drops the result.
    pub(crate) fn hold_session(&self) -> watch::Receiver<()> {
        self.open_sessions.subscribe()
    }

    /// Waits until no session stream is open.
    pub(crate) async fn sessions_closed(&self) {
        self.open_sessions.closed().await;
    }

    /// Reports evidence that a broker is dead or alive.
    pub(crate) fn evidence(
        &self,
        broker: BrokerId,
        epoch: BrokerEpoch,
        evidence: Evidence,
    ) -> Result<(), ControllerError> {
        self.send(Urgency::Lifecycle, Command::Evidence(broker, epoch, evidence))
    }

    /// Changes the voters; returns when the change is committed.
    pub(crate) async fn change_voters(&self, change: VoterChange) -> Result<(), ControllerError> {
        let (reply, answer) = oneshot::channel();
        self.send(Urgency::Change, Command::ChangeVoters(change, reply))?;
        answer.await.unwrap_or(Err(ControllerError::Failed))
    }

    /// The voters and the progress of all replicas.
    pub(crate) async fn describe(&self) -> Result<QuorumView, ControllerError> {
        let (reply, answer) = oneshot::channel();
        self.send(Urgency::Change, Command::Describe(reply))?;
        answer.await.unwrap_or(Err(ControllerError::Failed))
    }
}

/// One step of [`ControllerHandle::pad_to`].
struct Padding {
    end: Offset,
    reply: oneshot::Sender<Result<Offset, ControllerError>>,
}

impl Request for Padding {
    fn decide(self: Box<Self>, context: &mut DecisionContext<'_>) -> PreparedEntries {
        let missing = usize::try_from(self.end.0 - context.next_offset.0).unwrap_or(0);
        let entries = vec![Vec::new(); missing.min(PADDING_STEP)];
        PreparedEntries { entries, answer: Box::new(move |outcome| _ = self.reply.send(outcome)) }
    }

    fn reject(self: Box<Self>, error: ControllerError) {
        let _ = self.reply.send(Err(error));
    }
}

struct Typed<F, T> {
    decide: F,
    reply: oneshot::Sender<Result<(Offset, T), ControllerError>>,
}

impl<F, T> Request for Typed<F, T>
where
    F: FnOnce(&mut DecisionContext<'_>) -> ControlResult<T> + Send,
    T: Send + 'static,
{
    fn decide(self: Box<Self>, context: &mut DecisionContext<'_>) -> PreparedEntries {
        let Self { decide, reply } = *self;
        let (entries, response) = decide(context).into_entries();
        let answer = move |outcome: Result<Offset, ControllerError>| {
            // The receiver is gone if the caller no longer waits.
            let _ = reply.send(outcome.map(|offset| (offset, response)));
        };
        PreparedEntries { entries, answer: Box::new(answer) }
    }

    fn reject(self: Box<Self>, error: ControllerError) {
        let _ = self.reply.send(Err(error));
    }
}
