//! The interface through which a leader stores the state and the dead letters of its share partitions. Tests
//! replace it with their own.

use futures_util::future::BoxFuture;
use klamm_coordinator::share::{DeadLetterRange, ShareKey, ShareState, StateError, StateWrite};
use klamm_types::LeaderEpoch;

use crate::share::{DeadLetters, ShareStateClient};

/// The share coordinators and the dead-letter topics, as a leader calls them.
pub trait ShareStore: Send + Sync {
    /// Reads the state, and fences the writes of lower leader epochs.
    fn read<'a>(
        &'a self,
        key: &'a ShareKey,
        epoch: LeaderEpoch,
    ) -> BoxFuture<'a, Result<ShareState, StateError>>;

    fn write<'a>(&'a self, key: &'a ShareKey, write: StateWrite) -> BoxFuture<'a, Result<(), StateError>>;

    /// Completes once all dead letters are written, however long that takes.
    fn write_dead_letters<'a>(
        &'a self,
        key: &'a ShareKey,
        ranges: &'a [DeadLetterRange],
    ) -> BoxFuture<'a, ()>;
}

impl ShareStore for (ShareStateClient, DeadLetters) {
    fn read<'a>(
        &'a self,
        key: &'a ShareKey,
        epoch: LeaderEpoch,
    ) -> BoxFuture<'a, Result<ShareState, StateError>> {
        Box::pin(self.0.read(key, epoch))
    }

    fn write<'a>(&'a self, key: &'a ShareKey, write: StateWrite) -> BoxFuture<'a, Result<(), StateError>> {
        Box::pin(self.0.write(key, write))
    }

    fn write_dead_letters<'a>(
        &'a self,
        key: &'a ShareKey,
        ranges: &'a [DeadLetterRange],
    ) -> BoxFuture<'a, ()> {
        Box::pin(self.1.write(key, ranges))
    }
}
