//! Why a value is invalid. A branch that does not match is an ordinary event, so a fault is only a few numbers. It is
//! put into words if it decides the verdict.

use std::borrow::Cow;
use std::collections::BTreeSet;

use super::equality::{outline, text};
use super::tape::{Kind, Place, Tape};
use crate::budget::Limit;
use crate::error::path_text;
use crate::json_schema::constant::Constant;
use crate::json_schema::decimal::Decimal;
use crate::json_schema::graph::{Bound, Graph, Node, NodeId, Rules, Types};
use crate::json_schema::shorten;

#[derive(Clone, Copy, Debug)]
pub(super) struct Fault {
    reason: Reason,
    node: u32,
    at: u32,
    /// How many levels the invalid part lies below the value whose outcome this is.
    depth: u32,
    /// Whether the invalid part is the name of a member.
    pub(super) is_in_name: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reason {
    Type,
    Values,
    Bound(Bound),
    Multiple,
    Pattern,
    Unique,
    Missing,
    Not,
    NoBranch,
    /// So many branches of a `oneOf` match.
    Branches(u32),
    ForbiddenProperty,
    ForbiddenItem,
    /// So many items match `contains`.
    Contains(Bound, u32),
    /// The budget is used up, so the outcome means nothing.
    Limit,
}

impl From<Limit> for Fault {
    fn from(_: Limit) -> Self {
        Self::new(Reason::Limit, Graph::ROOT, Tape::ROOT)
    }
}

impl Fault {
    #[inline]
    pub(super) fn new(reason: Reason, node: NodeId, at: Place) -> Self {
        let depth = u32::from(reason == Reason::Missing);
        Self { reason, node: node as u32, at: at as u32, depth, is_in_name: false }
    }

    /// The fault of a part as that of its container.
    #[inline]
    pub(super) fn of_container(self) -> Self {
        Self { depth: self.depth + 1, ..self }
    }

    /// Ranks how likely the value was meant for the branch that has this fault: a wrong type ranks lowest, then a
    /// value or direct member that its `enum` or `const` does not allow, and then faults deeper inside.
    #[inline]
    pub(super) fn closeness(&self) -> u32 {
        match (self.reason, self.depth) {
            (Reason::Type | Reason::NoBranch, 0) => 0,
            (Reason::Values, 0 | 1) if !self.is_in_name => 1,
            (_, depth) => 2 + depth,
        }
    }

    /// The kind of difference that a comparison reports if the invalid value comes from the writer's `enum`.
    pub(super) fn kind(&self) -> &'static str {
        match self.reason {
            _ if self.is_in_name => "PROPERTY_NAMES_NARROWED",
            Reason::Type | Reason::NoBranch => "TYPE_CHANGED",
            Reason::Values => "ENUM_ARRAY_NARROWED",
            Reason::Bound(bound) | Reason::Contains(bound, _) => bound.kind(false),
            Reason::Multiple => "MULTIPLE_OF_ADDED",
            Reason::Pattern => "PATTERN_ADDED",
            Reason::Unique => "UNIQUE_ITEMS_ADDED",
            Reason::Missing => "REQUIRED_ATTRIBUTE_ADDED",
            Reason::Not => "NOT_TYPE_EXTENDED",
            Reason::Branches(_) => "COMBINED_TYPE_CHANGED",
            Reason::ForbiddenProperty => "ADDITIONAL_PROPERTIES_REMOVED",
            Reason::ForbiddenItem => "ADDITIONAL_ITEMS_REMOVED",
            Reason::Limit => "TOO_COMPLEX",
        }
    }

    /// The path to the invalid part, and what is wrong with it.
    pub(super) fn message(&self, graph: &Graph, tape: &Tape<'_>) -> String {
        let node = &graph[self.node as usize];
        let mut steps = steps_to(tape, self.at as usize);
        if self.reason == Reason::Missing {
            let name = missing_name(&node.rules, tape, self.at as usize);
            steps.extend(name.map(|name| format!(".{}", shorten(name))));
        }
        let about = if self.is_in_name { "has an invalid name: " } else { "" };
        format!("{}{about}{}", path_text(steps.into_iter()), self.reason_text(node, tape))
    }

