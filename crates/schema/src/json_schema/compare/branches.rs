//! Compares the keywords of JSON Schema whose subschemas apply to the same value as their parent: `$ref`,
//! `allOf`, `anyOf`, `oneOf`, `not` and `if`.
//!
//! A `Writer`'s *choices* are the `anyOf` and `oneOf` from which no branch has been taken yet.

use std::collections::{BTreeMap, VecDeque};

use super::writer::Writer;
use super::{Comparison, Mode, Place, Problems};
use crate::json_schema::graph::{Edge, Node, NodeId, Slot, Types};

impl<'a> Comparison<'a> {
    /// Compares the reader with each branch of the writer's first `anyOf` or `oneOf`. Returns `None` if the
    /// writer has none left.
    pub(super) fn compare_each_branch(&mut self, reader: NodeId, writer: &Writer) -> Option<Problems> {
        let choice = *writer.choices.first()?;
        for edge in self.writers()[choice.0].all(choice.1) {
            let branch = self.take_branch(writer, choice, edge.to);
            let problems = self.check(reader, &branch);
            if !problems.is_empty() || self.work.is_exhausted() {
                return Some(problems);
            }
        }
        Some(Problems::default())
    }

    /// Compares the reader's `$ref`, `allOf`, `anyOf`, `not` and `if`. `oneOf` is handled separately.
    pub(super) fn compare_in_place(&mut self, reader: &'a Node, writer: &Writer, problems: &mut Problems) {
        for edge in reader.all(Slot::Ref) {
            problems.nest(Place::Here, self.check(edge.to, writer));
        }
        for (at, edge) in reader.all(Slot::AllOf).iter().enumerate() {
            let inner = self.check(edge.to, writer);
            if !inner.is_empty() {
                self.add_longer_all_of(reader, writer, problems);
                problems.nest(Place::Numbered("allOf", at), inner);
            }
        }
        if reader.has(Slot::AnyOf) {
            self.find_branch(reader.all(Slot::AnyOf), "anyOf", writer, problems);
        }
        if let Some(not) = reader.one(Slot::Not) {
            self.compare_not(not, writer, problems);
        }
        if let Some(condition) = reader.one(Slot::If) {
            self.compare_condition(reader, condition, writer, problems);
        }
    }

    /// Adds Confluent's name for the difference if the reader's `allOf` has more schemas than the writer's.
    fn add_longer_all_of(&self, reader: &Node, writer: &Writer, problems: &mut Problems) {
        let read = reader.all(Slot::AllOf).len();
        let written = self.nodes_of(writer).map(|node| node.all(Slot::AllOf).len()).max().unwrap_or(0);
        if (1..read).contains(&written) {
            let description =
                format_args!("the reader's allOf has {read} schemas, the writer's has {written}");
            problems.add("PRODUCT_TYPE_EXTENDED", Place::Keyword("allOf"), description);
        }
    }

    /// Compares the reader's `oneOf`. Returns true if the writer has a `oneOf` too and the branches cannot be
    /// paired. The caller must then not try the writer's branches one by one.
    pub(super) fn compare_one_of(
        &mut self,
        reader: &'a Node,
        writer: &Writer,
        problems: &mut Problems,
    ) -> bool {
        let branches = reader.all(Slot::OneOf);
        if branches.is_empty() {
            return false;
        }
        if self.mode != Mode::Normal && branches.len() > 1 {
            let description = format_args!("a value of the writer may match several branches of the reader");
            problems.add("COMBINED_TYPE_CHANGED", Place::Keyword("oneOf"), description);
            return false;
        }
        let mut unpaired = None;
        for choice in writer.choices.iter().filter(|choice| choice.1 == Slot::OneOf) {
            let Some(branch) = self.find_unpaired(branches, writer, *choice) else { return false };
            unpaired = unpaired.or(Some((*choice, branch)));
        }
        let Some((choice, branch)) = unpaired else {
            self.find_branch(branches, "oneOf", writer, problems);
            return false;
        };
        // The writer's whole `oneOf` may have become one branch of the reader, for example beside `null`.
        if branches.iter().any(|edge| self.has_branches(edge.to) && self.check(edge.to, writer).is_empty()) {
            return false;
        }
        problems.nest(Place::Here, self.explain_unpaired(branches, writer, choice, branch));
        true
    }

