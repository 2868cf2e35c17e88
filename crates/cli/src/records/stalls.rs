//! Warns of partitions that a consumer cannot read for a while.

use std::time::Duration;

use klamm_client::Stall;
use klamm_types::TopicPartition;
use tokio::time::Instant;

/// An ordinary change of a leader takes less time than this.
const QUIET: Duration = Duration::from_secs(3);
/// The time between two warnings.
const INTERVAL: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(crate) struct StallWarnings {
    last: Option<Instant>,
}

impl StallWarnings {
    /// The warning that is due for a consumer's partitions.
    pub(crate) fn of_partitions<'a>(
        &mut self,
        stalls: impl Iterator<Item = (&'a TopicPartition, &'a Stall)>,
    ) -> Option<String> {
        let mut long = stalls.filter(|(_, stall)| stall.since.elapsed() >= QUIET);
        let (at, stall) = long.next()?;
        let others = match long.count() {
            0 => String::new(),
            count => format!(" and {count} more"),
        };
        self.of(&format!("partition {at}{others}"), stall)
    }

    /// The warning that is due for anything else.
    pub(crate) fn of(&mut self, subject: &str, stall: &Stall) -> Option<String> {
        if stall.since.elapsed() < QUIET || self.last.is_some_and(|last| last.elapsed() < INTERVAL) {
            return None;
        }
        self.last = Some(Instant::now());
        Some(format!("waiting for {subject}: {}", stall.last))
    }
}