    fn reason_text(&self, node: &Node, tape: &Tape<'_>) -> String {
        let rules = &node.rules;
        let value = outline(tape, self.at as usize);
        let limit =
            |bound: Bound| format!("{} is {}", bound.keyword(), node.bound(bound).unwrap_or(Decimal::ONE));
        match self.reason {
            Reason::Type => format!("expected {}, found {value}", rules.types),
            Reason::Values => {
                let mut values = rules.values.iter().flatten();
                let shown: Vec<_> = values.by_ref().take(8).map(Constant::to_string).collect();
                format!("{value} is not among {}{}", shown.join(", "), values.next().map_or("", |_| ", ..."))
            }
            Reason::Bound(bound) => {
                let what = match bound.types() {
                    Types::STRING => "length",
                    Types::ARRAY => "number of items",
                    Types::OBJECT => "number of properties",
                    _ => "number",
                };
                format!("the {what} is {}, but {}", measure(tape, self.at as usize), limit(bound))
            }
            Reason::Multiple => {
                format!("{value} is no multiple of {}", rules.multiple_of.unwrap_or(Decimal::ONE))
            }
            Reason::Pattern => {
                let pattern = shorten(rules.pattern.as_deref().unwrap_or_default());
                format!("{value} does not match the pattern {pattern}")
            }
            Reason::Unique => "the items must be unique".to_owned(),
            Reason::Missing => "is required but missing".to_owned(),
            Reason::Not => "the value matches the schema of \"not\"".to_owned(),
            Reason::NoBranch => format!("no branch has the type of {value}"),
            Reason::Branches(count) => format!("the value matches {count} branches of oneOf"),
            Reason::ForbiddenProperty | Reason::ForbiddenItem => "is not allowed by the schema".to_owned(),
            Reason::Contains(bound, count) => {
                format!("{count} items match \"contains\", but {}", limit(bound))
            }
            Reason::Limit => "too complex".to_owned(),
        }
    }
}

/// The quantity of a value that bounds limit.
#[inline]
pub(super) fn measure(tape: &Tape<'_>, at: Place) -> Decimal {
    match tape.kind(at) {
        Kind::Integer | Kind::Number => tape.number(at),
        Kind::Array | Kind::Object => Decimal::from_count(tape.count(at)),
        _ => Decimal::from_count(tape.string(at).iter().filter(|byte| **byte & 0xc0 != 0x80).count()),
    }
}

/// A property that `required` or `dependentRequired` asks for, and that the object lacks.
pub(super) fn missing_name<'a>(rules: &'a Rules, tape: &Tape<'_>, object: Place) -> Option<&'a str> {
    let names: BTreeSet<Cow<'_, [u8]>> = tape.names(object).map(|name| tape.string(name)).collect();
    let dependent = rules.dependent_required.iter().filter(|(name, _)| names.contains(name.as_bytes()));
    let mut required = rules.required.iter().chain(dependent.flat_map(|(_, needed)| needed));
    required.find(|name| !names.contains(name.as_bytes())).map(String::as_str)
}

/// The steps `.name` and `[index]` from the root to a value, or to the member that has the name at `target`.
fn steps_to(tape: &Tape<'_>, target: Place) -> Vec<String> {
    let mut steps = Vec::new();
    let mut at = Tape::ROOT;
    while at < target && tape.is_container(at) {
        let step = if tape.kind(at) == Kind::Array {
            let found = tape.items(at).enumerate().find(|(_, item)| tape.after(*item) > target);
            found.map(|(index, item)| (format!("[{index}]"), item))
        } else {
            let found = tape.names(at).find(|name| tape.after(name + 1) > target);
            found.map(|name| (format!(".{}", shorten(&text(tape, name))), name + 1))
        };
        let Some((step, inner)) = step else { break };
        steps.push(step);
        at = inner;
    }
    steps
}
