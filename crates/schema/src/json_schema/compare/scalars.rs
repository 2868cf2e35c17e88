//! Compares the keywords of JSON Schema that have no subschemas: types, listed values, bounds, multiples and
//! patterns.

use std::collections::BTreeSet;

use super::writer::Writer;
use super::{Comparison, Place, Problems};
use crate::json_schema::constant::Constant;
use crate::json_schema::decimal::Decimal;
use crate::json_schema::graph::{Bound, Node, NodeId, Types};
use crate::json_schema::shorten;
use crate::json_schema::validate::validate;

static NULL_AND_BOOLEANS: [Constant; 3] = [Constant::Null, Constant::Bool(false), Constant::Bool(true)];

impl<'a> Comparison<'a> {
    /// If the writer has only a finite list of values, validates each of them against the reader. Returns
    /// `None` if there is no such list, or if the result depends on a `pattern` that cannot be run as a
    /// regular expression.
    pub(super) fn compare_values(&mut self, reader: NodeId, writer: &Writer) -> Option<Problems> {
        let listed = self.nodes_of(writer).find_map(|node| node.rules.values.as_ref());
        let mut values: Vec<_> = match listed {
            Some(values) => values.iter().collect(),
            None if (Types::NULL | Types::BOOLEAN).includes(writer.types) => {
                NULL_AND_BOOLEANS.iter().collect()
            }
            None => return None,
        };
        self.work.spend(values.len());
        let readers = self.readers();
        let writers = self.writers();
        let mut has_guessed = false;
        // Once the budget is used up, the result does not count.
        let mut fault_of = |graph, id, value: &Constant| {
            let json = value.to_json();
            let verdict = validate(graph, id, &json.compact(), &mut self.work.budget).ok()?;
            // The text of a very long number lacks its last digits.
            has_guessed |= verdict.has_guessed || Constant::from(&json) != *value;
            verdict.fault
        };
        values.retain(|value| {
            writer.types.includes(value.type_of())
                && writer.nodes.iter().all(|id| fault_of(writers, *id, value).is_none())
        });
        let refused = values.iter().find_map(|value| Some((value, fault_of(readers, reader, value)?)));
        if has_guessed {
            return None;
        }
        let mut problems = Problems::default();
        if let Some((value, (kind, fault))) = refused {
            let kind = match (listed, &readers[reader].rules.values) {
                (Some(written), Some(read)) if !read.contains(value) => enum_kind(read, written),
                _ => kind,
            };
            let description = format_args!("the reader refuses the writer's value {value}: {fault}");
            problems.add(kind, Place::Here, description);
        }
        Some(problems)
    }

    pub(super) fn compare_scalars(&self, reader: &'a Node, writer: &Writer, problems: &mut Problems) {
        let rules = &reader.rules;
        if !rules.types.includes(writer.types) {
            let kind = if writer.types.includes(rules.types) { "TYPE_NARROWED" } else { "TYPE_CHANGED" };
            let description =
                format_args!("the reader accepts {}, the writer has {}", rules.types, writer.types);
            problems.add(kind, Place::Here, description);
        }
        let shared = rules.types & writer.types;
        if let Some(read) = rules.values.as_ref().filter(|_| shared != Types::NONE) {
            let mut lists = self.nodes_of(writer).filter_map(|node| node.rules.values.as_ref());
            if !lists.any(|written| written.is_subset(read)) {
                let description =
                    format_args!("the reader accepts only listed values, the writer has others");
                problems.add("ENUM_ARRAY_NARROWED", Place::Keyword("enum"), description);
            }
        }
        for (bound, limit) in rules.bounds.iter().filter(|(bound, _)| bound.types().overlaps(shared)) {
            if !self.keeps_bound(writer, *bound, *limit) {
                let written = self.nodes_of(writer).find_map(|node| node.bound(*bound));
                problems.add_bound(*bound, *limit, written);
            }
        }
        if let Some(divisor) = rules.multiple_of.filter(|_| shared.overlaps(Types::NUMBER)) {
            self.compare_multiples(divisor, writer, problems);
        }
        if let Some(pattern) = rules.pattern.as_ref().filter(|_| shared.overlaps(Types::STRING)) {
            let written: Vec<_> =
                self.nodes_of(writer).filter_map(|node| node.rules.pattern.as_ref()).collect();
            if !written.contains(&pattern) {
                let kind = if written.is_empty() { "PATTERN_ADDED" } else { "PATTERN_CHANGED" };
                let other = written.first().map_or_else(|| "none".to_owned(), |other| shorten(other));
                let pattern = shorten(pattern);
                let description =
                    format_args!("the reader has the pattern {pattern}, the writer has {other}");
                problems.add(kind, Place::Keyword("pattern"), description);
            }
        }
    }

    /// Whether the writer's own bounds guarantee that its values stay within the reader's `bound` of `limit`.
    pub(super) fn keeps_bound(&self, writer: &Writer, bound: Bound, limit: Decimal) -> bool {
        let keeps = |(written, end): &(Bound, Decimal)| match (bound, *written) {
            (Bound::Maximum | Bound::ExclusiveMaximum, Bound::ExclusiveMaximum) => *end <= limit,
            (Bound::Minimum | Bound::ExclusiveMinimum, Bound::ExclusiveMinimum) => *end >= limit,
            (Bound::ExclusiveMaximum, Bound::Maximum) | (Bound::ExclusiveMinimum, Bound::Minimum) => {
                bound.admits(limit, *end)
            }
            _ => bound == *written && bound.admits(limit, *end),
        };
        let is_least_count = matches!(bound, Bound::MinLength | Bound::MinItems | Bound::MinProperties);
        is_least_count && limit == Decimal::ZERO
            || self.nodes_of(writer).any(|node| node.rules.bounds.iter().any(keeps))
    }

    fn compare_multiples(&self, divisor: Decimal, writer: &Writer, problems: &mut Problems) {
        let written: Vec<_> = self.nodes_of(writer).filter_map(|node| node.rules.multiple_of).collect();
        let of_integers = (!writer.types.overlaps(Types::FRACTION)).then_some(Decimal::ONE);
        if written.iter().chain(&of_integers).any(|step| step.is_multiple_of(divisor)) {
            return;
        }
        let kind = match written.first() {
            None => "MULTIPLE_OF_ADDED",
            Some(step) if divisor.is_multiple_of(*step) => "MULTIPLE_OF_EXPANDED",
            Some(_) => "MULTIPLE_OF_CHANGED",
        };
        problems.add_number(kind, "multipleOf", divisor, written.first().copied());
    }
}

impl Problems {
    pub(super) fn add_bound(&mut self, bound: Bound, limit: Decimal, written: Option<Decimal>) {
        self.add_number(bound.kind(written.is_some()), bound.keyword(), limit, written);
    }

    fn add_number(
        &mut self,
        kind: &'static str,
        keyword: &'static str,
        read: Decimal,
        written: Option<Decimal>,
    ) {
        let written = written.map_or_else(|| "none".to_owned(), |number| number.to_string());
        let description = format_args!("the reader has {keyword} {read}, the writer has {written}");
        self.add(kind, Place::Keyword(keyword), description);
    }
}

fn enum_kind(read: &BTreeSet<Constant>, written: &BTreeSet<Constant>) -> &'static str {
    if read.is_subset(written) { "ENUM_ARRAY_NARROWED" } else { "ENUM_ARRAY_CHANGED" }
}
