//! What a long campaign runs.

use crate::system_tests;

pub(crate) enum Work {
    Tests(LongTests),
    /// The arguments of `klamm-sim`.
    Simulation(&'static [&'static str]),
    /// The arguments of another command of this program.
    Xtask(&'static [&'static str]),
}

/// Tests of one binary that are marked `#[ignore]`.
pub(crate) struct LongTests {
    pub(crate) package: &'static str,
    /// `None` for the unit tests of the library.
    pub(crate) binary: Option<&'static str>,
    /// Parts of the names of their functions.
    pub(crate) names: &'static [&'static str],
    pub(super) threads: usize,
    /// The environment variables that scale them.
    pub(super) variables: &'static [(&'static str, &'static str)],
    /// The commit of the release that they get in `KLAMM_OLD_BIN`.
    pub(super) release: Option<&'static str>,
}

impl LongTests {
    /// Only for tests that mostly wait or use one core, and that assert no times.
    pub(super) const fn at_a_time(self, threads: usize) -> Self {
        Self { threads, ..self }
    }

    pub(super) const fn with(self, variables: &'static [(&'static str, &'static str)]) -> Self {
        Self { variables, ..self }
    }

    pub(super) const fn upgrading(self, commit: &'static str) -> Self {
        Self { release: Some(commit), ..self }
    }
}

pub(super) const fn unit_tests(package: &'static str, names: &'static [&'static str]) -> LongTests {
    LongTests { package, binary: None, names, threads: 1, variables: &[], release: None }
}

pub(super) const fn tests(
    package: &'static str,
    binary: &'static str,
    names: &'static [&'static str],
) -> LongTests {
    LongTests { binary: Some(binary), ..unit_tests(package, names) }
}

/// Tests that start nodes.
pub(super) const fn with_nodes(names: &'static [&'static str]) -> LongTests {
    tests(system_tests::PACKAGE, system_tests::BINARY, names)
}
