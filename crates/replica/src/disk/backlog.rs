//! Limits how far appends may run ahead of a disk.
//!
//! The page cache absorbs a burst, on followers too, so a new leader has the records that the old one acknowledged with
//! `acks=1`. The rules apply only to logs that have a backlog themselves.

use std::time::Duration;

/// A producer's pause for each MiB when the backlog reaches its limit.
const PAUSE_PER_MIB: Duration = Duration::from_millis(2);
/// The pause doubles this often up to twice the limit, which is enough for thousands of producers.
const DOUBLINGS: u64 = 18;
/// Five requests in flight stay within the clients' default timeout.
const PAUSE_MAX: Duration = Duration::from_secs(4);

/// The bytes that wait for one disk.
#[derive(Clone, Copy, Debug)]
pub struct DiskBacklog {
    pub bytes: u64,
    pub limit: u64,
}

impl DiskBacklog {
    /// How long a connection waits after a request of this size; `None` within the limit.
    pub fn producer_pause(self, request_bytes: usize) -> Option<Duration> {
        let excess = self.bytes.checked_sub(self.limit)?;
        let doublings = (excess.saturating_mul(DOUBLINGS) / self.limit.max(1)).min(DOUBLINGS);
        let mebibytes = request_bytes as f64 / f64::from(1 << 20);
        Some((PAUSE_PER_MIB * (1 << doublings)).mul_f64(mebibytes).min(PAUSE_MAX))
    }

    /// Whether a follower stops fetching. One outside the ISR cannot be elected, so running ahead gains it nothing. One
    /// inside stops only after leaders with disks like this one have slowed their producers.
    pub fn holds_follower(self, is_in_sync: bool) -> bool {
        !is_in_sync || self.bytes / 2 > self.limit
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn producers_settle_at_the_speed_of_the_disk_before_followers_are_held() {
        for (connections, request_bytes) in [(1, MIB), (50, MIB), (2_000, 16 << 10)] {
            let mut backlog = DiskBacklog { bytes: 0, limit: 512 * MIB };
            let mut next_at = vec![0; connections];
            for millis in (0..60_000).step_by(10) {
                for at in next_at.iter_mut().filter(|at| **at <= millis) {
                    backlog.bytes += request_bytes;
                    *at = millis
                        + backlog.producer_pause(request_bytes as usize).unwrap_or_default().as_millis();
                }
                backlog.bytes = backlog.bytes.saturating_sub(MIB / 4);
                assert!(!backlog.holds_follower(true), "{connections} connections: {backlog:?}");
            }
            assert!(backlog.bytes > backlog.limit, "{connections} connections leave the disk idle");
        }
    }
}
