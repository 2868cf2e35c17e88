//! Validates a value against a JSON schema, and names the field that is wrong. Encoding uses it. So does the
//! compatibility check, which validates each value of a writer's `enum` against the reader's schema.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::constant::Constant;
use super::decimal::Decimal;
use super::graph::{Graph, Node, NodeId, Slot};
use super::shorten;
use super::work::Work;

/// The steps of `Work`, the budget of a validation, that formatting one error message costs.
const STEPS_PER_MESSAGE: usize = 12;

/// Why a value is invalid.
pub(super) struct Fault {
    /// The kind of difference that a comparison reports if the invalid value comes from the writer's `enum`.
    pub(super) kind: &'static str,
    /// The path to the invalid part, as steps `.name` and `[index]`, the innermost first.
    steps: Vec<String>,
    pub(super) reason: String,
}

type Outcome = Result<(), Box<Fault>>;

fn fail(kind: &'static str, reason: fmt::Arguments<'_>) -> Outcome {
    Err(Box::new(Fault { kind, steps: Vec::new(), reason: reason.to_string() }))
}

/// Adds `step` to the path of a member's fault, so that the path starts at the parent.
fn inside(mut outcome: Outcome, step: fmt::Arguments<'_>) -> Outcome {
    if let Err(fault) = &mut outcome {
        fault.steps.push(step.to_string());
    }
    outcome
}

impl Fault {
    /// Ranks how likely the value was meant for the branch that has this fault: a wrong type ranks lowest,
    /// then a value or direct member that its `enum` or `const` does not allow, and then faults deeper
    /// inside.
    fn closeness(&self) -> usize {
        match (self.kind, self.steps.len()) {
            ("TYPE_CHANGED", 0) => 0,
            ("ENUM_ARRAY_NARROWED", 0 | 1) => 1,
            (_, depth) => 2 + depth,
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let path: String = self.steps.iter().rev().map(String::as_str).collect();
        if !path.is_empty() {
            write!(f, "{}: ", path.strip_prefix('.').unwrap_or(&path))?;
        }
        f.write_str(&self.reason)
    }
}

pub(super) struct Validator<'a> {
    graph: &'a Graph,
    work: &'a mut Work,
    /// The indexes of the properties or items that the schemas in progress have evaluated.
    evaluated: Vec<usize>,
    /// Whether a pattern could not be run and was assumed to match.
    pub(super) has_guessed: bool,
}

impl<'a> Validator<'a> {
    pub(super) fn new(graph: &'a Graph, work: &'a mut Work) -> Self {
        Self { graph, work, evaluated: Vec::new(), has_guessed: false }
    }

    pub(super) fn validate(&mut self, id: NodeId, value: &Constant) -> Outcome {
        let start = self.evaluated.len();
        let outcome = self.apply(id, value);
        self.evaluated.truncate(start);
        outcome
    }

    /// Validates `value` against the node `id`. On success, the members that were evaluated stay in
    /// `evaluated`, for `unevaluatedProperties` and `unevaluatedItems`.
    fn apply(&mut self, id: NodeId, value: &Constant) -> Outcome {
        let node = &self.graph[id];
        if !self.work.enter(3) {
            return fail("TOO_COMPLEX", format_args!("too complex"));
        }
        let start = self.evaluated.len();
        let mut outcome = self.check_rules(node, value);
        if outcome.is_ok() {
            outcome = self.check_in_place(node, value);
        } else {
            self.work.spend(STEPS_PER_MESSAGE);
        }
        if outcome.is_ok() {
            outcome = match value {
                Constant::Object(members) => self.check_members(node, members, start),
                Constant::Array(items) => self.check_items(node, items, start),
                _ => Ok(()),
            };
        }
        if outcome.is_err() {
            self.evaluated.truncate(start);
        }
        self.work.leave();
        outcome
    }

