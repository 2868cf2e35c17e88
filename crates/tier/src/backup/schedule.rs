//! Decides when a broker makes a backup of the metadata, without I/O.
//!
//! In periodic *rounds*, every broker compares its metadata with the newest backup. The first active broker
//! makes a new one if the backup is behind. If no newer backup appears, the other brokers step in one after
//! the other, since the first may lack access to the store.

use klamm_types::{Offset, Timestamp};

/// How many more rounds each broker waits than the one before it.
const ROUNDS_PER_RANK: usize = 2;
const RANK_MAX: usize = 3;

/// What one broker knows of the backups of its cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct BackupSchedule {
    newest: Option<Offset>,
    /// The offset of the oldest image that no backup is known to include, and when that image was seen.
    pending: Option<(Offset, Timestamp)>,
    /// The number of consecutive rounds in which the newest backup was behind and did not change.
    stalled_rounds: usize,
}

impl BackupSchedule {
    /// Begins a round, in which the broker's metadata is at `offset`.
    pub fn on_round(&mut self, now: Timestamp, offset: Offset) {
        if Some(offset) > self.newest {
            self.pending.get_or_insert((offset, now));
        }
    }

    /// Records the cluster's `newest` backup in the store, and returns whether this broker should back up its
    /// metadata at `offset`. `rank` is the number of active brokers with a lower id.
    pub fn on_listed(&mut self, newest: Option<Offset>, offset: Offset, rank: usize) -> bool {
        if newest != self.newest || newest >= Some(offset) {
            self.on_backup(newest);
        }
        if newest >= Some(offset) {
            return false;
        }
        self.stalled_rounds += 1;
        self.stalled_rounds > rank.min(RANK_MAX) * ROUNDS_PER_RANK
    }

    pub fn on_backup(&mut self, newest: Option<Offset>) {
        self.newest = newest;
        self.stalled_rounds = 0;
        self.pending = self.pending.filter(|(offset, _)| Some(*offset) > newest);
    }

    /// The offset of the newest known backup.
    pub fn newest(&self) -> Option<Offset> {
        self.newest
    }

    /// The time at which this broker first saw a change of the metadata that no backup has yet.
    pub fn pending_since(&self) -> Option<Timestamp> {
        self.pending.map(|(_, since)| since)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_broker_backs_up_each_change_and_nothing_else() {
        let mut schedule = BackupSchedule::default();
        assert!(schedule.on_listed(None, Offset(5), 0));
        schedule.on_backup(Some(Offset(5)));
        assert!(!schedule.on_listed(Some(Offset(5)), Offset(5), 0));
        assert!(schedule.on_listed(Some(Offset(5)), Offset(6), 0));
        assert!(!schedule.on_listed(Some(Offset(9)), Offset(6), 0));
    }

    #[test]
    fn another_broker_steps_in_only_when_backups_have_stopped() {
        let mut schedule = BackupSchedule::default();
        assert!((1..20).all(|round| !schedule.on_listed(Some(Offset(round)), Offset(round + 1), 1)));
        let stalled: Vec<_> = (0..2).map(|_| schedule.on_listed(Some(Offset(19)), Offset(30), 1)).collect();
        assert_eq!(stalled, [false, true]);
        let mut last = BackupSchedule::default();
        assert_eq!((0..20).position(|_| last.on_listed(None, Offset(1), 500)), Some(6));
    }

    #[test]
    fn a_change_is_pending_until_a_backup_has_it() {
        let mut schedule = BackupSchedule::default();
        schedule.on_round(Timestamp(10), Offset(5));
        schedule.on_round(Timestamp(20), Offset(8));
        schedule.on_listed(Some(Offset(4)), Offset(8), 1);
        assert_eq!(schedule.pending_since(), Some(Timestamp(10)));
        schedule.on_listed(Some(Offset(8)), Offset(8), 1);
        schedule.on_round(Timestamp(30), Offset(8));
        assert_eq!(schedule.pending_since(), None);
    }
}