    /// Pairs each branch of the writer with its own branch of the reader, as a maximum matching by augmenting
    /// paths. Returns the index of a writer's branch that finds no partner.
    fn find_unpaired(&mut self, branches: &[Edge], writer: &Writer, choice: (NodeId, Slot)) -> Option<usize> {
        let written = self.writers()[choice.0].all(Slot::OneOf);
        // This holds the writer's branch that each branch of the reader is paired with.
        let mut partners = vec![None; branches.len()];
        'pairing: for start in 0..written.len() {
            // This maps each reader's branch that the search has reached to the reader's branch whose partner
            // it would take over.
            let mut reached = BTreeMap::new();
            let mut pending = VecDeque::from([(start, None)]);
            while let Some((wanted, held)) = pending.pop_front() {
                let values = self.take_branch(writer, choice, written[wanted].to);
                // Most branches keep their place, so the search starts there.
                for at in (0..branches.len()).map(|at| (at + wanted) % branches.len()) {
                    self.work.spend(1).then_some(())?;
                    if reached.contains_key(&at) || !self.check(branches[at].to, &values).is_empty() {
                        continue;
                    }
                    reached.insert(at, held);
                    if let Some(partner) = partners[at] {
                        pending.push_back((partner, Some(at)));
                        continue;
                    }
                    for free in std::iter::successors(Some(at), |at| reached[at]) {
                        partners[free] = reached[&free].map_or(Some(start), |held| partners[held]);
                    }
                    continue 'pairing;
                }
            }
            return Some(start);
        }
        None
    }

    fn explain_unpaired(
        &mut self,
        branches: &[Edge],
        writer: &Writer,
        choice: (NodeId, Slot),
        branch: usize,
    ) -> Problems {
        let mut problems = Problems::default();
        let written = self.writers()[choice.0].all(Slot::OneOf);
        let is_shorter = branches.len() < written.len();
        let kind = if is_shorter { "SUM_TYPE_NARROWED" } else { "COMBINED_TYPE_SUBSCHEMAS_CHANGED" };
        let description =
            format_args!("the reader has no branch of its own for the writer's branch {branch}");
        problems.add(kind, Place::Keyword("oneOf"), description);
        if !is_shorter {
            let values = self.take_branch(writer, choice, written[branch].to);
            if let Some((at, inner)) = self.closest_branch(branches, &values) {
                problems.nest(Place::Numbered("oneOf", at), inner);
            }
        }
        problems
    }

    /// Checks that one branch reads all values of the writer, or else that one branch reads each of the
    /// writer's types.
    fn find_branch(
        &mut self,
        branches: &[Edge],
        keyword: &'static str,
        writer: &Writer,
        problems: &mut Problems,
    ) {
        if self.is_read_by_any(branches, writer) {
            return;
        }
        for member in writer.types.members() {
            let values = writer.only(member);
            if self.is_read_by_any(branches, &values) {
                continue;
            }
            let closest = self.closest_branch(branches, &values);
            let kind =
                if closest.is_some() { "COMBINED_TYPE_SUBSCHEMAS_CHANGED" } else { "SUM_TYPE_NARROWED" };
            let description = format_args!("no branch of the reader accepts every {member} of the writer");
            problems.add(kind, Place::Keyword(keyword), description);
            if let Some((at, inner)) = closest {
                problems.nest(Place::Numbered(keyword, at), inner);
            }
            return;
        }
    }

    /// Whether one of `branches` reads the writer. Most branches keep their order between versions, so the
    /// search starts where the last one ended.
    fn is_read_by_any(&mut self, branches: &[Edge], writer: &Writer) -> bool {
        let start = self.last_branches.get(&branches[0].to).copied().unwrap_or(0);
        let mut indexes = (0..branches.len()).map(|at| (start + at) % branches.len());
        let found = indexes.find(|at| self.check(branches[*at].to, writer).is_empty());
        self.last_branches.insert(branches[0].to, found.unwrap_or(start));
        found.is_some()
    }

    /// Returns the branch that best explains a failure, with its problems. Among the branches that share a
    /// type with the writer, it prefers one whose listed values (often a tag) match, and then the one with
    /// the fewest problems.
    fn closest_branch(&mut self, branches: &[Edge], writer: &Writer) -> Option<(usize, Problems)> {
        let mut candidates = Vec::new();
        for (at, edge) in branches.iter().enumerate() {
            if self.types_of_reader(edge.to).overlaps(writer.types) {
                candidates.push((at, self.check(edge.to, writer)));
            }
        }
        candidates.into_iter().min_by_key(|(_, problems)| {
            (problems.0.iter().any(|problem| problem.kind == "ENUM_ARRAY_CHANGED"), problems.0.len())
        })
    }

    fn has_branches(&mut self, reader: NodeId) -> bool {
        let graph = self.readers();
        let nodes = self.work.closure(graph, &[reader], Slot::is_conjunct);
        nodes.into_iter().any(|id| graph[id].has(Slot::OneOf) || graph[id].has(Slot::AnyOf))
    }

    fn types_of_reader(&mut self, reader: NodeId) -> Types {
        let graph = self.readers();
        let nodes = self.work.closure(graph, &[reader], Slot::is_conjunct);
        nodes.into_iter().fold(Types::ALL, |types, id| types & graph[id].rules.types)
    }

    fn compare_not(&mut self, not: NodeId, writer: &Writer, problems: &mut Problems) {
        let mut written = self.nodes_of(writer).filter_map(|node| node.one(Slot::Not));
        if self.types_of_reader(not).overlaps(writer.types)
            && !written.any(|other| self.is_read_back(not, other))
        {
            let description = format_args!("the reader excludes values that the writer does not exclude");
            problems.add("NOT_TYPE_EXTENDED", Place::Keyword("not"), description);
        }
    }

    fn compare_condition(
        &mut self,
        reader: &Node,
        condition: NodeId,
        writer: &Writer,
        problems: &mut Problems,
    ) {
        let mut twins = Vec::new();
        for node in self.nodes_of(writer) {
            if node.one(Slot::If).is_some_and(|other| self.are_equal(condition, other)) {
                twins.push(node);
            }
        }
        for (slot, keyword) in [(Slot::Then, "then"), (Slot::Else, "else")] {
            let Some(outcome) = reader.one(slot) else { continue };
            let written: Vec<_> = twins.iter().filter_map(|node| node.one(slot)).collect();
            let values = self.narrow(writer, &written);
            let inner = self.check(outcome, &values);
            if !inner.is_empty() && twins.is_empty() {
                let description = format_args!("the reader has a condition that the writer does not have");
                problems.add("CONDITION_ADDED", Place::Keyword("if"), description);
            }
            problems.nest(Place::Keyword(keyword), inner);
        }
    }
}
