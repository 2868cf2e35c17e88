//! Limits the log lines about rejected connections, so that peers cannot fill the disk.

use std::collections::HashMap;
use std::hash::BuildHasher as _;
use std::net::IpAddr;

use parking_lot::Mutex;

/// The most pairs of address and kind. A full table is cleared, and its rejections are logged again.
const ENTRIES_MAX: usize = 1 << 10;
/// The most causes of each, since a peer can choose them.
const CAUSES_MAX: usize = 16;

/// The rejections that have been logged. Each cause is logged once per address, so that one client does not
/// hide the mistake of another behind the same proxy.
#[derive(Debug, Default)]
pub struct LoggedRejections {
    /// The hashes of the causes.
    seen: Mutex<HashMap<(IpAddr, &'static str), Vec<u64>>>,
}

impl LoggedRejections {
    /// Whether a rejection of this `kind` and `cause` is new for `address`, and should be logged.
    pub fn is_first(&self, address: IpAddr, kind: &'static str, cause: &str) -> bool {
        let mut seen = self.seen.lock();
        if seen.len() >= ENTRIES_MAX {
            seen.clear();
        }
        let cause = seen.hasher().hash_one(cause);
        let causes = seen.entry((address, kind)).or_default();
        let is_first = causes.len() < CAUSES_MAX && !causes.contains(&cause);
        causes.extend(is_first.then_some(cause));
        is_first
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_cause_is_logged_once_and_an_address_has_a_limit() {
        let logged = LoggedRejections::default();
        let [one, other] = [1, 2].map(|host| IpAddr::from([127, 0, 0, host]));
        let firsts = ["expired", "expired", "revoked"].map(|cause| logged.is_first(one, "TLS", cause));
        assert_eq!(firsts, [true, false, true]);
        let invented = (0..1_000).filter(|number| logged.is_first(one, "TLS", &number.to_string()));
        assert_eq!(invented.count(), CAUSES_MAX - 2);
        assert!(logged.is_first(one, "plain text", "") && logged.is_first(other, "TLS", "expired"));
    }
}
