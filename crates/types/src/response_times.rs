//! How long to wait for a node, according to its recent responses.

use std::collections::VecDeque;
use std::time::Duration;

/// How many responses are kept.
const SAMPLES_MAX: usize = 128;
/// The number of slowest responses that are ignored, since a single pause says nothing about the link.
const OUTLIERS: usize = 2;
/// The least time after which Linux sends a lost packet again (`TCP_RTO_MIN`).
const RETRANSMISSION: Duration = Duration::from_millis(200);
/// The most that a slow link raises a timeout to. It is below the default session timeout.
const PATIENCE_MAX: Duration = Duration::from_millis(2_500);

/// The times of the recent responses of one node to calls that cost it nothing.
#[derive(Clone, Default, Debug)]
pub struct ResponseTimes {
    samples: VecDeque<Duration>,
    /// The shorter of the last two times.
    recent: Duration,
    /// The longest time apart from the outliers.
    long: Duration,
}

impl ResponseTimes {
    pub fn note(&mut self, took: Duration) {
        if self.samples.len() == SAMPLES_MAX {
            self.samples.pop_front();
        }
        self.recent = self.samples.back().map_or(took, |last| took.min(*last));
        self.samples.push_back(took);
        let mut sorted = Vec::from(self.samples.clone());
        sorted.sort_unstable();
        self.long = sorted.iter().rev().nth(OUTLIERS).copied().unwrap_or_default();
    }

    /// How long a response takes at present.
    pub fn round_trip(&self) -> Duration {
        self.recent
    }

    /// How long to wait before a call is repeated on a new connection. After this time a packet of the call
    /// was probably lost, or its connection is dead.
    pub fn hedge_interval(&self) -> Duration {
        RETRANSMISSION + self.round_trip() * 2
    }

    /// `timeout`, raised for a link that is long or loses packets. TCP doubles its pause with each loss, so three losses
    /// in a row take eight round trips, or about six times as long as a call with one loss.
    pub fn patience(&self, timeout: Duration) -> Duration {
        (timeout + self.recent * 8).max(self.long * 6).min(PATIENCE_MAX).max(timeout)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn patience_ms(samples: &[u64], timeout_ms: u64) -> u128 {
        let mut times = ResponseTimes::default();
        samples.iter().for_each(|millis| times.note(Duration::from_millis(*millis)));
        times.patience(Duration::from_millis(timeout_ms)).as_millis()
    }

    #[test]
    fn long_and_lossy_links_get_more_time_and_single_pauses_do_not() {
        assert_eq!(patience_ms(&[], 600), 600);
        assert_eq!(patience_ms(&[0, 400, 0, 400, 0], 600), 600);
        assert_eq!(patience_ms(&[80, 80, 80], 600), 1_240);
        assert_eq!(patience_ms(&[0, 0, 0, 80, 80], 600), 1_240);
        assert_eq!(patience_ms(&[360, 360, 360, 80], 600), 2_160);
        assert_eq!(patience_ms(&[900, 900, 900], 600), 2_500);
        assert_eq!(patience_ms(&[900, 900, 900], 9_000), 9_000);
        assert_eq!(patience_ms(&[[360; SAMPLES_MAX], [0; SAMPLES_MAX]].concat(), 600), 600);
    }
}
