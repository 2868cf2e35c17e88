//! Finds the parts of a JSON schema that are equal in the reader and the writer. They are compatible whatever
//! keywords they use, even ones that the comparison cannot reason about.

use std::collections::BTreeMap;

use super::{Comparison, Mode};
use crate::json_schema::constant::Constant;
use crate::json_schema::graph::{Node, NodeId};

impl Comparison<'_> {
    /// Whether two subschemas (nodes of `graph`) have the same keywords, and their own subschemas are equal
    /// too. The cache's key is a node of `graphs[0]` and one of `graphs[1]`, so `Mode::Swapped` exchanges the
    /// two arguments.
    pub(super) fn are_equal(&mut self, reader: NodeId, writer: NodeId) -> bool {
        let start = if self.mode == Mode::Swapped { [writer, reader] } else { [reader, writer] };
        let mut parents = BTreeMap::new();
        let mut pending = vec![(start, None)];
        while let Some((pair, parent)) = pending.pop() {
            let known = self.equal.get(&pair).copied();
            if known == Some(true) || parents.contains_key(&pair) {
                continue;
            }
            parents.insert(pair, parent);
            let first = &self.graphs[0][pair[0]];
            let second = &self.graphs[1][pair[1]];
            if known.is_some() || !self.look_alike(first, second) {
                let unequal = std::iter::successors(Some(pair), |pair| parents[pair]);
                self.equal.extend(unequal.map(|pair| (pair, false)));
                return false;
            }
            pending.extend(first.edges.iter().zip(&second.edges).map(|(a, b)| ([a.to, b.to], Some(pair))));
        }
        self.equal.extend(parents.into_keys().map(|pair| (pair, true)));
        true
    }

    /// Whether two nodes are equal apart from the contents of their subschemas. Returns `false` once the
    /// limit on work is reached.
    fn look_alike(&mut self, first: &Node, second: &Node) -> bool {
        if !self.work.spend(4) || first.edges.len() != second.edges.len() {
            return false;
        }
        let rules = &first.rules;
        let values: usize = rules.values.iter().flatten().map(Constant::weight).sum();
        let dependent: usize = rules.dependent_required.values().map(|names| 1 + names.len()).sum();
        self.work.spend(first.edges.len() + values + rules.required.len() + dependent)
            && *rules == second.rules
            && first.edges.iter().zip(&second.edges).all(|(a, b)| a.slot == b.slot && a.name == b.name)
    }
}
