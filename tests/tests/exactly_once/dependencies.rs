//! Checks what the transactions of a copy job have read from each other.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;

/// Consecutive records of one transaction that a reader of committed records got from the target.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Read {
    partition: i32,
    /// `TRANSACTION/RECORDS`.
    key: String,
}

impl Read {
    fn writer(&self) -> &str {
        self.key.split_once('/').map_or(&self.key, |(name, _)| name)
    }
}

/// What each transaction has read before its end, in order.
pub(crate) type Reads = BTreeMap<String, Vec<Read>>;

/// Finds reads of a transaction's own writes, reads of transactions that are not `committed` (G1a in Adya's terms), and
/// a cycle of transactions that have read from each other (G1c).
pub(crate) fn findings(reads: &Reads, committed: &BTreeSet<&str>) -> Vec<String> {
    let mut findings = Vec::new();
    for (reader, all) in reads {
        for read in all {
            let (partition, writer) = (read.partition, read.writer());
            if writer == reader {
                findings.push(format!("{partition}: {reader} read its own write before its end"));
            } else if !committed.contains(writer) {
                findings.push(format!("{partition}: {reader} read {writer}, which was never committed"));
            }
        }
    }
    let cycle = find_cycle(dependencies(reads));
    findings.extend(cycle.map(|cycle| format!("G1c: each has read the next: {}", cycle.join(", "))));
    findings
}

/// For each transaction, the transactions that it depends on.
type Graph<'a> = BTreeMap<&'a str, BTreeSet<&'a str>>;

/// A transaction depends on the writer of its highest read of each partition. The order of writes gives no
/// dependency, because Kafka lets the records of transactions interleave.
fn dependencies(reads: &Reads) -> Graph<'_> {
    let mut graph = Graph::new();
    for (reader, all) in reads {
        let highest: BTreeMap<i32, &str> = all.iter().map(|read| (read.partition, read.writer())).collect();
        graph.insert(reader, highest.into_values().filter(|writer| writer != reader).collect());
    }
    graph
}

/// Searches depth first, and removes each transaction from the graph that leads to no cycle.
fn find_cycle(mut graph: Graph<'_>) -> Option<Vec<&str>> {
    while let Some(start) = graph.keys().next().copied() {
        let mut path = vec![start];
        while let Some(last) = path.last().copied() {
            let Some(next) = graph.get_mut(last).and_then(BTreeSet::pop_first) else {
                graph.remove(last);
                path.pop();
                continue;
            };
            let earlier = path.iter().position(|name| *name == next);
            path.push(next);
            if let Some(first) = earlier {
                return Some(path.split_off(first));
            }
        }
    }
    None
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// From the reader, the partition and the writer of each read.
    pub(crate) fn history(all: &[(&str, i32, &str)]) -> Reads {
        let mut reads = Reads::new();
        for &(reader, partition, writer) in all {
            reads.entry(reader.to_owned()).or_default().push(Read { partition, key: format!("{writer}/1") });
        }
        reads
    }

    fn check(all: &[(&str, i32, &str)]) -> Vec<String> {
        findings(&history(all), &BTreeSet::from(["a", "b", "c", "d"]))
    }

    #[test]
    fn two_paths_to_one_transaction_are_no_cycle() {
        assert_eq!(check(&[("a", 0, "b"), ("a", 1, "c"), ("b", 0, "d"), ("c", 1, "d")]), [""; 0]);
    }

    #[test]
    fn a_read_of_an_own_write_is_found_even_if_it_is_not_the_highest() {
        assert_eq!(check(&[("a", 3, "a"), ("a", 3, "b")]), ["3: a read its own write before its end"]);
    }

    #[test]
    fn a_read_of_an_aborted_write_is_found() {
        assert_eq!(check(&[("a", 0, "x")]), ["0: a read x, which was never committed"]);
    }

    #[test]
    fn a_cycle_is_named_without_the_path_to_it() {
        assert_eq!(check(&[("a", 0, "b"), ("b", 1, "a")]), ["G1c: each has read the next: a, b, a"]);
        let behind_a_path = [("a", 0, "b"), ("b", 0, "c"), ("c", 1, "d"), ("d", 2, "b")];
        assert_eq!(check(&behind_a_path), ["G1c: each has read the next: b, c, d, b"]);
    }

    #[test]
    fn only_the_highest_read_of_a_partition_is_a_dependency() {
        assert_eq!(check(&[("a", 0, "b"), ("a", 0, "c"), ("b", 1, "a")]), [""; 0]);
        assert_eq!(check(&[("a", 0, "c"), ("a", 0, "b"), ("b", 1, "a")]).len(), 1);
    }
}
