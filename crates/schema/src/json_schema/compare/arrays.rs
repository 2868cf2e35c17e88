//! Compares what two JSON schemas say about arrays: items, tuples, uniqueness and `contains`.
//!
//! A *tuple* is the list of `prefixItems`, and a *tail* is the schema of the items after it.

use super::writer::Writer;
use super::{Comparison, Place, Problems};
use crate::json_schema::decimal::Decimal;
use crate::json_schema::graph::{Bound, Node, NodeId, Slot};

/// The schema of all items from an index on.
#[derive(Clone, Copy)]
struct Tail {
    start: usize,
    schema: NodeId,
}

/// The writer's schemas for the items of an array.
struct Items<'a> {
    tuples: Vec<&'a Node>,
    tails: Vec<Tail>,
}

impl Items<'_> {
    /// Returns the index from which all items have the same schemas.
    fn uniform_start(&self) -> usize {
        let ends = self.tuples.iter().map(|node| node.all(Slot::PrefixItems).len());
        ends.chain(self.tails.iter().map(|tail| tail.start)).max().unwrap_or(0)
    }

    fn at(&self, index: usize) -> Vec<NodeId> {
        let named = self.tuples.iter().filter_map(|node| node.all(Slot::PrefixItems).get(index));
        let tails = self.tails.iter().filter(|tail| tail.start <= index);
        named.map(|edge| edge.to).chain(tails.map(|tail| tail.schema)).collect()
    }
}

impl<'a> Comparison<'a> {
    pub(super) fn compare_arrays(&mut self, id: NodeId, writer: &Writer, problems: &mut Problems) {
        let reader = &self.readers()[id];
        self.compare_uniqueness(reader, writer, problems);
        if let Some(contains) = reader.one(Slot::Contains) {
            self.compare_contains(reader, contains, writer, problems);
        }
        let tuple = reader.all(Slot::PrefixItems);
        let tail = self.reader_tail(id);
        let items = self.items_of(writer);
        let uniform_start = items.uniform_start();
        let end = tail.map_or(tuple.len(), |tail| tail.start.max(uniform_start) + 1);
        for index in 0..end {
            let is_beyond = self.keeps_bound(writer, Bound::MaxItems, Decimal::from_count(index));
            if is_beyond || !self.work.spend(1 + writer.nodes.len()) {
                break;
            }
            let in_tail = tail.filter(|tail| tail.start <= index).map(|tail| tail.schema);
            let Some(schema) = tuple.get(index).map(|edge| edge.to).or(in_tail) else { continue };
            let written = items.at(index);
            let inner = self.check_all(schema, &written);
            if !inner.is_empty() {
                let place = ItemPlace { index, uniform_start, is_open: written.is_empty() };
                place.explain(reader, self.readers()[schema].is_false(), inner, problems);
            }
        }
    }

    fn compare_uniqueness(&self, reader: &Node, writer: &Writer, problems: &mut Problems) {
        if reader.rules.has_unique_items && !self.nodes_of(writer).any(|node| node.rules.has_unique_items) {
            let description = format_args!("the reader needs unique items, the writer may repeat them");
            problems.add("UNIQUE_ITEMS_ADDED", Place::Keyword("uniqueItems"), description);
        }
    }

    /// Returns the reader's schema for the items after its tuple. `unevaluatedItems` starts after the items
    /// that are certain to be evaluated.
    fn reader_tail(&mut self, id: NodeId) -> Option<Tail> {
        let graph = self.readers();
        if let Some(schema) = graph[id].one(Slot::Items) {
            return Some(Tail { start: graph[id].all(Slot::PrefixItems).len(), schema });
        }
        let schema = graph[id].one(Slot::UnevaluatedItems)?;
        let mut start = 0;
        for other in self.work.closure(graph, &[id], Slot::is_conjunct) {
            if other != id && (graph[other].has(Slot::Items) || graph[other].has(Slot::UnevaluatedItems)) {
                return None;
            }
            start = start.max(graph[other].all(Slot::PrefixItems).len());
        }
        Some(Tail { start, schema })
    }

