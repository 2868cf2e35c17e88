//! The confirmations that a user has sent, so that a double click or a reload does not repeat a change.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use crate::failure::Failure;

/// How many confirmations are remembered. Older pages cannot be confirmed any more.
const ATTEMPTS_MAX: usize = 1_000;

/// The result of a change, once it was attempted. It is locked while the change is under way.
pub(crate) type Attempt = Arc<tokio::sync::Mutex<Option<Result<String, Failure>>>>;

#[derive(Debug, Default)]
pub(crate) struct Attempts(Mutex<Known>);

#[derive(Debug, Default)]
struct Known {
    /// By the serial number of the page, how often it was restored, and the hash of what it has sent.
    attempts: BTreeMap<(u64, usize, String), Attempt>,
    /// The highest serial number of which an attempt is forgotten.
    forgotten: u64,
}

/// A number for a page with a form, higher than that of every earlier page.
pub(crate) fn next_serial() -> u64 {
    static NEXT: AtomicU64 = AtomicU64::new(1);
    NEXT.fetch_add(1, Ordering::Relaxed)
}

impl Attempts {
    /// The attempt that all equal confirmations of a page share. Returns `None` if it may be forgotten.
    /// A request without a serial number comes from a program, and is an attempt of its own. The script adds a dot
    /// to the number whenever the Back button restores the page, which then counts as a new one.
    pub(crate) fn of(&self, serial: Option<&str>, content: String) -> Option<Attempt> {
        let Some(serial) = serial else { return Some(Attempt::default()) };
        let mut known = self.0.lock();
        let number = serial.trim_end_matches('.');
        let restored = serial.len() - number.len();
        let number = number.parse().ok().filter(|number| *number > known.forgotten)?;
        let attempt = Arc::clone(known.attempts.entry((number, restored, content)).or_default());
        if known.attempts.len() > ATTEMPTS_MAX
            && let Some(((oldest, ..), _)) = known.attempts.pop_first()
        {
            known.forgotten = oldest;
        }
        Some(attempt)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_confirmation_is_remembered_or_refused() {
        let attempts = Attempts::default();
        let of = |serial: usize, content: &str| attempts.of(Some(&serial.to_string()), content.to_owned());
        let first = of(1, "a").unwrap();
        assert!(Arc::ptr_eq(&first, &of(1, "a").unwrap()));
        assert!(!Arc::ptr_eq(&first, &of(1, "b").unwrap()));
        assert!(!Arc::ptr_eq(&first, &attempts.of(Some("1."), "a".to_owned()).unwrap()));
        assert!((2..ATTEMPTS_MAX).all(|serial| of(serial, "a").is_some()));
        assert!(of(1, "a").is_none() && of(2, "a").is_some());
    }
}
