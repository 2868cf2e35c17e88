//! Generates an example value of a JSON schema, which a person can edit into a record.
//!
//! It follows types, choices, bounds and the schema's own samples. It does not solve a `pattern`, a `not` or
//! an `if`, so a schema with these may refuse the value.

use std::collections::{BTreeMap, BTreeSet};

use super::constant::Constant;
use super::decimal::Decimal;
use super::graph::{Bound, Graph, Node, NodeId, Slot, Types};
use crate::example::{self, Budget, DEPTH_MAX, number, string};
use crate::json::{Json, Value};

pub(super) fn example(graph: &Graph) -> Option<Json> {
    Generator { graph, budget: Budget::new(), open: Vec::new() }.any(vec![Graph::ROOT])
}

/// The value that a subschema suggests by `examples`, `default` or `format`.
pub(super) fn sample(schema: &Json) -> Option<Json> {
    let first = schema.get("examples").and_then(|examples| examples.as_array()?.first());
    let given = first.or_else(|| schema.get("default")).filter(|sample| sample.value != Value::Null);
    given.cloned().or_else(|| {
        Some(string(match schema.get("format")?.as_str()? {
            "date" => example::DATE,
            "date-time" => example::INSTANT,
            "time" => "12:30:00Z",
            "duration" => example::DURATION,
            "uuid" => example::UUID,
            "email" => "name@example.com",
            "uri" => "https://example.com/",
            _ => return None,
        }))
    })
}

struct Generator<'a> {
    graph: &'a Graph,
    budget: Budget,
    /// The subschemas of the objects and arrays that are being generated. One inside itself would never end.
    open: Vec<BTreeSet<NodeId>>,
}

impl Generator<'_> {
    /// Returns a value for all of these subschemas.
    fn any(&mut self, ids: Vec<NodeId>) -> Option<Json> {
        self.budget.spend(0)?;
        let graph = self.graph;
        let ids = self.applying(ids)?;
        let nodes: Vec<_> = ids.iter().map(|id| &graph[*id]).collect();
        let types = nodes.iter().fold(Types::ALL, |types, node| types & node.rules.types);
        let values = nodes
            .iter()
            .find_map(|node| node.rules.values.as_ref()?.iter().find(|one| **one != Constant::Null));
        let samples = nodes.iter().filter_map(|node| node.sample.as_ref());
        let mut samples = samples.filter(|sample| types.overlaps(Constant::from(*sample).type_of()));
        if let Some(given) = values.map(json_of).or_else(|| samples.next().cloned()) {
            return self.budget.spend(given.compact().len()).map(|()| given);
        }
        let has = |slot| nodes.iter().any(|node| node.has(slot));
        let is_object =
            types.overlaps(Types::OBJECT) && (has(Slot::Properties) || !types.overlaps(Types::STRING));
        let is_array = types.overlaps(Types::ARRAY) && (has(Slot::Items) || !types.overlaps(Types::STRING));
        let value = if is_object || is_array {
            self.nested(ids, &nodes, is_object)
        } else {
            self.scalar(&nodes, types)
        };
        value.or_else(|| types.overlaps(Types::NULL).then(|| Value::Null.into()))
    }

    /// Adds the subschemas that apply to the same value. Of a choice it takes the first that is not just null.
    fn applying(&mut self, mut pending: Vec<NodeId>) -> Option<BTreeSet<NodeId>> {
        let mut found = BTreeSet::new();
        while let Some(id) = pending.pop() {
            if !found.insert(id) {
                continue;
            }
            let node = &self.graph[id];
            self.budget.spend(node.edges.len())?;
            pending.extend(node.edges.iter().filter(|edge| edge.slot.is_conjunct()).map(|edge| edge.to));
            for branches in [node.all(Slot::AnyOf), node.all(Slot::OneOf)] {
                let filled = branches.iter().find(|edge| self.graph[edge.to].rules.types != Types::NULL);
                pending.extend(filled.or(branches.first()).map(|edge| edge.to));
            }
        }
        Some(found)
    }

    fn nested(&mut self, ids: BTreeSet<NodeId>, nodes: &[&Node], is_object: bool) -> Option<Json> {
        let is_inside_itself = self.open.iter().flatten().any(|id| {
            ids.contains(id) && (self.graph[*id].has(Slot::Properties) || self.graph[*id].has(Slot::Items))
        });
        if is_inside_itself || self.open.len() >= DEPTH_MAX {
            return None;
        }
        self.open.push(ids);
        let value = if is_object { self.object(nodes) } else { self.array(nodes) };
        self.open.pop();
        value
    }

    fn object(&mut self, nodes: &[&Node]) -> Option<Json> {
        let mut properties = BTreeMap::<&str, Vec<NodeId>>::new();
        for node in nodes {
            self.budget.spend(node.rules.required.len())?;
            for edge in node.all(Slot::Properties) {
                properties.entry(&edge.name).or_default().push(edge.to);
            }
            for name in &node.rules.required {
                properties.entry(name).or_default();
            }
        }
        let mut properties: Vec<_> = properties.into_iter().collect();
        // Nodes are numbered in the order of the text.
        properties.sort_by_key(|(_, ids)| ids.first().copied().unwrap_or(NodeId::MAX));
        let mut members = Vec::new();
        for (name, ids) in properties {
            match self.budget.spend(name.len()).and_then(|()| self.any(ids)) {
                Some(value) => members.push((name.to_owned(), value)),
                None if nodes.iter().any(|node| node.rules.required.contains(name)) => return None,
                None => {}
            }
        }
        Some(Value::Object(members).into())
    }

    fn array(&mut self, nodes: &[&Node]) -> Option<Json> {
        let leading = nodes.iter().map(|node| node.all(Slot::PrefixItems).len()).max().unwrap_or(0);
        let length = within(nodes, leading.max(1), Bound::MinItems, Bound::MaxItems);
        let item = |at: usize| {
            let of = |node: &&Node| {
                node.all(Slot::PrefixItems).get(at).map(|edge| edge.to).or(node.one(Slot::Items))
            };
            self.any(nodes.iter().filter_map(of).collect())
        };
        Some(Value::Array((0..length).map_while(item).collect()).into())
    }

    fn scalar(&mut self, nodes: &[&Node], types: Types) -> Option<Json> {
        if types.overlaps(Types::STRING) {
            let length = within(nodes, example::TEXT.len(), Bound::MinLength, Bound::MaxLength);
            self.budget.spend(length)?;
            return Some(string(&example::TEXT.chars().cycle().take(length).collect::<String>()));
        }
        if types.overlaps(Types::NUMBER) {
            return Some(number(&fitting_number(nodes, types).to_string()));
        }
        types.overlaps(Types::BOOLEAN).then(|| Value::Bool(true).into())
    }
}

