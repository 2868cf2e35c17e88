//! The thread that writes to disk in order: flushes, votes, truncations and purges, one after the other.
//!
//! Callers write appended entries to the page cache, and this thread flushes them. Waiting appends share one
//! flush. Before a vote, a truncation or a purge, all earlier appends are flushed. So the disk sees all
//! changes in order, and completions are reported in order.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::JoinHandle;

use klamm_types::{Offset, mutant};
use openraft::storage::IOFlushed;
use tokio::sync::{mpsc, oneshot};

use super::entry::offset_of;
use super::error::{EntryError, LogStoreError};
use super::shared::{NO_TIME, Shared};
use super::types::{LogId, TypeConfig, Vote};
use super::vote::{Lost, QuorumState};

/// The queue length. Except for appends, openraft has only one call in progress at a time.
const QUEUE_LEN: usize = 256;
/// The number of appended bytes after which the recovery point advances.
const CHECKPOINT_BYTES: u64 = 1 << 20;
/// By how many entries the committed index in the file may be behind. It is written with every vote and
/// purge, after this many entries, and when the store closes.
pub(super) const COMMITTED_LAG_MAX: u64 = 1000;

/// Reports the result to a call that waits for the disk.
pub(super) type Done = oneshot::Sender<Result<(), LogStoreError>>;

/// A call, in the order in which it reaches the disk.
pub(super) enum Command {
    /// Flush all appended entries, then report it.
    Flush(IOFlushed<TypeConfig>),
    SaveVote(Vote, Done),
    /// Remove the entries from this index on.
    TruncateFrom(u64, Done),
    /// Remove the entries up to and including this one.
    Purge(LogId, Done),
    /// Write the committed index. No call waits for it.
    SaveCommitted,
    /// Save which entries may be lost, or that none are missing any more, after flushing all appended ones.
    SaveLost(Lost, Done),
}

/// Saves what the log may have lost, for callers other than Raft. Does not keep the thread alive.
#[derive(Clone, Debug)]
pub(crate) struct LostRecord {
    commands: mpsc::WeakSender<Command>,
}

impl LostRecord {
    /// Saves it; durable on return.
    pub(crate) async fn save(&self, lost: Lost) -> Result<(), LogStoreError> {
        let commands = self.commands.upgrade().ok_or(LogStoreError::Stopped)?;
        let (done, answer) = oneshot::channel();
        commands.send(Command::SaveLost(lost, done)).await.map_err(|_| LogStoreError::Stopped)?;
        drop(commands);
        answer.await.unwrap_or(Err(LogStoreError::Stopped))
    }
}

/// Shows whether the thread takes calls. Does not keep it alive.
#[derive(Clone, Debug)]
pub(crate) struct IoProgress {
    commands: mpsc::WeakSender<Command>,
    steps: Arc<AtomicU64>,
}

impl IoProgress {
    /// The number of calls taken so far; `None` after the store has closed. Gives an idle thread one to take.
    pub(crate) fn poll(&self) -> Option<u64> {
        let commands = self.commands.upgrade()?;
        let steps = self.steps.load(Ordering::Relaxed);
        if commands.capacity() == QUEUE_LEN {
            let _ = commands.try_send(Command::SaveCommitted);
        }
        Some(steps)
    }
}

/// The handle of the thread. Dropping it completes the queued calls, writes the committed index and the
/// recovery point, and waits for that.
pub(super) struct IoThread {
    commands: Option<mpsc::Sender<Command>>,
    thread: Option<JoinHandle<()>>,
    pub(super) progress: IoProgress,
}

impl IoThread {
    /// Starts the thread, which keeps `lock` until it ends.
    pub(super) fn start(
        shared: Arc<Shared>,
        lock: Box<dyn Send + Sync>,
        written_committed: Option<LogId>,
    ) -> Result<Self, LogStoreError> {
        let (sender, commands) = mpsc::channel(QUEUE_LEN);
        let steps = Arc::default();
        let progress = IoProgress { commands: sender.downgrade(), steps: Arc::clone(&steps) };
        let worker = Worker { shared, commands, steps, flushed: Vec::new(), written_committed, _lock: lock };
        let builder = std::thread::Builder::new().name("metadata-log".to_owned());
        let thread = builder.spawn(move || worker.run()).map_err(LogStoreError::Thread)?;
        Ok(Self { commands: Some(sender), thread: Some(thread), progress })
    }