    fn items_of(&mut self, writer: &Writer) -> Items<'a> {
        let tuples = self.nodes_of(writer).filter(|node| node.has(Slot::PrefixItems)).collect();
        Items { tuples, tails: writer.nodes.iter().filter_map(|id| self.writer_tail(*id)).collect() }
    }

    /// Returns the writer's schema for the items after its tuple. `unevaluatedItems` starts after all items
    /// that may be evaluated.
    fn writer_tail(&mut self, id: NodeId) -> Option<Tail> {
        let graph = self.writers();
        if let Some(schema) = graph[id].one(Slot::Items) {
            return Some(Tail { start: graph[id].all(Slot::PrefixItems).len(), schema });
        }
        let schema = graph[id].one(Slot::UnevaluatedItems)?;
        let mut start = 0;
        for other in self.writer_closure(&[id], Slot::is_in_place) {
            let node = &graph[other];
            if node.has(Slot::Items)
                || node.has(Slot::Contains)
                || other != id && node.has(Slot::UnevaluatedItems)
            {
                return None;
            }
            start = start.max(node.all(Slot::PrefixItems).len());
        }
        Some(Tail { start, schema })
    }

    fn compare_contains(
        &mut self,
        reader: &Node,
        contains: NodeId,
        writer: &Writer,
        problems: &mut Problems,
    ) {
        for (bound, limit) in reader.contains_bounds() {
            let mut is_kept = bound == Bound::MinContains && limit == Decimal::ZERO;
            let mut comparable = None;
            for node in self.nodes_of(writer) {
                let Some(other) = node.one(Slot::Contains) else { continue };
                // The bounds are comparable for a minimum if the reader's `contains` matches every item that
                // the writer's does, and for a maximum if the reverse holds.
                let is_comparable = match bound {
                    Bound::MinContains => self.reads_exactly(contains, other),
                    _ => self.is_read_back(contains, other),
                };
                if is_comparable {
                    comparable = Some(node);
                    is_kept |=
                        node.contains_bounds().any(|(kind, end)| kind == bound && bound.admits(limit, end));
                }
            }
            match comparable {
                _ if is_kept => {}
                Some(node) => problems.add_bound(bound, limit, node.bound(bound)),
                None => {
                    let description = format_args!("the reader counts other items than the writer");
                    problems.add("CONTAINS_CHANGED", Place::Keyword("contains"), description);
                }
            }
        }
    }
}

/// The position of an item that the reader does not accept, and what the writer allows there.
#[derive(Clone, Copy)]
struct ItemPlace {
    index: usize,
    uniform_start: usize,
    /// Whether the writer allows any value at this index.
    is_open: bool,
}

impl ItemPlace {
    /// Adds the problems of this item under Confluent's name for the difference. `is_false` says that the
    /// reader allows no item here.
    fn explain(self, reader: &Node, is_false: bool, inner: Problems, problems: &mut Problems) {
        let index = self.index;
        let is_read_by_name = index < reader.all(Slot::PrefixItems).len();
        let is_unevaluated = !reader.has(Slot::Items);
        let keyword = if is_unevaluated { "unevaluatedItems" } else { "items" };
        let place = if is_read_by_name { Place::Numbered("items", index) } else { Place::Keyword(keyword) };
        let kind = match (is_read_by_name, index < self.uniform_start) {
            (true, true) => return problems.nest(place, inner),
            (true, false) if self.is_open => "ITEM_ADDED_TO_OPEN_CONTENT_MODEL",
            (true, false) => "ITEM_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
            (false, true) if is_false => "ITEM_REMOVED_FROM_CLOSED_CONTENT_MODEL",
            (false, true) => "ITEM_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
            (false, false) if !is_false && !self.is_open => return problems.nest(place, inner),
            (false, false) => match (is_unevaluated, is_false) {
                (true, true) => "UNEVALUATED_ITEMS_REMOVED",
                (true, false) => "UNEVALUATED_ITEMS_NARROWED",
                (false, true) => "ADDITIONAL_ITEMS_REMOVED",
                (false, false) => "ADDITIONAL_ITEMS_NARROWED",
            },
        };
        problems.add(kind, place, format_args!("the reader accepts less than the writer as item {index}"));
        if !is_false && !self.is_open {
            problems.nest(place, inner);
        }
    }
}