/// Moves a length into the bounds of all nodes.
fn within(nodes: &[&Node], length: usize, least: Bound, most: Bound) -> usize {
    let limits = |bound| nodes.iter().filter_map(move |node| node.bound(bound)?.to_string().parse().ok());
    limits(most).fold(limits(least).fold(length, usize::max), usize::min)
}

/// Returns 1, or else a number at or near a bound that all nodes accept.
fn fitting_number(nodes: &[&Node], types: Types) -> Decimal {
    let bounds = || {
        let bounds = nodes.iter().flat_map(|node| &node.rules.bounds);
        bounds.filter(|(bound, _)| bound.types() == Types::NUMBER).take(8)
    };
    let step = nodes.iter().find_map(|node| node.rules.multiple_of);
    let float = |number: Decimal| number.to_string().parse::<f64>().unwrap_or_default();
    let unit = step.map_or(1.0, float);
    let limits: Vec<_> = bounds().map(|(_, limit)| float(*limit)).collect();
    let near =
        limits.iter().flat_map(|limit| [0.0, 1.0, -1.0].map(|steps| ((limit / unit).round() + steps) * unit));
    let middle = limits.iter().sum::<f64>() / limits.len() as f64;
    let near = near.chain([middle]).filter(|number| number.is_finite());
    let near = near.map(|number| Decimal::from_json(&format!("{number:.9}")));
    let fits = |number: &Decimal| {
        (number.is_integer() || types.overlaps(Types::FRACTION))
            && step.is_none_or(|step| number.is_multiple_of(step))
            && bounds().all(|(bound, limit)| bound.admits(*limit, *number))
    };
    [Decimal::ONE].into_iter().chain(step).chain(near).find(fits).unwrap_or(Decimal::ONE)
}

fn json_of(constant: &Constant) -> Json {
    match constant {
        Constant::Null => Value::Null.into(),
        Constant::Bool(value) => Value::Bool(*value).into(),
        Constant::Number(value) => number(&value.to_string()),
        Constant::String(text) => string(text),
        Constant::Array(items) => Value::Array(items.iter().map(json_of).collect()).into(),
        Constant::Object(members) => {
            Value::Object(members.iter().map(|(name, value)| (name.clone(), json_of(value))).collect()).into()
        }
    }
}
