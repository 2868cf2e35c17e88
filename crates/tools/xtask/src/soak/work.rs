//! What a long campaign runs.

pub(super) enum Work {
    Tests(LongTests),
    /// Tests that get the release with this commit in `KLAMM_OLD_BIN`.
    Upgrade(&'static str, LongTests),
    /// The arguments of `klamm-sim`.
    Simulation(&'static [&'static str]),
    /// The arguments of another command of this program.
    Xtask(&'static [&'static str]),
}

/// Tests that are marked `#[ignore]`.
pub(super) struct LongTests {
    pub(super) package: &'static str,
    /// The test binaries; for the system tests, the areas.
    pub(super) programs: &'static [&'static str],
    /// Parts of their names; all of the programs if empty.
    pub(super) names: &'static [&'static str],
}

pub(super) const fn tests(
    package: &'static str,
    programs: &'static [&'static str],
    names: &'static [&'static str],
) -> Work {
    Work::Tests(LongTests { package, programs, names })
}

/// Tests that start nodes.
pub(super) const fn with_nodes(programs: &'static [&'static str], names: &'static [&'static str]) -> Work {
    tests("klamm-tests", programs, names)
}