    /// Reserves a place in the queue, after which the call cannot be lost.
    pub(super) async fn reserve(&self) -> Result<mpsc::Permit<'_, Command>, LogStoreError> {
        let commands = self.commands.as_ref().ok_or(LogStoreError::Stopped)?;
        commands.reserve().await.map_err(|_| LogStoreError::Stopped)
    }

    pub(super) fn lost_record(&self) -> Result<LostRecord, LogStoreError> {
        let commands = self.commands.as_ref().ok_or(LogStoreError::Stopped)?;
        Ok(LostRecord { commands: commands.downgrade() })
    }

    /// Requests that the committed index is written. If the queue is full, a later call will request it
    /// again.
    pub(super) fn request_save_committed(&self) {
        if let Some(commands) = &self.commands {
            let _ = commands.try_send(Command::SaveCommitted);
        }
    }
}

impl Drop for IoThread {
    fn drop(&mut self) {
        self.commands = None;
        if let Some(thread) = self.thread.take() {
            // A panic has been logged already, and waiting callers got `Stopped`.
            let _ = thread.join();
        }
    }
}

struct Worker {
    shared: Arc<Shared>,
    commands: mpsc::Receiver<Command>,
    steps: Arc<AtomicU64>,
    /// The appends to report after the next flush.
    flushed: Vec<IOFlushed<TypeConfig>>,
    /// The committed entry in the file.
    written_committed: Option<LogId>,
    _lock: Box<dyn Send + Sync>,
}

impl Worker {
    fn run(mut self) {
        while let Some(first) = self.commands.blocking_recv() {
            let mut next = Some(first);
            while let Some(command) = next {
                self.steps.fetch_add(1, Ordering::Relaxed);
                self.on_command(command);
                next = if self.flushed.len() < QUEUE_LEN { self.commands.try_recv().ok() } else { None };
            }
            self.flush();
            self.maybe_checkpoint(CHECKPOINT_BYTES);
        }
        self.save_committed(1);
        self.maybe_checkpoint(1);
    }

    fn on_command(&mut self, command: Command) {
        if let Command::Flush(flushed) = command {
            self.flushed.push(flushed);
            return;
        }
        // Complete earlier appends first. Otherwise openraft would take entries that a truncation removes as
        // flushed.
        self.flush();
        match command {
            Command::Flush(_) => {}
            Command::SaveVote(vote, done) => self.on_save_vote(vote, done),
            Command::TruncateFrom(end, done) => answer(done, self.truncate_from(end)),
            Command::Purge(log_id, done) => answer(done, self.purge(log_id)),
            Command::SaveCommitted => self.save_committed(COMMITTED_LAG_MAX),
            Command::SaveLost(lost, done) => answer(done, self.save_lost(lost)),
        }
    }

    /// Flushes everything appended, and reports it to the waiting calls.
    fn flush(&mut self) {
        if self.flushed.is_empty() {
            return;
        }
        if mutant!("raft-ack-before-flush") {
            self.flushed.drain(..).for_each(|flushed| flushed.io_completed(Ok(())));
        }
        let result = self.shared.log.flush();
        for flushed in self.flushed.drain(..) {
            flushed.io_completed(match &result {
                Ok(_) => Ok(()),
                Err(error) => Err(std::io::Error::other(error.to_string())),
            });
        }
    }

    fn on_save_vote(&mut self, vote: Vote, done: Done) {
        let checked = self.shared.state().vote.map_or(Ok(()), |saved| check_vote(&vote, &saved));
        let saved = checked.and_then(|()| self.save_state(|state| state.vote = Some(vote)));
        if mutant!("unsaved-vote-granted") {
            return answer(done, Ok(()));
        }
        answer(done, saved);
    }

    /// Applies `change` to the state file, and then to the state that readers see.
    fn save_state(&mut self, change: impl Fn(&mut QuorumState)) -> Result<(), LogStoreError> {
        let mut next = *self.shared.state();
        change(&mut next);
        // Entries that the file calls committed must be flushed here. The quorum may have committed more.
        let flushed_end = self.shared.log.flushed_end_offset().0.cast_unsigned();
        let known = next.committed.filter(|committed| committed.index < flushed_end);
        next.committed = known.or(self.written_committed);
        self.shared.state_file.write(&next)?;
        self.written_committed = next.committed;
        // The committed entry may have advanced meanwhile, so apply only the change.
        change(&mut self.shared.state());
        Ok(())
    }

