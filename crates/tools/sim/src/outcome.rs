//! The counters of a run, from which tests see that the seeds reach the cases that matter.

/// The result of a run without violations.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Outcome {
    /// How many things happened.
    pub steps: u64,
    /// How many records were acknowledged.
    pub acknowledged: u64,
    /// Appends and reads that a leader without a session served because its followers confirmed it.
    pub served_without_session: u64,
    /// How often a replica resumed after a stuck write had suspended it.
    pub resumptions: u64,
    /// The inputs that these replicas got while they were suspended, and handled when they resumed.
    pub deferred_inputs: u64,
    /// Microseconds of virtual time.
    pub virtual_us: u64,
}
