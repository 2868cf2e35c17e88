//! Validates a JSON text against a schema, and names the field that is wrong. Brokers and encoding use it. So does
//! the compatibility check, which validates each value of a writer's `enum` against the reader's schema.
//!
//! A pattern that cannot be run is *guessed* to match, and so is a number whose dropped digits would decide. No value
//! is refused on a guess, so a match that rests on one does not count against `not`, `oneOf` or `maxContains`, and
//! chooses no branch of `if`.

mod equality;
mod fault;
mod parts;
mod tape;

use std::collections::HashMap;

use foldhash::fast::FixedState;

use self::equality::Hashes;
use self::fault::{Fault, Reason, measure};
use self::tape::{Kind, Place, Tape};
use super::graph::{Edge, Graph, NodeId, Slot};
use crate::budget::Budget;
use crate::error::Problem;

/// The steps that putting a fault into words costs, besides one for each value of the text.
const STEPS_PER_MESSAGE: usize = 50;

type Outcome = Result<(), Fault>;
type Visit = (NodeId, Place, Vec<usize>);

/// The result for a text that is JSON.
pub(super) struct Verdict {
    /// The kind of difference that a comparison reports for the fault, and its message.
    pub(super) fault: Option<(&'static str, String)>,
    pub(super) has_guessed: bool,
}

/// Validates `text` against the node `id`.
pub(super) fn validate(
    graph: &Graph,
    id: NodeId,
    text: &str,
    budget: &mut Budget,
) -> Result<Verdict, Problem> {
    let tape = &Tape::new(text, budget)?;
    let mut validator = Validator {
        graph,
        tape,
        budget,
        evaluated: Vec::new(),
        scope: if graph.has_dynamic_references() { vec![0] } else { Vec::new() },
        guesses: 0,
        containers_entered: 0,
        outcomes: HashMap::default(),
        hashes: Hashes::default(),
    };
    let fault = validator.apply(id, Tape::ROOT).err();
    let has_guessed = validator.guesses > 0;
    budget.spend(if fault.is_some() { STEPS_PER_MESSAGE + tape.token_count() } else { 0 })?;
    Ok(Verdict { fault: fault.map(|fault| (fault.kind(), fault.message(graph, tape))), has_guessed })
}

struct Validator<'a> {
    graph: &'a Graph,
    tape: &'a Tape<'a>,
    budget: &'a mut Budget,
    /// The members and items that the schemas in progress have evaluated, if the schema needs to know them.
    evaluated: Vec<Place>,
    /// The resources of the schemas in progress, the outermost first. It is empty without dynamic references.
    scope: Vec<usize>,
    guesses: usize,
    containers_entered: usize,
    /// The outcome of a container for a node in a scope, and whether it rests on a guess.
    outcomes: HashMap<Visit, (Outcome, bool), FixedState>,
    hashes: Hashes,
}

/// How a value fares with a subschema whose failure is no fault.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Match {
    No,
    Guessed,
    Yes,
}

