//! Makes one finding of the overdue deletions of all brokers, or lists them as evidence of their likely cause.

use klamm_types::{AlarmCode, StalledWork};

use super::causes::NO_QUORUM;
use super::effects::stalls_replication;
use super::{Finding, advice};

pub(super) fn merge(findings: &mut Vec<Finding>) {
    let overdue: Vec<_> =
        findings.extract_if(.., |finding| finding.code == AlarmCode::DeletionOverdue.name()).collect();
    let stalls_deletion = |finding: &Finding| {
        AlarmCode::from_name(&finding.code).is_some_and(|code| code.stalls(StalledWork::Deletion))
    };
    let stalls_more = |finding: &Finding| {
        finding.code == NO_QUORUM || advice::is_about_store(&finding.code) || stalls_replication(finding)
    };
    let cause = findings.iter().position(stalls_deletion).or_else(|| findings.iter().position(stalls_more));
    let position = cause.unwrap_or(findings.len());
    for one in overdue {
        match findings.get_mut(position) {
            Some(finding) => {
                finding.evidence.push(one.what);
                // A question about the broker with the overdue deletion must show this finding.
                if !finding.nodes.is_empty() {
                    finding.nodes.extend(one.nodes);
                }
            }
            None => findings.push(one),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_cause_is_one_finding() {
        let beside = |other: &str| {
            let codes = ["deletion-overdue", other, "deletion-overdue"];
            let mut findings = codes.map(|code| Finding::new(code, String::new(), "")).to_vec();
            merge(&mut findings);
            Vec::from_iter(
                findings.iter().map(|finding| format!("{} {}", finding.code, finding.evidence.len())),
            )
        };
        assert_eq!(beside("store-contested"), ["store-contested 2"]);
        assert_eq!(beside("broker-down"), ["broker-down 2"]);
        assert_eq!(beside("stray-logs"), ["stray-logs 0", "deletion-overdue 1"]);
    }
}
