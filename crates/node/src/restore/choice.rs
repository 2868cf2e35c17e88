//! Chooses the backup that a restore uses, from the histories in a store. Nothing here does I/O.

use klamm_tier::backup::BackupName;
use klamm_types::Timestamp;

use super::error::RestoreError;

/// How many other backups an error offers.
const OFFERED_MAX: usize = 5;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DatedBackup {
    pub name: BackupName,
    /// `None` if the backup is too damaged to show its time, or its time is wrong.
    pub made_at: Option<Timestamp>,
}

/// The backup to restore, and the alternatives that an operator should know.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Choice {
    pub chosen: DatedBackup,
    /// All backups of the chosen one's history, oldest first.
    pub history: Vec<DatedBackup>,
    /// The backups that the same options would choose in other histories.
    pub others: Vec<DatedBackup>,
}

impl Choice {
    /// Chooses the last backup of the first history. `key` selects another history and its last usable
    /// backup, and `at` leaves out those that were made later. Returns `None` if there is no backup.
    pub(super) fn new(
        histories: &[Vec<DatedBackup>],
        key: Option<&str>,
        at: Option<Timestamp>,
    ) -> Result<Option<Self>, RestoreError> {
        let lines = histories.iter().flat_map(|history| lines(history));
        let lines: Vec<_> = lines.map(without_wrong_times).collect();
        let Some(first) = lines.first() else { return Ok(None) };
        let (history, usable) = match key {
            None => (first, &first[..]),
            Some(key) => {
                let named = lines.iter().find_map(|line| {
                    let index = line.iter().position(|backup| backup.name.key() == key)?;
                    Some((line, &line[..=index]))
                });
                named.ok_or_else(|| unusable(key, "the store does not have it", first))?
            }
        };
        let chosen = last_at(usable, at).ok_or_else(|| RestoreError::TooEarly { times: times(usable) })?;
        let mut others = Vec::new();
        for other in lines.iter().filter_map(|line| last_at(line, at)) {
            if !history.contains(&other) && !others.contains(&other) {
                others.push(other);
            }
        }
        Ok(Some(Self { chosen, history: history.clone(), others }))
    }

    /// The backups after the chosen one, oldest first.
    pub fn later(&self) -> &[DatedBackup] {
        let index = self.history.iter().position(|backup| *backup == self.chosen);
        &self.history[index.map_or(0, |index| index + 1)..]
    }

    /// The times of the oldest and the newest backup.
    pub fn times(&self) -> Option<(Timestamp, Timestamp)> {
        times(&self.history)
    }
}

/// Splits a history into *lines*, in which each backup continues the one before it. If a cluster has claimed
/// its store back from a restored cluster, the backups of the restored one lie between its own. They form a
/// detour, which its later backups do not continue. The main line comes first.
fn lines(history: &[DatedBackup]) -> Vec<Vec<DatedBackup>> {
    let mut main: Vec<DatedBackup> = Vec::new();
    let mut detours = Vec::new();
    for backup in history {
        let previous = main.iter().rposition(|earlier| earlier.name.owner.quorum == backup.name.owner.quorum);
        if let Some(previous) = previous.filter(|previous| previous + 1 < main.len()) {
            detours.push(main.clone());
            main.truncate(previous + 1);
        }
        main.push(*backup);
    }
    [main].into_iter().chain(detours).filter(|line| !line.is_empty()).collect()
}

/// A backup that was made without an agreed time has that of one broker's clock. This drops such a time
/// unless it lies between those of the nearest backups that have an agreed one.
fn without_wrong_times(mut line: Vec<DatedBackup>) -> Vec<DatedBackup> {
    let mut previous = None;
    for backup in &mut line {
        previous = backup.name.made_at.or(previous);
        backup.made_at.take_if(|time| previous.is_some_and(|previous| *time < previous));
    }
    let mut next = None;
    for backup in line.iter_mut().rev() {
        next = backup.name.made_at.or(next);
        backup.made_at.take_if(|time| next.is_some_and(|next| *time > next));
    }
    line
}

fn last_at(backups: &[DatedBackup], at: Option<Timestamp>) -> Option<DatedBackup> {
    let is_in_time =
        |backup: &&DatedBackup| at.is_none_or(|at| backup.made_at.is_some_and(|made| made <= at));
    backups.iter().rfind(is_in_time).copied()
}

fn times(backups: &[DatedBackup]) -> Option<(Timestamp, Timestamp)> {
    let times = || backups.iter().filter_map(|backup| backup.made_at);
    times().min().zip(times().max())
}