impl Validator<'_> {
    /// Validates the value at `at` against the node `id`. On success, the parts that were evaluated stay in
    /// `evaluated`, for `unevaluatedProperties` and `unevaluatedItems`.
    #[inline]
    fn apply(&mut self, id: NodeId, at: Place) -> Outcome {
        if self.tape.kind(at) == Kind::Number {
            // Its digits decide whether it is an integer.
            self.budget.spend(self.tape.spelling(at).len() / 8)?;
        }
        let has_type = self.tape.has_type(at, self.graph[id].rules.types);
        if has_type && self.graph.plan.checks[id].is_plain {
            return Ok(());
        }
        if !has_type {
            let reason = if self.graph[id].rules.values.is_some() { Reason::Values } else { Reason::Type };
            return Err(Fault::new(reason, id, at));
        }
        self.apply_keywords(id, at)
    }

    fn apply_keywords(&mut self, id: NodeId, at: Place) -> Outcome {
        self.budget.enter(3)?;
        let start = self.evaluated.len();
        let guesses = self.guesses;
        let resource = self.graph[id].resource;
        let enters_resource = !self.scope.is_empty() && !self.scope.contains(&resource);
        if enters_resource {
            self.scope.push(resource);
        }
        let mut outcome = self.check_rules(id, at);
        if outcome.is_ok() && self.graph.plan.checks[id].has_any_in_place() {
            outcome = self.check_in_place(id, at);
        }
        if outcome.is_ok() && self.tape.is_container(at) {
            outcome = self.check_parts(id, at, start, guesses);
        }
        if outcome.is_err() {
            self.evaluated.truncate(start);
        }
        if enters_resource {
            self.scope.pop();
        }
        self.budget.leave();
        outcome
    }

    /// Checks the keywords that have no subschema, apart from the type and the required properties.
    #[inline]
    fn check_rules(&mut self, id: NodeId, at: Place) -> Outcome {
        let tape = self.tape;
        let rules = &self.graph[id].rules;
        let check = &self.graph.plan.checks[id];
        let fail = |reason| Err(Fault::new(reason, id, at));
        let is_string = matches!(tape.kind(at), Kind::String | Kind::Escaped);
        let is_number = matches!(tape.kind(at), Kind::Integer | Kind::Number);
        if is_string || is_number {
            self.budget.spend(tape.spelling(at).len() / 8)?;
        }
        if let Some(values) = &rules.values {
            let is_listed = match is_string {
                true => check.strings.contains(&*tape.string(at)),
                false => equality::is_among(tape, at, values, self.budget)?,
            };
            if !is_listed {
                return fail(Reason::Values);
            }
        }
        let mut measured = None;
        for (bound, limit) in rules.bounds.iter().filter(|(bound, _)| tape.has_type(at, bound.types())) {
            let measured = *measured.get_or_insert_with(|| measure(tape, at));
            self.guesses += usize::from(measured.is_unordered_with(*limit));
            if !bound.admits(*limit, measured) {
                return fail(Reason::Bound(*bound));
            }
        }
        if let Some(divisor) = rules.multiple_of.filter(|_| is_number) {
            let number = tape.number(at);
            self.guesses += usize::from(!number.is_exact() || !divisor.is_exact());
            if !number.is_multiple_of(divisor) {
                return fail(Reason::Multiple);
            }
        }
        if is_string && check.pattern.is_some_and(|pattern| self.matches(pattern, at) == Match::No) {
            return fail(Reason::Pattern);
        }
        if rules.has_unique_items
            && tape.kind(at) == Kind::Array
            && self.hashes.has_equal_items(tape, at, self.budget)?
        {
            return fail(Reason::Unique);
        }
        Ok(())
    }

    /// Runs the pattern with this index on the string at `at`.
    fn matches(&mut self, pattern: usize, at: Place) -> Match {
        let Some(is_match) = self.graph.plan.patterns[pattern].is_match(&self.tape.string(at), self.budget)
        else {
            self.guesses += 1;
            return Match::Guessed;
        };
        if is_match { Match::Yes } else { Match::No }
    }

    /// Runs `validate`, and says whether its success rests on a guess.
    #[inline]
    fn attempt(&mut self, validate: impl FnOnce(&mut Self) -> Outcome) -> Match {
        let guesses = self.guesses;
        match validate(self) {
            Err(_) => Match::No,
            Ok(()) if self.guesses > guesses => Match::Guessed,
            Ok(()) => Match::Yes,
        }
    }

    fn check_in_place(&mut self, id: NodeId, at: Place) -> Outcome {
        let node = &self.graph[id];
        let check = &self.graph.plan.checks[id];
        let condition = if check.has(Slot::If) { node.one(Slot::If) } else { None };
        let condition = condition.map(|condition| self.attempt(|this| this.apply(condition, at)));
        let in_place = node.edges.iter().take_while(|edge| edge.slot.is_in_place());
        for edge in in_place {
            self.budget.spend(1)?;
            let applies = match edge.slot {
                Slot::Then => condition == Some(Match::Yes),
                Slot::Else => condition == Some(Match::No),
                Slot::DependentSchemas => self.has_member(at, &edge.name)?,
                slot => slot.is_conjunct(),
            };
            if applies {
                self.apply(self.target_of(edge), at)?;
            }
        }
        if check.has(Slot::Not) {
            let start = self.evaluated.len();
            let found = node.one(Slot::Not).map(|not| self.attempt(|this| this.apply(not, at)));
            self.evaluated.truncate(start);
            if found == Some(Match::Yes) {
                return Err(Fault::new(Reason::Not, id, at));
            }
        }
        for slot in [Slot::AnyOf, Slot::OneOf] {
            if check.has(slot) {
                self.check_branches(id, slot, at)?;
            }
        }
        Ok(())
    }

    /// A dynamic reference leads to the outermost resource in progress that has its anchor.
    #[inline]
    fn target_of(&self, edge: &Edge) -> NodeId {
        let Some(anchor) = edge.dynamic_anchor() else { return edge.to };
        let mut found =
            self.scope.iter().filter_map(|resource| self.graph.dynamic_anchors[*resource].get(anchor));
        found.next().copied().unwrap_or(edge.to)
    }

    fn has_member(&mut self, at: Place, name: &str) -> Result<bool, Fault> {
        let tape = self.tape;
        if tape.kind(at) != Kind::Object {
            return Ok(false);
        }
        let reading: usize = tape.names(at).map(|other| 1 + tape.spelling(other).len() / 8).sum();
        self.budget.spend(tape.steps_of_names(at) + reading)?;
        Ok(tape.names(at).any(|other| *tape.string(other) == *name.as_bytes()))
    }

    fn check_branches(&mut self, id: NodeId, slot: Slot, at: Place) -> Outcome {
        let mut has_match = false;
        let mut certain_matches = 0;
        let mut closest: Option<Fault> = None;
        for edge in self.graph[id].all(slot) {
            let guesses = self.guesses;
            match self.apply(edge.to, at) {
                Ok(()) if slot == Slot::AnyOf && !self.graph.plan.needs_evaluated => return Ok(()),
                Ok(()) => {
                    has_match = true;
                    certain_matches += u32::from(self.guesses == guesses);
                }
                Err(fault) if closest.is_none_or(|other| fault.closeness() > other.closeness()) => {
                    closest = Some(fault);
                }
                Err(_) => {}
            }
        }
        if !has_match {
            return Err(closest.filter(|fault| fault.closeness() > 0).unwrap_or(Fault::new(
                Reason::NoBranch,
                id,
                at,
            )));
        }
        if slot == Slot::OneOf && certain_matches > 1 {
            return Err(Fault::new(Reason::Branches(certain_matches), id, at));
        }
        Ok(())
    }
}
