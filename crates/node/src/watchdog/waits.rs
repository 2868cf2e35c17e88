//! Finds out what stalled work is waiting for, from the kernel's state of the threads that it may depend on.

use klamm_os::{ThreadInfo, ThreadProgress, ThreadState};
use klamm_replica::watchdog::{Pending, Wait, Work};

use crate::panics::{CONTROL_THREAD, DATA_THREAD, FLUSH_THREAD, LIVENESS_THREAD};

pub(super) const WATCHDOG_THREAD: &str = "klamm-watchdog";
const RAFT_LOG_THREAD: &str = "metadata-log";

pub(super) struct Threads<'a> {
    /// `None` if the system does not report them.
    pub(super) states: Option<Vec<ThreadInfo>>,
    /// At the previous sample, and at this one.
    pub(super) before: &'a [ThreadProgress],
    pub(super) now: &'a [ThreadProgress],
    /// Threads that wait for a FUSE file system look blocked.
    pub(super) has_stalled_disk: bool,
}

impl Threads<'_> {
    pub(super) fn wait_of(&self, pending: &Pending) -> Wait {
        if self.has_stalled_disk {
            return Wait::Disk;
        }
        let Some(states) = &self.states else { return Wait::Cpu };
        let own = states.iter().find(|thread| thread.id == pending.id);
        if pending.work == Work::Read && own.is_none_or(|thread| thread.name != DATA_THREAD) {
            // No client waits for the cleaner.
            return Wait::Disk;
        }
        let is_reading = marks(self.now, pending.id).is_some_and(|thread| thread.is_reading);
        if matches!(pending.work, Work::Operation | Work::Read) && is_reading {
            // A slow read ends, and is a step. The disk watch does not see one that hangs.
            let runs = own.is_some_and(|thread| thread.state == ThreadState::Runnable);
            return if runs { Wait::Cpu } else { Wait::Blocked };
        }
        let any =
            |state| states.iter().any(|thread| thread.state == state && self.may_hold_up(thread, pending));
        if any(ThreadState::DiskWait) {
            Wait::Disk
        } else if any(ThreadState::Runnable) {
            Wait::Cpu
        } else {
            Wait::Blocked
        }
    }

    fn may_hold_up(&self, thread: &ThreadInfo, pending: &Pending) -> bool {
        let name = thread.name.as_str();
        let is_of_raft = [LIVENESS_THREAD, RAFT_LOG_THREAD].contains(&name);
        let may_lock_log = || match marks(self.now, thread.id) {
            // A thread that keeps starting new operations holds no lock for long.
            Some(now)
                if now.operations != marks(self.before, thread.id).map_or(0, |before| before.operations) =>
            {
                false
            }
            Some(now) if now.is_in_operation || now.is_reading => now.is_in_operation,
            // It may sync files for an operation.
            _ => !is_of_raft && name != WATCHDOG_THREAD,
        };
        match pending.work {
            Work::LivenessTasks => is_of_raft,
            Work::ControlTasks => name == CONTROL_THREAD,
            Work::Decisions | Work::MetadataLog => is_of_raft || name == CONTROL_THREAD,
            Work::DataTasks => name == DATA_THREAD || may_lock_log(),
            Work::FlushQueue => name == FLUSH_THREAD || may_lock_log(),
            Work::Operation | Work::Read => thread.id == pending.id || may_lock_log(),
        }
    }
}

fn marks(all: &[ThreadProgress], id: u32) -> Option<&ThreadProgress> {
    all.iter().find(|thread| thread.id == id)
}

#[cfg(test)]
mod tests {
    use ThreadState::{Blocked, DiskWait, Runnable};

    use super::*;

    type Other = (&'static str, ThreadState, Option<u64>);

    /// Data thread 1 is stalled in an operation. Thread 2 has begun `operations` since the last sample, or
    /// is reading outside of any.
    fn wait(work: Work, own: (ThreadState, bool), other: Other) -> Wait {
        let (name, state, operations) = other;
        let stalled =
            ThreadProgress { id: 1, operations: 3, steps: 9, is_in_operation: true, is_reading: own.1 };
        let states = [(1, DATA_THREAD, own.0), (2, name, state), (3, WATCHDOG_THREAD, Runnable)];
        let threads = Threads {
            states: Some(
                states.map(|(id, name, state)| ThreadInfo { id, name: name.to_owned(), state }).to_vec(),
            ),
            before: &[stalled],
            now: &[
                stalled,
                ThreadProgress {
                    id: 2,
                    operations: operations.unwrap_or(0),
                    steps: 77,
                    is_in_operation: operations.is_some(),
                    is_reading: true,
                },
            ],
            has_stalled_disk: false,
        };
        threads.wait_of(&Pending { work, id: 1, steps: 9 })
    }

    #[test]
    fn only_a_thread_that_may_hold_up_the_work_excuses_it() {
        for (work, other, expected) in [
            (Work::Operation, (FLUSH_THREAD, DiskWait, Some(0)), Wait::Disk),
            (Work::Operation, ("klamm-cleaner-0", Runnable, Some(0)), Wait::Cpu),
            (Work::Operation, (FLUSH_THREAD, DiskWait, Some(50)), Wait::Blocked),
            (Work::Operation, (DATA_THREAD, Runnable, Some(50)), Wait::Blocked),
            (Work::DataTasks, (DATA_THREAD, Runnable, Some(50)), Wait::Cpu),
            (Work::FlushQueue, (DATA_THREAD, DiskWait, None), Wait::Blocked),
            (Work::ControlTasks, (DATA_THREAD, DiskWait, Some(0)), Wait::Blocked),
            (Work::Decisions, (RAFT_LOG_THREAD, DiskWait, Some(0)), Wait::Disk),
        ] {
            assert_eq!(wait(work, (Blocked, false), other), expected, "{work:?} beside {other:?}");
        }
    }

    #[test]
    fn a_hung_read_is_blocked_and_a_hung_write_is_left_to_the_disk_watch() {
        let of = |own| wait(Work::Operation, own, (FLUSH_THREAD, DiskWait, Some(0)));
        assert_eq!(
            [(DiskWait, true), (Runnable, true), (DiskWait, false)].map(of),
            [Wait::Blocked, Wait::Cpu, Wait::Disk]
        );
    }
}
