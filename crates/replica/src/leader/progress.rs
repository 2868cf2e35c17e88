//! A follower's progress, as its leader sees it.

use klamm_types::{BrokerEpoch, Offset, Timestamp, mutant};

use crate::event::FollowerFetch;

/// How long the high watermark waits for a follower outside the in-sync set that has stopped fetching.
const JOINING_SILENCE_MAX_MS: i64 = 1_000;

/// A follower's progress according to its fetches *in this leader epoch*.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct FollowerProgress {
    /// The last fetch; `None` before the first one of this leader epoch.
    fetched: Option<Fetched>,
    /// When the follower last had all of the leader's records; `None` if never.
    caught_up_at: Option<Timestamp>,
    /// When the follower left the in-sync set; `None` if it is a member.
    out_since: Option<Timestamp>,
}

/// The state of a follower. All fields are of the same fetch (KAFKA-15221).
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Fetched {
    /// The follower has everything before this offset: the flushed offset of its fetch.
    pub end_offset: Offset,
    /// The end of its log, flushed or not.
    pub log_end_offset: Offset,
    /// The first offset of its log.
    pub log_start_offset: Offset,
    /// Its log starts here or later, also after a crash.
    pub flushed_start_offset: Offset,
    /// The follower cannot serve the records below this offset.
    pub lacks_until: Offset,
    /// The follower's broker epoch.
    pub broker_epoch: BrokerEpoch,
    /// When the leader received the fetch.
    pub at: Timestamp,
    /// A time, and the leader's log end offset at that time. Once the follower reaches the offset, it counts
    /// as caught up at that time.
    target: (Timestamp, Offset),
}

impl FollowerProgress {
    /// A member of the in-sync set that has not fetched yet: it gets the full lag time.
    pub(crate) fn in_sync_since(now: Timestamp) -> Self {
        Self { caught_up_at: Some(now), ..Self::default() }
    }

    /// The last fetch, if there was one in this leader epoch.
    pub fn fetched(&self) -> Option<Fetched> {
        self.fetched
    }

    /// When the follower last had all of the leader's records.
    pub fn caught_up_at(&self) -> Option<Timestamp> {
        self.caught_up_at
    }

    /// Records a fetch that passed all checks. A follower is caught up *now* if it has flushed up to the
    /// leader's end, and was caught up at an earlier fetch if it has now flushed up to the end that the
    /// leader had then.
    pub(crate) fn record(&mut self, now: Timestamp, fetch: &FollowerFetch, leader_end_offset: Offset) {
        // A broker that shuts down still fetches after it has left the set. That says nothing about its next process.
        if self.fetched.is_some_and(|previous| previous.broker_epoch != fetch.broker_epoch) {
            self.discount(now);
        }
        // Only flushed records count: a power cut can still take the others.
        let mut end_offset = fetch.flushed_offset;
        if mutant!("fetched-counts-as-flushed") {
            end_offset = fetch.offset;
        }
        let mut target = (now, leader_end_offset);
        if end_offset >= leader_end_offset {
            self.caught_up_at = self.caught_up_at.max(Some(now));
        } else if let Some((at, offset)) = self.fetched.map(|previous| previous.target) {
            if end_offset >= offset {
                self.caught_up_at = self.caught_up_at.max(Some(at));
            } else if fetch.offset >= offset || self.out_since.is_none() {
                // Under steady load a follower is always several fetches behind, so its target must not move.
                // An out-of-sync follower with a backlog gets a new target: the high watermark must not wait
                // for it yet.
                target = (at, offset);
            }
        }
        let FollowerFetch { log_start_offset, flushed_start_offset, lacks_until, broker_epoch, .. } = *fetch;
        self.fetched = Some(Fetched {
            end_offset,
            log_end_offset: fetch.offset,
            log_start_offset,
            flushed_start_offset,
            lacks_until,
            broker_epoch,
            at: now,
            target,
        });
    }

