//! Finds out what is wrong with a cluster, and why (`docs/operate/findings.md`).
//!
//! [`Facts::collect`] asks all nodes at once, and [`Facts::findings`] is a pure function of their responses. Each cause
//! is one finding, and its effects are listed as its evidence. `klamm why` and the console show the findings.

mod advice;
mod causes;
mod consequences;
mod effects;
mod facts;
mod mirrors;
mod overdue;
mod remedies;
mod remedy;
mod single_copies;
mod syncs;

use std::collections::BTreeSet;

use klamm_types::{AlarmCode, BrokerId, Timestamp};

pub use facts::{BrokerFacts, Facts, Missing};
pub use remedy::{AWAIT_HEALTH, Remedy, Step};
pub use syncs::{DiskLimits, SyncBound};

/// The page of the manual that has a section for each code.
pub const MANUAL_PAGE: &str = "docs/operate/findings.md";

/// The code for a partition without a commit, in a group that commits in others.
pub const GROUP_UNCOMMITTED: &str = "group-uncommitted";

/// The code for topics with one replica in a cluster of several brokers.
pub const SINGLE_REPLICA: &str = "single-replica";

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
    /// What the operator should know before choosing a remedy. It may be empty.
    pub advice: String,
    /// The ways to end the finding. Those that keep every record come first.
    pub remedies: Vec<Remedy>,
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
            remedies: Vec::new(),
            command: command.into(),
            nodes: BTreeSet::new(),
        }
    }

    /// A finding that `what` could not be seen, so the cluster cannot be called healthy.
    pub fn unseen(what: &str, reason: String) -> Self {
        let finding = Self::new("unseen", format!("{what} could not be seen"), "klamm cluster health");
        Self { evidence: vec![reason], remedies: remedies::nodes::for_unseen(), ..finding }
    }

    #[must_use]
    pub fn remedy(mut self, remedy: Remedy) -> Self {
        self.remedies.push(remedy);
        self
    }

    /// Whether nothing is known to have failed, as with a quota that takes effect. It fails no command, and explains no
    /// other symptom.
    pub fn is_notice(&self) -> bool {
        [GROUP_UNCOMMITTED, SINGLE_REPLICA].contains(&self.code.as_str())
            || AlarmCode::from_name(&self.code).is_some_and(AlarmCode::is_notice)
    }

    /// The advice and the remedies as lines of text.
    pub fn advice_text(&self) -> String {
        let advice = Some(self.advice.clone()).filter(|advice| !advice.is_empty());
        Vec::from_iter(advice.into_iter().chain(self.remedies.iter().map(Remedy::to_string))).join("\n")
    }

    fn on(self, node: BrokerId) -> Self {
        Self { nodes: [node].into(), ..self }
    }

    fn offering(self, remedies: Vec<Remedy>) -> Self {
        Self { remedies, ..self }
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
        consequences::merge(&mut findings);
        overdue::merge(&mut findings);
        findings
            .extend(causes::unseen(self, findings.iter().any(|finding| finding.code == causes::NO_QUORUM)));
        findings.extend(mirrors::find(self, !findings.iter().all(Finding::is_notice)));
        findings.extend(single_copies::find(self));
        findings
    }
}

#[cfg(test)]
#[path = "why/why_test.rs"]
mod tests;
