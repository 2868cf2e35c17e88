//! Limits the time and the stack that reading data may take. A small schema or a few bytes can otherwise describe
//! any amount of work.

use std::fmt;

use crate::limits::{CHECK_STEPS_PER_BATCH, CHECK_STEPS_PER_BYTE, PATTERN_BYTES_MAX, VALUE_LEVELS_MAX};

/// A limit that has ended a check before its verdict.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Limit {
    #[error("its check exceeds the limit of {CHECK_STEPS_PER_BYTE} steps for each byte")]
    Steps,
    #[error("it exceeds the limit of {VALUE_LEVELS_MAX} levels of nesting")]
    Levels,
    #[error("the schema's patterns exceed the limit of {} MiB", PATTERN_BYTES_MAX >> 20)]
    Patterns,
    #[error("its validation was cancelled")]
    Ended,
}

/// Can end a long check from outside.
pub trait Supervisor: Send + Sync + fmt::Debug {
    /// It is asked each time that a check has taken another `CHECK_STEPS_PER_BATCH` steps.
    fn may_go_on(&mut self) -> bool;
}

/// What is left for a check. A *step* takes about ten nanoseconds, as a look-up of a name does.
#[derive(Debug)]
pub struct Budget {
    /// The steps until the supervisor is asked.
    steps_left: usize,
    steps_in_reserve: usize,
    supervisor: Option<Box<dyn Supervisor>>,
    /// What each byte of data adds to the steps.
    steps_per_byte: usize,
    /// How much deeper code may recurse.
    levels_left: usize,
    /// Once a limit is reached, all results are meaningless.
    exceeded: Option<Limit>,
}

impl Budget {
    /// The stack that a thread needs for [`Self::full`].
    pub const FULL_STACK_BYTES: usize = VALUE_LEVELS_MAX * (8 << 10);

    pub(crate) fn new(steps: usize, levels: usize) -> Self {
        Self {
            steps_left: steps,
            steps_in_reserve: 0,
            supervisor: None,
            steps_per_byte: 0,
            levels_left: levels,
            exceeded: None,
        }
    }

    /// About a millisecond, on any thread. Data that needs more may still be valid.
    pub fn quick() -> Self {
        Self::new(100_000, 100)
    }

    /// The budget of a batch whose check is final.
    pub fn full() -> Self {
        Self { steps_per_byte: CHECK_STEPS_PER_BYTE, ..Self::new(CHECK_STEPS_PER_BATCH, VALUE_LEVELS_MAX) }
    }

    /// The supervisor is first asked after `steps`, at the latest.
    #[must_use]
    pub fn supervised(self, supervisor: impl Supervisor + 'static, steps: usize) -> Self {
        let steps_left = steps.min(self.steps_left);
        let steps_in_reserve = self.steps_in_reserve + (self.steps_left - steps_left);
        Self { supervisor: Some(Box::new(supervisor)), steps_left, steps_in_reserve, ..self }
    }

    /// Makes a full budget full again, for the next batch. The supervisor counts the steps of all batches together.
    pub fn renew(&mut self) {
        self.steps_in_reserve = CHECK_STEPS_PER_BATCH - self.steps_left;
        self.levels_left = VALUE_LEVELS_MAX;
        self.exceeded = self.exceeded.filter(|limit| *limit == Limit::Ended);
    }

    pub(crate) fn grant_for(&mut self, data: &[u8]) {
        let steps = data.len().saturating_mul(self.steps_per_byte);
        self.steps_in_reserve = self.steps_in_reserve.saturating_add(steps);
    }

    pub fn exceeded(&self) -> Option<Limit> {
        self.exceeded
    }

    /// Deducts `steps`.
    #[inline]
    pub(crate) fn spend(&mut self, steps: usize) -> Result<(), Limit> {
        match self.steps_left.checked_sub(steps) {
            Some(left) if self.exceeded.is_none() => self.steps_left = left,
            _ => return self.spend_from_reserve(steps),
        }
        Ok(())
    }

    #[cold]
    fn spend_from_reserve(&mut self, steps: usize) -> Result<(), Limit> {
        let left = self.steps_left.saturating_add(self.steps_in_reserve).checked_sub(steps);
        let left = left.filter(|_| self.exceeded.is_none()).ok_or_else(|| self.exceed(Limit::Steps))?;
        if self.supervisor.as_mut().is_some_and(|supervisor| !supervisor.may_go_on()) {
            return Err(self.exceed(Limit::Ended));
        }
        self.steps_left = left.min(CHECK_STEPS_PER_BATCH);
        self.steps_in_reserve = left - self.steps_left;
        Ok(())
    }

    /// Deducts `steps` and goes one level deeper. Unless it fails, [`Self::leave`] must follow.
    #[inline]
    pub(crate) fn enter(&mut self, steps: usize) -> Result<(), Limit> {
        self.spend(steps)?;
        self.levels_left = self.levels_left.checked_sub(1).ok_or_else(|| self.exceed(Limit::Levels))?;
        Ok(())
    }

    #[inline]
    pub(crate) fn leave(&mut self) {
        self.levels_left += 1;
    }

    /// Ends the work, and returns the limit that was reached first.
    #[cold]
    pub(crate) fn exceed(&mut self, limit: Limit) -> Limit {
        *self.exceeded.get_or_insert(limit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug)]
    struct Allows(usize);

    impl Supervisor for Allows {
        fn may_go_on(&mut self) -> bool {
            self.0.checked_sub(1).map(|left| self.0 = left).is_some()
        }
    }

    #[test]
    fn a_long_check_ends_with_its_steps_or_when_its_supervisor_says_so() {
        let spent = |times_allowed| {
            let mut budget = Budget::full().supervised(Allows(times_allowed), usize::MAX);
            budget.grant_for(&vec![0; 100_000]);
            let millions = (0..).take_while(|_| budget.spend(1_000_000).is_ok()).count();
            (millions, budget.exceeded())
        };
        assert_eq!(spent(0), (20, Some(Limit::Ended)));
        assert_eq!(spent(1), (41, Some(Limit::Ended)));
        assert_eq!(spent(9), (120, Some(Limit::Steps)));
    }

    #[test]
    fn many_short_checks_are_a_long_one() {
        let mut budget = Budget::full().supervised(Allows(1), usize::MAX);
        let results = [21, 15, 15, 15, 15, 1].map(|millions| {
            budget.renew();
            budget.spend(millions * 1_000_000).err()
        });
        assert_eq!(
            results,
            [Some(Limit::Steps), None, None, Some(Limit::Ended), Some(Limit::Ended), Some(Limit::Ended)]
        );
    }
}
