//! Selects a follower from which a consumer can read (KIP-392).

use klamm_types::{BrokerId, Offset};

use super::PartitionHandle;

impl PartitionHandle {
    /// The most advanced follower among the `candidates` that are in sync and have `offset`: by its log end,
    /// then by when it was last caught up, then by its id. `None` if there is none, or if this replica is not
    /// leader.
    ///
    /// A follower that is in sync keeps receiving the high watermark, so that its consumers make progress.
    /// One that is not may never advance.
    pub fn furthest_follower(&self, offset: Offset, candidates: &[BrokerId]) -> Option<BrokerId> {
        // This broker's lease has expired, so the followers' leases probably have too. A follower without a
        // lease serves no consumer.
        if self.now() >= self.context.lease.until() {
            return None;
        }
        let state = self.enter().ok()?;
        let in_sync = state.replica.isr()?.committed();
        let followers = candidates.iter().filter(|broker| in_sync.contains(broker)).filter_map(|broker| {
            let progress = state.replica.follower(*broker)?;
            let fetched = progress.fetched()?;
            let holds = (fetched.log_start_offset..=fetched.end_offset).contains(&offset);
            holds.then_some((fetched.end_offset, progress.caught_up_at(), *broker))
        });
        followers.max().map(|(_, _, broker)| broker)
    }
}
