//! Lets a watchdog see what the threads of this process are doing.
//!
//! A thread marks each *operation* that others depend on. The marks are per thread, so they take no lock.

use std::marker::PhantomData;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64};
use std::sync::{Arc, Mutex, PoisonError, Weak};

/// What the kernel says about a thread.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ThreadState {
    /// It runs, or waits for a core or for its CPU quota.
    Runnable,
    /// It is in uninterruptible sleep.
    DiskWait,
    /// It sleeps, or is stopped.
    Blocked,
}

#[derive(Clone, Debug)]
pub struct ThreadInfo {
    pub id: u32,
    pub name: String,
    pub state: ThreadState,
}

/// How far a thread has got with its operations.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ThreadProgress {
    /// As in [`ThreadInfo`].
    pub id: u32,
    /// How many operations it has begun, without nested ones.
    pub operations: u64,
    /// Grows when any operation begins, and with each read.
    pub steps: u64,
    pub is_in_operation: bool,
    /// Whether it is in a read from a file.
    pub is_reading: bool,
}

#[derive(Default)]
struct Marks {
    id: u32,
    operations: AtomicU64,
    steps: AtomicU64,
    depth: AtomicU32,
    is_reading: AtomicBool,
}

static ALL_MARKS: Mutex<Vec<Weak<Marks>>> = Mutex::new(Vec::new());

thread_local! {
    static MARKS: Arc<Marks> = {
        let marks = Arc::new(Marks { id: crate::thread_id(), ..Marks::default() });
        let mut all = ALL_MARKS.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|marks| marks.strong_count() > 0);
        all.push(Arc::downgrade(&marks));
        marks
    };
}

fn mark(change: impl FnOnce(&Marks)) {
    // A thread that is exiting has no marks.
    let _ = MARKS.try_with(|marks| change(marks));
}

/// An operation of the calling thread, which ends when this is dropped. Operations may be nested.
#[derive(Debug)]
pub struct Operation(PhantomData<*const ()>);

impl Operation {
    #[must_use]
    pub fn begin() -> Self {
        mark(|marks| {
            marks.steps.fetch_add(1, Relaxed);
            let is_outermost = marks.depth.fetch_add(1, Relaxed) == 0;
            marks.operations.fetch_add(is_outermost.into(), Relaxed);
        });
        Self(PhantomData)
    }

    /// Shows that a thread which polls for a lock holds none, unless it is in an operation. That is no step of it, so
    /// a cycle of locks is stuck.
    pub fn on_poll() {
        mark(|marks| _ = marks.operations.fetch_add((marks.depth.load(Relaxed) == 0).into(), Relaxed));
    }

    /// Runs `work` outside of the current operation, which must hold no lock meanwhile.
    pub fn outside(work: impl FnOnce()) {
        /// Enters the operation again, also after a panic.
        struct Resume(u32);
        impl Drop for Resume {
            fn drop(&mut self) {
                mark(|marks| marks.depth.store(self.0, Relaxed));
            }
        }
        let _resume = Resume(MARKS.try_with(|marks| marks.depth.swap(0, Relaxed)).unwrap_or(0));
        work();
    }

    /// Runs one read from a file, as a step of the current operation if there is one.
    pub fn read<T>(read: impl FnOnce() -> T) -> T {
        mark(|marks| marks.is_reading.store(true, Relaxed));
        let result = read();
        mark(|marks| {
            marks.is_reading.store(false, Relaxed);
            marks.steps.fetch_add(1, Relaxed);
        });
        result
    }
}

impl Drop for Operation {
    fn drop(&mut self) {
        mark(|marks| _ = marks.depth.fetch_sub(1, Relaxed));
    }
}

/// The progress of all threads that have marks.
pub fn thread_progress() -> Vec<ThreadProgress> {
    let progress = |marks: Arc<Marks>| ThreadProgress {
        id: marks.id,
        operations: marks.operations.load(Relaxed),
        steps: marks.steps.load(Relaxed),
        is_in_operation: marks.depth.load(Relaxed) > 0,
        is_reading: marks.is_reading.load(Relaxed),
    };
    let all = ALL_MARKS.lock().unwrap_or_else(PoisonError::into_inner);
    all.iter().filter_map(Weak::upgrade).map(progress).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn own() -> ThreadProgress {
        let id = MARKS.with(|marks| marks.id);
        thread_progress().into_iter().find(|thread| thread.id == id).unwrap()
    }

    #[test]
    fn an_operation_outlasts_a_nested_one_and_advances_with_each_read() {
        let outer = Operation::begin();
        drop(Operation::begin());
        let before = own();
        Operation::on_poll();
        Operation::outside(|| assert!(!own().is_in_operation));
        assert_eq!(own(), before);
        let during = Operation::read(own);
        assert!(during.is_in_operation && during.is_reading);
        assert!(own().steps > during.steps && !own().is_reading);
        drop(outer);
        assert_eq!((own().operations, own().is_in_operation), (1, false));
    }
}