    /// A follower outside the in-sync set must catch up again before the high watermark waits for it.
    pub(crate) fn discount(&mut self, now: Timestamp) {
        self.out_since = self.out_since.map(|_| now);
    }

    /// Whether `fetch` acknowledges more than the recorded fetch of the same process. A late report does not.
    pub(crate) fn is_advanced_by(&self, fetch: &FollowerFetch) -> bool {
        let is_behind = |known: Fetched| {
            known.broker_epoch == fetch.broker_epoch && known.end_offset < fetch.flushed_offset
        };
        self.fetched.is_some_and(is_behind)
    }

    /// Called before the leader's log grows beyond `end_offset`. A follower that is at this end is caught up
    /// *now*, although its last fetch, which still waits for records, may be as old as the partition was
    /// idle.
    pub(crate) fn before_append(&mut self, now: Timestamp, end_offset: Offset) {
        if self.holds_all(end_offset) && self.fetched.is_some_and(|fetched| self.counts(fetched.at)) {
            self.caught_up_at = self.caught_up_at.max(Some(now));
        }
    }

    /// Whether the follower has everything, or had it at most `lag_max_ms` ago. A follower that has
    /// everything of an idle partition never lags, so idle partitions need no timer.
    pub fn is_caught_up(&self, now: Timestamp, leader_end_offset: Offset, lag_max_ms: i64) -> bool {
        self.holds_all(leader_end_offset)
            || self.caught_up_at.is_some_and(|at| now.millis_since(at) <= lag_max_ms)
    }

    /// Records whether the follower is in the in-sync set.
    pub(crate) fn set_in_sync(&mut self, now: Timestamp, is_in_sync: bool) {
        match is_in_sync {
            true => self.out_since = None,
            false => _ = self.out_since.get_or_insert(now),
        }
    }

    /// Whether the follower is not in the set but close enough to join soon. Progress from before it left the
    /// set does not count: its node may have been down since, or its disk may be empty. Kafka counts that
    /// progress, so a broker that returns within the lag time delays all producers until it has caught up.
    pub(crate) fn is_about_to_join(
        &self,
        now: Timestamp,
        leader_end_offset: Offset,
        lag_max_ms: i64,
    ) -> bool {
        let has_shown = self.caught_up_at.is_some_and(|at| self.counts(at));
        let is_heard = self.holds_all(leader_end_offset) || self.silent_at().is_some_and(|at| now < at);
        has_shown && is_heard && self.is_caught_up(now, leader_end_offset, lag_max_ms)
    }

    /// When a follower outside the set that lacks records no longer counts as fetching, for example because its disk is
    /// demoted. `None` for a member.
    pub(crate) fn silent_at(&self) -> Option<Timestamp> {
        let heard_at = self.out_since.and(self.caught_up_at.max(self.fetched.map(|fetched| fetched.at)))?;
        Some(heard_at.plus_millis(JOINING_SILENCE_MAX_MS))
    }

    /// Whether an observation at `at` still counts: the follower has not left the in-sync set since.
    fn counts(&self, at: Timestamp) -> bool {
        self.out_since.is_none_or(|out_since| at >= out_since)
    }

