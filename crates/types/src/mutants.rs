//! Known bugs that a test run can switch on, to prove that the tests detect them.

use std::sync::OnceLock;

/// The environment variable that holds the name of the bug to switch on.
const VARIABLE: &str = "KLAMM_MUTANT";

/// Whether the known bug with this name is switched on, as in `if !mutant!("sync-skipped") { file.sync()?; }`.
///
/// `KLAMM_MUTANT=sync-skipped` switches it on, in builds with debug assertions. In all other builds this is `false` at
/// compile time, so the compiler removes the bug. `cargo xtask mutants` checks that the tests fail with each bug.
#[macro_export]
macro_rules! mutant {
    ($name:literal) => {
        cfg!(debug_assertions) && $crate::is_chosen_mutant($name)
    };
}

/// Called by `mutant!`. The environment is read only once, because some tests call this a million times.
#[doc(hidden)]
pub fn is_chosen_mutant(name: &str) -> bool {
    static CHOSEN: OnceLock<Option<String>> = OnceLock::new();
    #[expect(clippy::disallowed_methods, reason = "a switch for tests, not a setting")]
    let chosen = CHOSEN.get_or_init(|| std::env::var(VARIABLE).ok());
    chosen.as_deref() == Some(name)
}
