//! Measures how long due deletions wait, without I/O.
//!
//! A wait begins when the broker first finds the work due, and not at the age of the records. So neither a
//! shortened setting, nor records with old timestamps, nor the backlog after a start is overdue at once.

use std::collections::BTreeMap;
use std::ops::Range;

use klamm_types::{Alarm, AlarmCode};

/// A deletion that the settings ask for.
#[derive(Clone, Debug)]
pub(super) struct Due {
    /// What should be gone, in the plural. It identifies the work from one round to the next.
    pub(super) what: String,
    /// From the position of the work to the one that it must reach, such as two offsets.
    pub(super) remaining: Range<i64>,
    /// How long a sound broker may need for that.
    pub(super) patience_ms: i64,
    /// What holds the work back and what helps, as far as that is known.
    pub(super) cause: String,
    pub(super) command: Option<String>,
}

impl Due {
    /// Work that is either done or not.
    pub(super) fn new(what: String, patience_ms: i64, cause: impl Into<String>) -> Self {
        Self { what, remaining: 0..1, patience_ms, cause: cause.into(), command: None }
    }

    pub(super) fn between(self, position: i64, goal: i64) -> Self {
        Self { remaining: position..goal, ..self }
    }
}

#[derive(Clone, Copy, Debug)]
struct Wait {
    /// The position that was due when the wait began. Work that advances too slowly does not reach it in time.
    goal: i64,
    waited_ms: i64,
}

#[derive(Debug, Default)]
pub(super) struct Waits(BTreeMap<String, Wait>);

impl Waits {
    /// Takes all that is due, `elapsed_ms` after the last round. The alarm names what has waited longest.
    pub(super) fn on_round(&mut self, elapsed_ms: i64, all: Vec<Due>) -> Option<Alarm> {
        let before = std::mem::take(&mut self.0);
        let mut overdue = Vec::new();
        for due in all.into_iter().filter(|due| !due.remaining.is_empty()) {
            let wait = match before.get(&due.what).filter(|wait| due.remaining.start < wait.goal) {
                Some(wait) => {
                    Wait { goal: wait.goal.min(due.remaining.end), waited_ms: wait.waited_ms + elapsed_ms }
                }
                None => Wait { goal: due.remaining.end, waited_ms: 0 },
            };
            self.0.insert(due.what.clone(), wait);
            if wait.waited_ms >= due.patience_ms {
                overdue.push((wait.waited_ms, due));
            }
        }
        let others = match overdue.len() {
            0 | 1 => String::new(),
            count => format!(" (the oldest of {count} overdue deletions)"),
        };
        let (waited_ms, Due { what, cause, command, .. }) = overdue.into_iter().max_by_key(|(ms, _)| *ms)?;
        let message =
            format!("{what} have been due for deletion for {} min{others}: {cause}", waited_ms / 60_000);
        let mut alarm = Alarm::new(AlarmCode::DeletionOverdue, message);
        alarm.fields.command = command;
        Some(alarm)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The minutes with an alarm, if `remaining` gives the position and the goal for each minute.
    fn alarmed(remaining: impl Fn(i64) -> (i64, i64)) -> Vec<i64> {
        let mut waits = Waits::default();
        let has_alarm = |minute: &i64| {
            let (position, goal) = remaining(*minute);
            let due = Due::new("values".to_owned(), 180_000, "").between(position, goal);
            waits.on_round(60_000, vec![due]).is_some()
        };
        (0..8).filter(has_alarm).collect()
    }

    #[test]
    fn work_that_is_always_due_but_keeps_up_is_not_overdue() {
        assert_eq!(alarmed(|minute| (minute * 10, minute * 10 + 25)), [0; 0]);
    }

    #[test]
    fn work_that_stands_or_crawls_is_overdue_until_it_is_done_or_not_wanted() {
        assert_eq!(alarmed(|minute| (minute, 100)), [3, 4, 5, 6, 7]);
        assert_eq!(alarmed(|minute| if minute < 5 { (0, 100) } else { (100, 200) }), [3, 4]);
        assert_eq!(alarmed(|minute| (0, if minute == 4 { 0 } else { 100 })), [3]);
    }
}
