//! Finds out what is wrong with a cluster, and why (`docs/operate/findings.md`).
//!
//! [`Facts::collect`] asks all nodes at once, and [`Facts::findings`] is a pure function of their responses. A cause is
//! one finding; what follows from it is its evidence.

mod causes;
mod effects;
mod facts;

use std::collections::BTreeSet;

use klamm_types::{BrokerId, Timestamp};

pub use facts::{BrokerFacts, Facts, Missing};

/// The page of the manual that has a section for each code.
pub const MANUAL_PAGE: &str = "docs/operate/findings.md";

/// The worst comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// Clients cannot read or write.
    Failing,
    /// One more fault would affect clients, or something does not go on.
    AtRisk,
}

/// One root cause.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The stable name of its kind.
    pub code: String,
    pub severity: Severity,
    pub what: String,
    /// It has lasted at least since then.
    pub since: Option<Timestamp>,
    pub evidence: Vec<String>,
    /// What to do, if the command alone does not say it.
    pub advice: String,
    pub command: String,
    /// The nodes that it is about. None if it concerns the whole cluster.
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

    /// A finding that `what` could not be seen, so that nothing can be called healthy.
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
    /// All findings, each cause before those that it may have brought about.
    pub fn findings(&self) -> Vec<Finding> {
        let mut findings = causes::find(self);
        effects::attach(self, &mut findings);
        findings
            .extend(causes::unseen(self, findings.iter().any(|finding| finding.code == causes::NO_QUORUM)));
        findings
    }
}

#[cfg(test)]
#[path = "why/why_test.rs"]
mod tests;