    fn check_rules(&mut self, node: &Node, value: &Constant) -> Outcome {
        let rules = &node.rules;
        if rules.values.is_some() || rules.has_unique_items {
            self.work.spend(value.weight());
        }
        if let Some(values) = rules.values.as_ref().filter(|values| !values.contains(value)) {
            let shown: Vec<_> = values.iter().take(8).map(Constant::to_string).collect();
            let more = if values.len() > shown.len() { ", ..." } else { "" };
            return fail(
                "ENUM_ARRAY_NARROWED",
                format_args!("{value} is not among {}{more}", shown.join(", ")),
            );
        }
        if !rules.types.includes(value.type_of()) {
            return fail("TYPE_CHANGED", format_args!("expected {}, found {value}", rules.types));
        }
        for (bound, limit) in rules.bounds.iter().filter(|(bound, _)| bound.types().includes(value.type_of()))
        {
            let (what, measure) = self.measure(value);
            if !bound.admits(*limit, measure) {
                let keyword = bound.keyword();
                return fail(
                    bound.kind(false),
                    format_args!("the {what} is {measure}, but {keyword} is {limit}"),
                );
            }
        }
        match (value, rules.multiple_of, &rules.pattern) {
            (Constant::Number(number), Some(divisor), _) if !number.is_multiple_of(divisor) => {
                fail("MULTIPLE_OF_ADDED", format_args!("{number} is no multiple of {divisor}"))
            }
            (Constant::String(text), _, Some(pattern)) if self.is_match(pattern, text) == Some(false) => {
                fail("PATTERN_ADDED", format_args!("{value} does not match the pattern {}", shorten(pattern)))
            }
            (Constant::Array(items), ..)
                if rules.has_unique_items && items.iter().collect::<BTreeSet<_>>().len() < items.len() =>
            {
                fail("UNIQUE_ITEMS_ADDED", format_args!("the items must be unique"))
            }
            (Constant::Object(members), ..) => self.check_required(node, members),
            _ => Ok(()),
        }
    }

    /// Returns the quantity of a value that bounds limit, with its name for messages.
    fn measure(&mut self, value: &Constant) -> (&'static str, Decimal) {
        match value {
            Constant::Number(number) => ("number", *number),
            Constant::String(text) => {
                self.work.spend(value.weight());
                ("length", Decimal::from_count(text.chars().count()))
            }
            Constant::Array(items) => ("number of items", Decimal::from_count(items.len())),
            Constant::Object(members) => ("number of properties", Decimal::from_count(members.len())),
            Constant::Null | Constant::Bool(_) => ("size", Decimal::ZERO),
        }
    }

    fn is_match(&mut self, pattern: &str, text: &str) -> Option<bool> {
        let is_match = self.work.is_match(pattern, text);
        self.has_guessed |= is_match.is_none();
        is_match
    }

    fn check_required(&mut self, node: &Node, members: &BTreeMap<String, Constant>) -> Outcome {
        self.work.spend(node.rules.dependent_required.len());
        let dependent = node.rules.dependent_required.iter().filter(|(name, _)| members.contains_key(*name));
        let mut required = node.rules.required.iter().chain(dependent.flat_map(|(_, needed)| needed));
        match required.find(|name| self.work.spend(1) && !members.contains_key(*name)) {
            Some(name) => inside(
                fail("REQUIRED_ATTRIBUTE_ADDED", format_args!("is required but missing")),
                format_args!(".{}", shorten(name)),
            ),
            None => Ok(()),
        }
    }

    fn check_in_place(&mut self, node: &Node, value: &Constant) -> Outcome {
        let is_met = node.one(Slot::If).map(|condition| self.apply(condition, value).is_ok());
        for edge in node.edges.iter().take_while(|edge| edge.slot.is_in_place()) {
            let applies = match (edge.slot, value) {
                (Slot::Then, _) => is_met == Some(true),
                (Slot::Else, _) => is_met == Some(false),
                (Slot::DependentSchemas, Constant::Object(members)) => members.contains_key(&edge.name),
                (slot, _) => slot.is_conjunct(),
            };
            if self.work.spend(1) && applies {
                self.apply(edge.to, value)?;
            }
        }
        if node.one(Slot::Not).is_some_and(|not| self.validate(not, value).is_ok()) {
            return fail("NOT_TYPE_EXTENDED", format_args!("the value matches the schema of \"not\""));
        }
        self.check_branches(node, Slot::AnyOf, value)?;
        self.check_branches(node, Slot::OneOf, value)
    }

    fn check_branches(&mut self, node: &Node, slot: Slot, value: &Constant) -> Outcome {
        let mut matches = 0;
        let mut closest: Option<Box<Fault>> = None;
        for edge in node.all(slot) {
            match self.apply(edge.to, value) {
                Ok(()) => matches += 1,
                Err(fault) if closest.as_ref().is_none_or(|other| fault.closeness() > other.closeness()) => {
                    closest = Some(fault);
                }
                Err(_) => {}
            }
        }
        match (matches, closest) {
            (0, Some(fault)) if fault.closeness() > 0 => Err(fault),
            (0, Some(_)) => fail("TYPE_CHANGED", format_args!("no branch has the type of {value}")),
            (2.., _) if slot == Slot::OneOf => {
                fail("COMBINED_TYPE_CHANGED", format_args!("the value matches {matches} branches of oneOf"))
            }
            _ => Ok(()),
        }
    }

