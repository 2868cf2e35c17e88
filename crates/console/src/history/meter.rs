//! Turns readings of counters into rates, and decides where a chart has a gap.

use klamm_client::activity::Counters;

/// The last reading of some counters.
#[derive(Debug, Default)]
pub(super) enum Meter {
    #[default]
    Unused,
    /// The last reading has failed.
    Interrupted,
    /// The first reading after an interruption. Clients then send all that they have held back, so the next
    /// rate would be a spike.
    Resumed(Reading),
    Steady(Reading),
}

#[derive(Debug)]
pub(super) struct Reading {
    counters: Counters,
    at: u64,
}

impl Meter {
    /// Takes a reading, and returns each counter's growth per second since the last one. Readings that are
    /// more than `elapsed_max` apart have an interruption between them. Times are in milliseconds.
    pub(super) fn rates(
        &mut self,
        counters: Option<Counters>,
        at: u64,
        elapsed_max: u64,
    ) -> Option<Vec<f64>> {
        let new = counters.map(|counters| Reading { counters, at });
        let since = |old: &Reading| new.as_ref()?.rates_since(old, elapsed_max);
        let (is_continuous, rates) = match &*self {
            Self::Unused => (true, None),
            Self::Interrupted => (false, None),
            Self::Resumed(old) => (since(old).is_some(), None),
            Self::Steady(old) => since(old).map_or((false, None), |rates| (true, Some(rates))),
        };
        *self = match new {
            Some(new) if is_continuous => Self::Steady(new),
            Some(new) => Self::Resumed(new),
            None if self.is_unused() => Self::Unused,
            None => Self::Interrupted,
        };
        rates
    }

    pub(super) fn is_unused(&self) -> bool {
        matches!(self, Self::Unused)
    }
}

impl Reading {
    fn rates_since(&self, old: &Self, elapsed_max: u64) -> Option<Vec<f64>> {
        let elapsed = self.at.checked_sub(old.at).filter(|elapsed| (1..=elapsed_max).contains(elapsed))?;
        let new = &self.counters;
        if new.origin != old.counters.origin || new.values.len() != old.counters.values.len() {
            return None;
        }
        let rate = |(new, old): (&u64, &u64)| Some(new.checked_sub(*old)? as f64 * 1000.0 / elapsed as f64);
        new.values.iter().zip(&old.counters.values).map(rate).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The rate after each reading, which is its second, its origin and its value.
    fn rates(readings: &[(u64, u64, Option<u64>)]) -> Vec<Option<f64>> {
        let mut meter = Meter::default();
        let rate = |&(second, origin, value): &(u64, u64, Option<u64>)| {
            let counters = value.map(|value| Counters { origin, values: vec![value] });
            meter.rates(counters, second * 1000, 17_000).map(|rates| rates[0])
        };
        readings.iter().map(rate).collect()
    }

    #[test]
    fn a_paused_node_makes_a_gap_also_where_its_producers_catch_up() {
        let found = rates(&[
            (0, 1, Some(0)),
            (10, 1, Some(70)),
            (20, 1, None),
            (230, 1, Some(70)),
            (240, 1, Some(1_680)),
            (250, 1, Some(1_750)),
        ]);
        assert_eq!(found, [None, Some(7.0), None, None, None, Some(7.0)]);
    }

    #[test]
    fn a_pause_without_a_failed_reading_makes_the_same_gap() {
        let found =
            rates(&[(0, 1, Some(0)), (220, 1, Some(0)), (230, 1, Some(1_610)), (240, 1, Some(1_680))]);
        assert_eq!(found, [None, None, None, Some(7.0)]);
    }

    #[test]
    fn a_restart_is_seen_even_if_the_new_counter_is_higher() {
        let found = rates(&[(0, 1, Some(5)), (10, 2, Some(900)), (20, 2, Some(970)), (30, 2, Some(1_040))]);
        assert_eq!(found, [None, None, None, Some(7.0)]);
    }

    #[test]
    fn a_counter_that_falls_and_returns_is_no_spike() {
        // A new leader may report an older end offset for a moment.
        let found = rates(&[
            (0, 1, Some(5_000)),
            (10, 1, Some(3_000)),
            (20, 1, Some(5_140)),
            (30, 1, Some(5_210)),
            (30, 1, Some(5_211)),
        ]);
        assert_eq!(found, [None, None, None, Some(7.0), None]);
    }
}
