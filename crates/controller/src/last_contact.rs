//! Remembers when a controller last heard from another, for the checks that depend on recent contact.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// When a message of a certain kind last arrived at this node.
#[derive(Debug, Default)]
pub(crate) struct LastContact(Mutex<Option<Instant>>);

impl LastContact {
    pub(crate) fn note(&self) {
        *self.0.lock() = Some(Instant::now());
    }

    pub(crate) fn is_within(&self, duration: Duration) -> bool {
        self.0.lock().is_some_and(|last| last.elapsed() <= duration)
    }

    pub(crate) fn is_after(&self, other: &Self) -> bool {
        let other = *other.0.lock();
        *self.0.lock() > other
    }
}
