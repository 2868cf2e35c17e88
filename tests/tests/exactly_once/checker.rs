//! Checks the results of copy jobs.
//!
//! A job copies each partition of its source into the partition of the same number. The key of each copy names its
//! transaction and the number of records in it, so torn transactions are seen in the topic alone.

use std::collections::{BTreeMap, HashMap};

use super::dependencies::{self, Reads};

/// The most findings that are quoted.
const FINDINGS_MAX: usize = 10;

/// A committed copy.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Copied {
    /// `TRANSACTION/RECORDS`.
    pub(crate) key: String,
    pub(crate) value: Vec<u8>,
}

/// What a job has left behind.
#[derive(Default)]
pub(crate) struct Evidence {
    /// The values of the source, by partition and in order.
    pub(crate) source: BTreeMap<i32, Vec<Vec<u8>>>,
    /// What readers of committed records see in the target.
    pub(crate) target: BTreeMap<i32, Vec<Copied>>,
    /// The transactions whose end was acknowledged: whether by a commit.
    pub(crate) outcomes: BTreeMap<String, bool>,
    /// The offsets that the job's group has committed.
    pub(crate) offsets: BTreeMap<i32, i64>,
    /// What the transactions have read from the target.
    pub(crate) reads: Reads,
}

#[derive(Default, Debug)]
pub(crate) struct CheckResult {
    /// The first few; empty for a correct copy.
    pub(crate) findings: Vec<String>,
    pub(crate) finding_count: usize,
    /// How many of the findings are about what transactions have read.
    pub(crate) read_finding_count: usize,
}

impl CheckResult {
    fn find(&mut self, finding: String) {
        self.finding_count += 1;
        if self.findings.len() < FINDINGS_MAX {
            self.findings.push(finding);
        }
    }
}

/// Checks that each input is in the target exactly once and in order, that transactions are whole, that the outcomes
/// are those that were reported to the instances, and that transactions have read only what was committed before.
pub(crate) fn check(evidence: &Evidence) -> CheckResult {
    let mut result = CheckResult::default();
    for (partition, source) in &evidence.source {
        let target = evidence.target.get(partition).map(Vec::as_slice).unwrap_or_default();
        check_partition(&mut result, *partition, source, target);
        let offset = evidence.offsets.get(partition).copied().unwrap_or(0);
        if usize::try_from(offset) != Ok(source.len()) {
            result
                .find(format!("{partition}: the group is at {offset}, the source ends at {}", source.len()));
        }
    }
    check_transactions(&mut result, evidence);
    result
}

fn check_partition(result: &mut CheckResult, partition: i32, source: &[Vec<u8>], target: &[Copied]) {
    let places: HashMap<&[u8], usize> = source.iter().map(Vec::as_slice).zip(0..).collect();
    let mut seen = vec![0; source.len()];
    let (mut last, mut out_of_order) = (None, Vec::new());
    for copied in target {
        let Some(place) = places.get(copied.value.as_slice()).copied() else {
            result.find(format!("{partition}: {} wrote what the source does not have", copied.key));
            continue;
        };
        seen[place] += 1;
        if last.is_some_and(|last| place <= last) {
            out_of_order.push(format!("{partition}: {} wrote input {place} after {last:?}", copied.key));
        }
        last = last.max(Some(place));
    }
    for (place, count) in seen.into_iter().enumerate().filter(|(_, count)| *count != 1) {
        result.find(format!("{partition}: input {place} was copied {count} times"));
    }
    // Last, because each duplicate is out of order as well, and only the first findings are quoted.
    for finding in out_of_order {
        result.find(finding);
    }
}

