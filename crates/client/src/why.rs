//! Finds out what is wrong with a cluster, and why (`docs/operate/findings.md`).
//!
//! [`Facts::collect`] asks all nodes at once, and [`Facts::findings`] is a pure function of their responses. Each cause
//! is one finding, and its effects are listed as its evidence. `klamm why` and the console show the findings.

mod advice;
mod causes;
mod effects;
mod facts;
mod mirrors;
mod overdue;
mod syncs;

use std::collections::BTreeSet;

use klamm_types::{BrokerId, Timestamp};

pub use facts::{BrokerFacts, Facts, Missing};
pub use syncs::SyncBound;

/// The page of the manual that has a section for each code.
pub const MANUAL_PAGE: &str = "docs/operate/findings.md";

/// How bad a finding is. The worst severity sorts first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// Clients cannot read or write.
    Failing,
    /// One more fault would affect clients, or an operation is stuck.
    AtRisk,
}

/// One root cause.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The stable name of the kind of finding, such as `disk-full`.
    pub code: String,
    pub severity: Severity,
    pub what: String,
    /// The earliest time at which the fault is known to have existed.
    pub since: Option<Timestamp>,
    pub evidence: Vec<String>,
    /// What to do, if the command alone does not say it.
    pub advice: String,
    /// A command that helps, and never deletes a record.
    pub command: String,
    /// The nodes that the finding is about. The set is empty if it concerns the whole cluster.
    pub nodes: BTreeSet<BrokerId>,
}

impl Finding {
    /// A finding about no particular node.
    pub fn new(code: &str, what: String, command: impl Into<String>) -> Self {
        Self {
            code: code.to_owned(),
            severity: Severity::AtRisk,
            what,
            since: None,
            evidence: Vec::new(),
            advice: String::new(),
            command: command.into(),
            nodes: BTreeSet::new(),
        }
    }

    /// A finding that `what` could not be seen, so the cluster cannot be called healthy.
    pub fn unseen(what: &str, reason: String) -> Self {
        let finding = Self::new("unseen", format!("{what} could not be seen"), "klamm cluster health");
        Self { evidence: vec![reason], ..finding }
    }

    fn on(self, node: BrokerId) -> Self {
        Self { nodes: [node].into(), ..self }
    }

    fn advising(self, advice: impl Into<String>) -> Self {
        Self { advice: advice.into(), ..self }
    }
}

impl Facts {
    /// Returns all findings. A cause comes before the findings that may result from it.
    pub fn findings(&self) -> Vec<Finding> {
        let mut findings = causes::find(self);
        effects::attach(self, &mut findings);
        overdue::merge(&mut findings);
        findings
            .extend(causes::unseen(self, findings.iter().any(|finding| finding.code == causes::NO_QUORUM)));
        findings.extend(mirrors::find(self, !findings.is_empty()));
        findings
    }
}

#[cfg(test)]
#[path = "why/why_test.rs"]
mod tests;
