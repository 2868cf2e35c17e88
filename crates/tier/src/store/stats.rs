//! Counts of the calls of a store, for metrics.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

/// A kind of call.
#[derive(Clone, Copy, PartialEq, Eq, Debug, derive_more::Display)]
#[display("{}", self.name())]
pub enum Call {
    Put,
    Get,
    List,
    Delete,
}

impl Call {
    pub const ALL: [Self; 4] = [Self::Put, Self::Get, Self::List, Self::Delete];

    pub fn name(self) -> &'static str {
        match self {
            Self::Put => "put",
            Self::Get => "get",
            Self::List => "list",
            Self::Delete => "delete",
        }
    }
}

/// The counters of the completed calls of one kind.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct CallStats {
    /// The number of calls, including failed ones.
    pub calls: u64,
    pub failures: u64,
    /// The bytes that were written or read.
    pub bytes: u64,
}

#[derive(Default)]
pub(super) struct Counters([Counter; Call::ALL.len()]);

#[derive(Default)]
struct Counter {
    calls: AtomicU64,
    failures: AtomicU64,
    bytes: AtomicU64,
}

impl Counters {
    pub(super) fn add_call(&self, call: Call, has_succeeded: bool) {
        let counter = &self.0[call as usize];
        counter.calls.fetch_add(1, Relaxed);
        counter.failures.fetch_add(u64::from(!has_succeeded), Relaxed);
    }

    pub(super) fn add_bytes(&self, call: Call, bytes: u64) {
        self.0[call as usize].bytes.fetch_add(bytes, Relaxed);
    }

    pub(super) fn read(&self, call: Call) -> CallStats {
        let Counter { calls, failures, bytes } = &self.0[call as usize];
        CallStats { calls: calls.load(Relaxed), failures: failures.load(Relaxed), bytes: bytes.load(Relaxed) }
    }
}