fn check_transactions(result: &mut CheckResult, evidence: &Evidence) {
    let mut visible: BTreeMap<&str, (usize, usize)> = BTreeMap::new();
    for copied in evidence.target.values().flatten() {
        let named = copied.key.split_once('/').and_then(|(name, size)| Some((name, size.parse().ok()?)));
        match named {
            Some((name, size)) => visible.entry(name).or_insert((0, size)).0 += 1,
            None => result.find(format!("{} names no transaction", copied.key)),
        }
    }
    for (name, (count, size)) in &visible {
        if count != size {
            result.find(format!("{name} is torn: {count} of its {size} records are visible"));
        }
        if evidence.outcomes.get(*name) == Some(&false) {
            result.find(format!("{name} was aborted and is visible"));
        }
    }
    for (name, _) in evidence.outcomes.iter().filter(|(_, committed)| **committed) {
        if !visible.contains_key(name.as_str()) {
            result.find(format!("{name} was committed and is not visible"));
        }
    }
    for finding in dependencies::findings(&evidence.reads, &visible.into_keys().collect()) {
        result.read_finding_count += 1;
        result.find(finding);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exactly_once::dependencies::tests::history;

    /// Two partitions with two inputs each, copied by two transactions.
    fn good() -> Evidence {
        let value = |number: u8| vec![number];
        let copied = |key: &str, number| Copied { key: key.to_owned(), value: value(number) };
        Evidence {
            source: BTreeMap::from([(0, vec![value(1), value(2)]), (1, vec![value(3), value(4)])]),
            target: BTreeMap::from([
                (0, vec![copied("a.0/3", 1), copied("a.0/3", 2)]),
                (1, vec![copied("a.0/3", 3), copied("a.2/1", 4)]),
            ]),
            outcomes: BTreeMap::from([("a.0".to_owned(), true), ("a.1".to_owned(), false)]),
            offsets: BTreeMap::from([(0, 2), (1, 2)]),
            reads: history(&[("a.2", 0, "a.0")]),
        }
    }

    fn findings(change: impl FnOnce(&mut Evidence)) -> String {
        let mut evidence = good();
        change(&mut evidence);
        let result = check(&evidence);
        assert_eq!(result.findings.is_empty(), result.finding_count == 0);
        result.findings.join("\n")
    }

    #[test]
    fn a_correct_copy_has_no_findings() {
        assert_eq!(findings(|_| {}), "");
    }

    #[test]
    fn each_error_is_found() {
        let lost = findings(|evidence| drop(evidence.target.get_mut(&0).unwrap().pop()));
        assert!(
            lost.contains("input 1 was copied 0 times") && lost.contains("a.0 is torn: 2 of its 3"),
            "{lost}"
        );
        let twice = findings(|evidence| {
            let partition = evidence.target.get_mut(&1).unwrap();
            partition.push(partition[1].clone());
        });
        assert!(twice.contains("input 1 was copied 2 times") && twice.contains("after"), "{twice}");
        let swapped = findings(|evidence| evidence.target.get_mut(&0).unwrap().swap(0, 1));
        assert!(swapped.contains("wrote input 0 after Some(1)"), "{swapped}");
        let aborted = findings(|evidence| _ = evidence.outcomes.insert("a.2".to_owned(), false));
        assert!(aborted.contains("a.2 was aborted and is visible"), "{aborted}");
        let unseen = findings(|evidence| _ = evidence.outcomes.insert("b.0".to_owned(), true));
        assert!(unseen.contains("b.0 was committed and is not visible"), "{unseen}");
        let behind = findings(|evidence| _ = evidence.offsets.insert(0, 1));
        assert!(behind.contains("the group is at 1"), "{behind}");
        let foreign = findings(|evidence| evidence.target.get_mut(&0).unwrap()[0].value = vec![9]);
        assert!(foreign.contains("does not have"), "{foreign}");
        let cycle = findings(|evidence| evidence.reads.extend(history(&[("a.0", 1, "a.2")])));
        assert!(cycle.contains("G1c"), "{cycle}");
        let own = findings(|evidence| evidence.reads = history(&[("a.2", 1, "a.2")]));
        assert!(own.contains("a.2 read its own write"), "{own}");
    }
}
