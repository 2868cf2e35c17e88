//! Logs the rebalances of one shard's groups, at a limited rate.

use klamm_types::{Rebalance, Timestamp};

/// One line per interval would hide most of a short storm, and the groups beside a long one.
const LINES_MAX: u32 = 20;
const INTERVAL_MS: u64 = 10_000;

#[derive(Debug, Default)]
pub(super) struct RebalanceLog {
    interval_start_ms: i64,
    lines: u32,
    held_back: u64,
}

impl RebalanceLog {
    pub(super) fn write(&mut self, now: Timestamp, group: &str, rebalance: &Rebalance) {
        let Some(held_back) = self.admit(now) else {
            return tracing::debug!(group, cause = rebalance.cause.name(), "group rebalances");
        };
        let member = rebalance.member.as_ref();
        tracing::info!(
            group,
            cause = rebalance.cause.name(),
            member = member.map(|member| member.id.as_str()),
            client_id = member.map(|member| member.client_id.as_str()),
            host = member.map(|member| member.host.as_str()),
            reason = rebalance.reason.as_deref(),
            held_back = Some(held_back).filter(|count| *count > 0),
            "group rebalances"
        );
    }

    /// If a line may be written, returns how many were left out before it.
    fn admit(&mut self, now: Timestamp) -> Option<u64> {
        if now.0.abs_diff(self.interval_start_ms) >= INTERVAL_MS {
            (self.interval_start_ms, self.lines) = (now.0, 0);
        }
        if self.lines == LINES_MAX {
            self.held_back += 1;
            return None;
        }
        self.lines += 1;
        Some(std::mem::take(&mut self.held_back))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_is_counted_in_the_next_line() {
        let mut log = RebalanceLog::default();
        assert_eq!((0..50).filter_map(|millis| log.admit(Timestamp(millis))).count(), 20);
        assert_eq!([log.admit(Timestamp(10_000)), log.admit(Timestamp(10_001))], [Some(30), Some(0)]);
    }
}
