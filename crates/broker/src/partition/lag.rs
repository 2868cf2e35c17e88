//! Reports how far the followers of a partition are behind their leader, for metrics and administrators.

use klamm_types::{BrokerId, LeaderEpoch, Offset, Timestamp};

use super::{NotServing, PartitionHandle, ReadFrom, State};

/// The state of a partition and its followers at one moment, according to the leader.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LeaderView {
    /// The time of this state, in milliseconds since 1970.
    pub at: Timestamp,
    pub leader_epoch: LeaderEpoch,
    /// The time since this broker became leader in this epoch, in milliseconds.
    pub led_for_ms: u64,
    pub log_start_offset: Offset,
    pub high_watermark: Offset,
    pub log_end_offset: Offset,
    /// All replicas but the leader, in the order of the partition's replica list.
    pub followers: Vec<FollowerView>,
}

/// The state of a follower, according to the leader.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FollowerView {
    pub broker: BrokerId,
    pub is_in_sync: bool,
    /// The follower had all records before this offset at its last fetch; `None` before its first fetch in
    /// this leader epoch.
    pub end_offset: Option<Offset>,
    /// The time since the follower's last fetch, in milliseconds; `None` before its first fetch in this
    /// leader epoch. If the partition is idle, this can be hours, since a fetch waits for new records.
    pub fetched_ms_ago: Option<u64>,
    /// The time since the follower was last caught up, in milliseconds: 0 if it is now, `None` if it never
    /// was in this leader epoch. After `replica.lag.time.max.ms`, it is removed from the in-sync set.
    pub behind_ms: Option<u64>,
}

/// How far a follower is behind its leader.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct ReplicaLag {
    /// The time since the follower was last caught up, in milliseconds. If it never was, this is the time
    /// since the leader was elected.
    pub millis: u64,
    /// The number of offsets that the follower lacks. In a compacted log, these may be fewer records.
    pub records: u64,
}

impl LeaderView {
    /// The lag of a follower. Until its first fetch, an in-sync follower is assumed to have only the
    /// committed records, and any other follower to have none.
    pub fn lag_of(&self, follower: &FollowerView) -> ReplicaLag {
        let assumed_end = if follower.is_in_sync { self.high_watermark } else { self.log_start_offset };
        let end_offset = follower.end_offset.unwrap_or(assumed_end);
        let records = end_offset.distance_to(self.log_end_offset);
        let millis = if records == 0 { 0 } else { follower.behind_ms.unwrap_or(self.led_for_ms) };
        ReplicaLag { millis, records }
    }
}

impl PartitionHandle {
    /// The state of the partition and its followers, if this replica is leader. Takes the partition's lock.
    pub fn leader_view(&self) -> Result<LeaderView, NotServing> {
        self.role.load().check(None, ReadFrom::Leader)?;
        let state = self.enter().map_err(|_| NotServing::LogFailed)?;
        self.view_of(&state).ok_or_else(|| {
            let leader = state.replica.registration().and_then(|registration| registration.leader);
            NotServing::NotLeader { leader, leader_epoch: state.replica.leader_epoch() }
        })
    }

    /// Returns `None` if the replica is not leader any more.
    fn view_of(&self, state: &State) -> Option<LeaderView> {
        let (replica, now) = (&state.replica, self.now());
        let in_sync = replica.isr()?.committed();
        let log = replica.log();
        let followers = replica.registration()?.replicas.iter().filter_map(|&broker| {
            let progress = replica.follower(broker)?;
            let caught_up_at =
                if progress.holds_all(log.log_end_offset()) { Some(now) } else { progress.caught_up_at() };
            Some(FollowerView {
                broker,
                is_in_sync: in_sync.contains(&broker),
                end_offset: progress.fetched().map(|fetched| fetched.end_offset),
                fetched_ms_ago: progress.fetched().map(|fetched| millis_between(fetched.at, now)),
                behind_ms: caught_up_at.map(|at| millis_between(at, now)),
            })
        });
        Some(LeaderView {
            at: self.context.clock.wall(),
            leader_epoch: replica.leader_epoch(),
            led_for_ms: millis_between(self.role.load().since, now),
            log_start_offset: log.log_start_offset(),
            high_watermark: log.high_watermark(),
            log_end_offset: log.log_end_offset(),
            followers: followers.collect(),
        })
    }
}

fn millis_between(earlier: Timestamp, now: Timestamp) -> u64 {
    u64::try_from(now.millis_since(earlier)).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    const VIEW: LeaderView = LeaderView {
        at: Timestamp(1_000),
        leader_epoch: LeaderEpoch(3),
        led_for_ms: 700,
        log_start_offset: Offset(10),
        high_watermark: Offset(90),
        log_end_offset: Offset(100),
        followers: Vec::new(),
    };

    fn lag(is_in_sync: bool, end_offset: Option<i64>, behind_ms: Option<u64>) -> (u64, u64) {
        let end_offset = end_offset.map(Offset);
        let follower =
            FollowerView { broker: BrokerId(2), is_in_sync, end_offset, fetched_ms_ago: None, behind_ms };
        let ReplicaLag { millis, records } = VIEW.lag_of(&follower);
        (records, millis)
    }

    #[test]
    fn the_lag_counts_the_offsets_that_a_follower_lacks() {
        assert_eq!(lag(true, Some(93), Some(40)), (7, 40));
        assert_eq!(lag(false, Some(11), Some(4_000)), (89, 4_000));
        assert_eq!(lag(true, Some(100), Some(0)), (0, 0));
    }

    #[test]
    fn before_its_first_fetch_only_an_in_sync_follower_has_the_committed_records() {
        assert_eq!(lag(true, None, Some(30)), (10, 30));
        assert_eq!(lag(false, None, None), (90, 700));
    }
}