    fn check_members(&mut self, node: &Node, members: &BTreeMap<String, Constant>, start: usize) -> Outcome {
        let unevaluated = self.unevaluated(node, Slot::UnevaluatedProperties, start);
        for (at, (name, member)) in members.iter().enumerate() {
            let rest = unevaluated.as_ref().filter(|(_, seen)| !seen.contains(&at)).map(|(id, _)| *id);
            let Some(schemas) = self.schemas_of_member(node, name, rest) else { continue };
            self.evaluated.push(at);
            for id in schemas {
                let outcome = self.check_member(id, member, "ADDITIONAL_PROPERTIES_REMOVED");
                if outcome.is_err() {
                    return inside(outcome, format_args!(".{}", shorten(name)));
                }
            }
        }
        node.one(Slot::PropertyNames).map_or(Ok(()), |id| self.check_names(id, members))
    }

    fn check_member(&mut self, id: NodeId, member: &Constant, kind_if_false: &'static str) -> Outcome {
        if self.graph[id].is_false() {
            return fail(kind_if_false, format_args!("is not allowed by the schema"));
        }
        self.validate(id, member)
    }

    /// Returns the schemas that apply to the property `name`, or `None` if the node does not evaluate it.
    fn schemas_of_member(&mut self, node: &Node, name: &str, rest: Option<NodeId>) -> Option<Vec<NodeId>> {
        let mut schemas = Vec::from_iter(node.named(Slot::Properties, name));
        let mut is_declared = !schemas.is_empty();
        self.work.spend(1 + node.all(Slot::PatternProperties).len()).then_some(())?;
        for edge in node.all(Slot::PatternProperties) {
            let is_match = self.is_match(&edge.name, name);
            is_declared |= is_match != Some(false);
            schemas.extend((is_match == Some(true)).then_some(edge.to));
        }
        if !is_declared {
            schemas.push(node.one(Slot::AdditionalProperties).or(rest)?);
        }
        Some(schemas)
    }

    fn check_names(&mut self, id: NodeId, members: &BTreeMap<String, Constant>) -> Outcome {
        for name in members.keys() {
            self.work.spend(name.len() / 256);
            if let Err(fault) = self.validate(id, &Constant::String(name.clone())) {
                let outcome = fail("PROPERTY_NAMES_NARROWED", format_args!("has an invalid name: {fault}"));
                return inside(outcome, format_args!(".{}", shorten(name)));
            }
        }
        Ok(())
    }

    /// Returns the node's schema in `slot`, and the indexes of the members that have been evaluated since
    /// `start`.
    fn unevaluated(&mut self, node: &Node, slot: Slot, start: usize) -> Option<(NodeId, BTreeSet<usize>)> {
        let id = node.one(slot)?;
        self.work.spend(self.evaluated.len() - start);
        Some((id, self.evaluated[start..].iter().copied().collect()))
    }

    fn check_items(&mut self, node: &Node, items: &[Constant], start: usize) -> Outcome {
        self.work.spend(items.len());
        self.check_contains(node, items)?;
        let unevaluated = self.unevaluated(node, Slot::UnevaluatedItems, start);
        for (at, item) in items.iter().enumerate() {
            let rest = unevaluated.as_ref().filter(|(_, seen)| !seen.contains(&at)).map(|(id, _)| *id);
            let prefix = node.all(Slot::PrefixItems).get(at).map(|edge| edge.to);
            if let Some(id) = prefix.or(node.one(Slot::Items)).or(rest) {
                self.evaluated.push(at);
                inside(self.check_member(id, item, "ADDITIONAL_ITEMS_REMOVED"), format_args!("[{at}]"))?;
            }
        }
        Ok(())
    }

    fn check_contains(&mut self, node: &Node, items: &[Constant]) -> Outcome {
        let Some(id) = node.one(Slot::Contains) else { return Ok(()) };
        let start = self.evaluated.len();
        for (at, item) in items.iter().enumerate() {
            if self.validate(id, item).is_ok() {
                self.evaluated.push(at);
            }
        }
        let count = Decimal::from_count(self.evaluated.len() - start);
        match node.contains_bounds().find(|(bound, limit)| !bound.admits(*limit, count)) {
            Some((bound, limit)) => fail(
                bound.kind(false),
                format_args!("{count} items match \"contains\", but {} is {limit}", bound.keyword()),
            ),
            None => Ok(()),
        }
    }
}
