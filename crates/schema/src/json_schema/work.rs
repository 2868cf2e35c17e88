//! Limits the time and the stack depth of one comparison or validation of JSON schemas. Without limits, a
//! small schema could use references to describe a huge one.

use std::collections::{BTreeMap, BTreeSet};

use regex::{Regex, RegexBuilder};

use super::graph::{Graph, NodeId, Slot};
use super::pattern::Pattern;
use crate::limits::{COMPARISONS_MAX, JSON_SCHEMA_DEPTH_MAX};

/// The steps that comparing one pair of schemas costs. A step is about one look-up of a name.
pub(super) const STEPS_PER_COMPARISON: usize = 25;
/// The size limits, in bytes, with which a pattern is compiled in turn. Each attempt costs steps in
/// proportion to its limit.
const REGEX_SIZES: [usize; 2] = [128 << 10, 16 << 20];
/// The deepest nesting of a pattern. Compiling recurses, on top of the stack that the schema's levels already
/// use.
const REGEX_NESTING_MAX: u32 = 48;

pub(super) struct Work {
    /// The remaining steps, or `None` once a limit has been reached. All results are meaningless then.
    steps_left: Option<usize>,
    depth: usize,
    regexes: BTreeMap<String, Option<Regex>>,
}

impl Work {
    pub(super) fn new() -> Self {
        Self { steps_left: Some(COMPARISONS_MAX * STEPS_PER_COMPARISON), depth: 0, regexes: BTreeMap::new() }
    }

    pub(super) fn is_exhausted(&self) -> bool {
        self.steps_left.is_none()
    }

    /// Deducts `steps`, and returns whether the work may go on.
    pub(super) fn spend(&mut self, steps: usize) -> bool {
        self.steps_left = self.steps_left.and_then(|left| left.checked_sub(steps));
        !self.is_exhausted()
    }

    /// Returns whether the work may go on one level deeper. If so, [`Self::leave`] must follow.
    pub(super) fn enter(&mut self, steps: usize) -> bool {
        if self.depth == JSON_SCHEMA_DEPTH_MAX {
            self.steps_left = None;
        }
        let may_enter = self.spend(steps);
        self.depth += usize::from(may_enter);
        may_enter
    }

    pub(super) fn leave(&mut self) {
        self.depth -= 1;
    }

    /// Returns `starts`, and all nodes that can be reached from them over wanted edges that apply in place,
    /// which means to the same value and not to a property or an item.
    pub(super) fn closure(
        &mut self,
        graph: &Graph,
        starts: &[NodeId],
        is_wanted: fn(Slot) -> bool,
    ) -> BTreeSet<NodeId> {
        let mut found = BTreeSet::new();
        let mut pending = starts.to_vec();
        while let Some(id) = pending.pop().filter(|_| self.spend(1)) {
            if found.insert(id) {
                let in_place = graph[id].edges.iter().take_while(|edge| edge.slot.is_in_place());
                pending.extend(
                    in_place.filter(|edge| self.spend(1) && is_wanted(edge.slot)).map(|edge| edge.to),
                );
            }
        }
        found
    }

    /// Whether `text` matches `pattern`. Returns `None` if the pattern needs backtracking (look-around,
    /// back-references) or is too large, or if the steps are used up.
    pub(super) fn is_match(&mut self, pattern: &str, text: &str) -> Option<bool> {
        if !self.spend(1 + (1 + pattern.len() / 16) * (1 + text.len() / 64)) {
            return None;
        }
        if !self.regexes.contains_key(pattern) {
            let regex = self.compile(pattern);
            self.regexes.insert(pattern.to_owned(), regex);
        }
        Some(self.regexes.get(pattern)?.as_ref()?.is_match(text))
    }

    fn compile(&mut self, pattern: &str) -> Option<Regex> {
        let translated = Pattern::parse(pattern).ok()?.0;
        for size in REGEX_SIZES {
            if !self.spend(size / 64 + translated.len() * 16) {
                break;
            }
            match RegexBuilder::new(&translated).size_limit(size).nest_limit(REGEX_NESTING_MAX).build() {
                Err(regex::Error::CompiledTooBig(_)) => {}
                result => return result.ok(),
            }
        }
        None
    }
}