/// The error for the backup `key`. It offers those before it in `history`, or else the newest.
pub(super) fn unusable(key: &str, reason: &str, history: &[DatedBackup]) -> RestoreError {
    let mut keys: Vec<_> = history.iter().rev().map(|backup| backup.name.key()).collect();
    let own = keys.iter().position(|other| other == key).unwrap_or(0);
    keys.rotate_left(own);
    let other_keys = keys.into_iter().filter(|other| other != key).take(OFFERED_MAX).collect();
    RestoreError::Backup { key: key.to_owned(), reason: reason.to_owned(), other_keys }
}

#[cfg(test)]
mod tests {
    use klamm_tier::ownership::Owner;
    use klamm_types::QuorumId;

    use super::*;

    /// A backup whose offset is its time.
    fn backup(generation: u32, quorum: u8, time: i64) -> DatedBackup {
        let owner = Owner { generation, quorum: QuorumId([quorum; 16]) };
        let name = BackupName::parse(&format!("cluster/{owner}/{time:020}")).unwrap();
        DatedBackup { name, made_at: Some(Timestamp(time)) }
    }

    /// The times of the chosen backup and of the others.
    fn choose(histories: &[Vec<DatedBackup>], named: Option<DatedBackup>, at: Option<i64>) -> Vec<i64> {
        let key = named.map(|named| named.name.key());
        let choice = Choice::new(histories, key.as_deref(), at.map(Timestamp)).unwrap().unwrap();
        [choice.chosen].iter().chain(&choice.others).map(|backup| backup.name.offset.0).collect()
    }

    #[test]
    fn a_time_chooses_the_last_backup_up_to_it_and_never_a_later_one() {
        let undated = DatedBackup { made_at: None, ..backup(2, 2, 40) };
        let histories = [vec![backup(1, 1, 10), backup(1, 1, 20), backup(2, 2, 30), undated]];
        for (at, chosen) in [(Some(10), 10), (Some(29), 20), (Some(50), 30), (None, 40)] {
            assert_eq!(choose(&histories, None, at), [chosen]);
        }
        let early = Choice::new(&histories, None, Some(Timestamp(9)));
        assert!(matches!(early, Err(RestoreError::TooEarly { times: Some((Timestamp(10), Timestamp(30))) })));
        assert!(matches!(Choice::new(&histories, Some("other"), None), Err(RestoreError::Backup { .. })));
        assert!(matches!(Choice::new(&[Vec::new()], None, None), Ok(None)));
    }

    #[test]
    fn a_backup_that_a_wrong_clock_has_dated_is_chosen_for_no_time() {
        let agreed = |time| {
            let own = backup(1, 1, time);
            DatedBackup { name: BackupName { made_at: own.made_at, ..own.name }, ..own }
        };
        let dated = |offset, time| DatedBackup { made_at: Some(Timestamp(time)), ..backup(1, 1, offset) };
        let histories = [vec![agreed(10), dated(20, 1), dated(25, 99), agreed(30), dated(40, 2)]];
        for (at, chosen) in [(Some(15), 10), (Some(100), 30), (None, 40)] {
            assert_eq!(choose(&histories, None, at), [chosen]);
        }
        let choice = Choice::new(&histories, None, None).unwrap().unwrap();
        assert_eq!(choice.times(), Some((Timestamp(10), Timestamp(30))));
    }

    #[test]
    fn another_history_is_named_from_where_it_forks_and_a_key_selects_it() {
        let common = backup(1, 1, 10);
        let clone = backup(1, 1, 35);
        let histories = [vec![common, backup(1, 1, 30)], vec![common, backup(1, 1, 25), clone]];
        assert_eq!(choose(&histories, None, None), [30, 35]);
        assert_eq!(choose(&histories, None, Some(20)), [10]);
        assert_eq!(choose(&histories, None, Some(26)), [10, 25]);
        assert_eq!(choose(&histories, Some(clone), None), [35, 30]);
        assert_eq!(choose(&histories, Some(clone), Some(31)), [25, 30]);
    }

    #[test]
    fn a_restored_cluster_that_has_lost_the_store_again_is_another_history() {
        let histories = [vec![backup(1, 1, 10), backup(2, 2, 20), backup(3, 1, 30)]];
        assert_eq!(choose(&histories, None, Some(25)), [10, 20]);
        assert_eq!(choose(&histories, None, None), [30, 20]);
    }
}