    /// Whether the follower has everything before `leader_end_offset`.
    pub fn holds_all(&self, leader_end_offset: Offset) -> bool {
        self.fetched.is_some_and(|fetched| fetched.end_offset >= leader_end_offset)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use klamm_types::{BrokerId, LeaderEpoch};

    fn fetch(offset: i64) -> FollowerFetch {
        FollowerFetch {
            broker: BrokerId(2),
            broker_epoch: BrokerEpoch(7),
            leader_epoch: LeaderEpoch(1),
            offset: Offset(offset),
            flushed_offset: Offset(offset),
            last_epoch: LeaderEpoch(1),
            log_start_offset: Offset::ZERO,
            flushed_start_offset: Offset::ZERO,
            high_watermark: Offset::ZERO,
            lacks_until: Offset::ZERO,
        }
    }

    #[test]
    fn a_follower_that_keeps_reaching_the_previous_end_is_caught_up_then() {
        let mut progress = FollowerProgress::default();
        progress.record(Timestamp(100), &fetch(0), Offset(10));
        assert_eq!(progress.caught_up_at(), None);
        progress.record(Timestamp(200), &fetch(10), Offset(20));
        assert_eq!(progress.caught_up_at(), Some(Timestamp(100)));
        progress.record(Timestamp(300), &fetch(20), Offset(20));
        assert_eq!(progress.caught_up_at(), Some(Timestamp(300)));
        progress.record(Timestamp(400), &fetch(21), Offset(40));
        assert_eq!(progress.caught_up_at(), Some(Timestamp(300)));
        assert!(progress.is_caught_up(Timestamp(400), Offset(40), 100));
        assert!(!progress.is_caught_up(Timestamp(401), Offset(40), 100));
        assert!(progress.is_caught_up(Timestamp(9999), Offset(21), 100));
    }

    #[test]
    fn a_member_that_is_always_several_fetches_behind_keeps_up() {
        let mut progress = FollowerProgress::in_sync_since(Timestamp(0));
        for round in 0..1_000 {
            let now = Timestamp(round * 10);
            let ahead = FollowerFetch { offset: Offset(round + 2), ..fetch(round) };
            progress.record(now, &ahead, Offset(round + 5));
            assert!(progress.is_caught_up(now, Offset(round + 5), 100), "round {round}");
        }
    }

    #[test]
    fn a_follower_that_fetches_but_does_not_flush_falls_behind() {
        let mut progress = FollowerProgress::in_sync_since(Timestamp(0));
        for round in 1..20 {
            let ahead = FollowerFetch { offset: Offset(round), ..fetch(0) };
            progress.record(Timestamp(round * 10), &ahead, Offset(round));
        }
        assert_eq!(progress.caught_up_at(), Some(Timestamp(0)));
    }

    #[test]
    fn a_follower_outside_the_set_is_not_caught_up_while_it_copies_a_backlog() {
        let mut progress = FollowerProgress::default();
        progress.set_in_sync(Timestamp(0), false);
        for round in 0..100 {
            progress.record(Timestamp(round), &fetch(round * 2), Offset(110 + round));
        }
        assert_eq!(progress.caught_up_at(), None);
        let ahead = |flushed| FollowerFetch { offset: Offset(210), ..fetch(flushed) };
        progress.record(Timestamp(100), &ahead(200), Offset(211));
        progress.record(Timestamp(101), &ahead(210), Offset(212));
        assert_eq!(progress.caught_up_at(), Some(Timestamp(99)));
    }

    #[test]
    fn a_restarted_follower_is_not_waited_for_until_it_has_caught_up_again() {
        let mut progress = FollowerProgress::default();
        progress.set_in_sync(Timestamp(0), false);
        progress.record(Timestamp(10), &fetch(10), Offset(10));
        assert!(progress.is_about_to_join(Timestamp(20), Offset(20), 30_000));
        let restarted = |offset| FollowerFetch { broker_epoch: BrokerEpoch(8), ..fetch(offset) };
        progress.record(Timestamp(9_000), &restarted(10), Offset(900));
        assert!(!progress.is_about_to_join(Timestamp(9_000), Offset(900), 30_000));
        progress.record(Timestamp(9_500), &restarted(900), Offset(950));
        assert!(progress.is_about_to_join(Timestamp(9_500), Offset(950), 30_000));
    }

    #[test]
    fn caught_up_time_does_not_go_back_with_the_clock() {
        let mut progress = FollowerProgress::in_sync_since(Timestamp(500));
        progress.record(Timestamp(400), &fetch(10), Offset(10));
        assert_eq!(progress.caught_up_at(), Some(Timestamp(500)));
    }
}