    /// Writes the committed entry if the file is at least `lag` entries behind.
    fn save_committed(&mut self, lag: u64) {
        let index = |log_id: Option<LogId>| log_id.map_or(0, |log_id| log_id.index.saturating_add(1));
        let committed = self.shared.state().committed;
        if index(committed).saturating_sub(index(self.written_committed)) >= lag {
            // No call waits for this. A failure takes the directory out of service, which the next call
            // reports.
            let _ = self.save_state(|_| ());
        }
    }

    /// Flushes all appended entries first, since from then on the log itself shows what it has.
    fn save_lost(&mut self, lost: Lost) -> Result<(), LogStoreError> {
        self.shared.log.flush()?;
        self.save_state(|state| state.lost = lost)
    }

    fn truncate_from(&mut self, end: u64) -> Result<(), LogStoreError> {
        let log = &self.shared.log;
        let log_end = log.log_end_offset();
        // Entries that are purged or never existed need not be removed.
        let end = offset_of(end).unwrap_or(log_end).clamp(log.log_start_offset(), log_end);
        let keep_end = end.0.cast_unsigned();
        let committed = self.shared.state().committed.map(|committed| committed.index);
        if let Some(committed) = committed.filter(|committed| end < log_end && *committed >= keep_end) {
            return Err(LogStoreError::TruncatesCommitted { keep_end, committed });
        }
        let _cut = self.shared.cut.write();
        log.truncate_to(end, NO_TIME)?;
        Ok(())
    }

    /// Records the purge in the file before removing the entries. After a crash in between, opening the store
    /// completes it.
    fn purge(&mut self, log_id: LogId) -> Result<(), LogStoreError> {
        let index = log_id.index;
        let end = offset_of(index)
            .map(|offset| offset.plus(1))
            .ok_or(LogStoreError::Entry { index, source: EntryError::Index { index } })?;
        if self.shared.state().last_purged.is_some_and(|purged| purged.index >= index) {
            return Ok(());
        }
        self.save_state(|state| state.last_purged = Some(log_id))?;
        remove_before(&self.shared, end)
    }

    /// Advances the recovery point if at least `bytes` were appended since the last time.
    fn maybe_checkpoint(&self, bytes: u64) {
        let log = &self.shared.log;
        if log.bytes_since_checkpoint() < bytes {
            return;
        }
        // A failure only makes recovery after a crash slower. The next call reports a failing disk.
        if let Ok(point) = log.checkpoint() {
            let _ = log.log_dir().store_recovery_points([(log.partition().clone(), Some(point))]);
        }
    }
}

/// Removes the entries before `end` from the log, which may already end earlier.
pub(super) fn remove_before(shared: &Shared, end: Offset) -> Result<(), LogStoreError> {
    let log = &shared.log;
    let _cut = shared.cut.write();
    if end > log.log_end_offset() {
        log.truncate_fully_and_start_at(end, NO_TIME)?;
    } else {
        log.advance_high_watermark(end);
        log.advance_log_start(end)?;
        log.apply_retention(NO_TIME)?;
    }
    log.remove_deleted(NO_TIME)?;
    Ok(())
}

/// A node votes once per term. A second vote may only follow a leader that already has a quorum of votes.
fn check_vote(vote: &Vote, saved: &Vote) -> Result<(), LogStoreError> {
    let (term, node_id) = (vote.leader_id().term, vote.leader_id().voted_for);
    let (saved_term, saved_for) = (saved.leader_id().term, saved.leader_id().voted_for);
    if term < saved_term {
        return Err(LogStoreError::VoteWentBack { term, saved: saved_term });
    }
    if term == saved_term && node_id != saved_for && !vote.is_committed() {
        return Err(LogStoreError::VotedTwice { term, node_id, saved_for });
    }
    Ok(())
}

fn answer(done: Done, result: Result<(), LogStoreError>) {
    // The receiver is gone if the call was cancelled.
    let _ = done.send(result);
}
