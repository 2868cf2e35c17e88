//! Estimates the processor time that one request of a connection costs, with its response.
//!
//! The length of a turn does not show that. A large transfer through a small socket buffer takes many short turns.

/// What is assumed of a new connection. Its first requests only ask for versions and metadata.
const NANOS_ASSUMED: u64 = 2_000_000;
/// The last request counts as this part of the mean.
const WEIGHT_DIVISOR: u64 = 4;

#[derive(Debug)]
pub(super) struct RequestCost {
    mean: u64,
    since_last_request: u64,
}

impl Default for RequestCost {
    fn default() -> Self {
        Self { mean: NANOS_ASSUMED, since_last_request: 0 }
    }
}

impl RequestCost {
    pub(super) fn add(&mut self, nanos: u64) {
        self.since_last_request = self.since_last_request.saturating_add(nanos);
    }

    pub(super) fn on_request(&mut self) {
        let last = std::mem::take(&mut self.since_last_request);
        self.mean = self.mean - self.mean / WEIGHT_DIVISOR + last / WEIGHT_DIVISOR;
    }

    /// The moving mean, with the work since the last request.
    pub(super) fn nanos(&self) -> u64 {
        self.mean.saturating_add(self.since_last_request / WEIGHT_DIVISOR)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_turns_of_a_request_count() {
        let micros = |turns, nanos| {
            let mut cost = RequestCost::default();
            for _ in 0..100 {
                (0..turns).for_each(|_| cost.add(nanos));
                cost.on_request();
            }
            cost.nanos() / 1_000
        };
        assert_eq!([micros(2, 100_000), micros(30, 50_000)], [200, 1_500]);
    }
}
