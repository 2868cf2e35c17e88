//! Validates the members of an object and the items of an array.

use std::collections::BTreeSet;

use super::fault::{Fault, Reason, missing_name};
use super::tape::{Kind, Place};
use super::{Match, Outcome, Validator};
use crate::json_schema::decimal::Decimal;
use crate::json_schema::graph::{Bound, NodeId, Slot};

/// The most outcomes that are remembered beyond one for each value of the text, which keeps their memory in proportion.
const FURTHER_OUTCOMES_MAX: usize = 1 << 18;

/// The schema for the parts that no other keyword evaluates, and the parts that were evaluated before.
type Unevaluated = Option<(NodeId, BTreeSet<Place>)>;

fn schema_for(unevaluated: &Unevaluated, part: Place) -> Option<NodeId> {
    unevaluated.as_ref().filter(|(_, seen)| !seen.contains(&part)).map(|(id, _)| *id)
}

impl Validator<'_> {
    /// `start` and `guesses` are the length of `evaluated` and the number of guesses before the node `id`.
    pub(super) fn check_parts(&mut self, id: NodeId, at: Place, start: usize, guesses: usize) -> Outcome {
        let check = &self.graph.plan.checks[id];
        let is_array = self.tape.kind(at) == Kind::Array;
        if is_array && check.has(Slot::Contains) {
            self.check_contains(id, at)?;
        }
        let slot = if is_array { Slot::UnevaluatedItems } else { Slot::UnevaluatedProperties };
        let mut unevaluated = None;
        // After a guess it is not known which parts count as evaluated.
        if check.has(slot) && self.guesses == guesses {
            self.budget.spend(4 * (self.evaluated.len() - start))?;
            let seen = self.evaluated[start..].iter().copied().collect();
            unevaluated = self.graph[id].one(slot).map(|rest| (rest, seen));
        }
        if is_array {
            self.check_items(id, at, &unevaluated)
        } else {
            self.check_members(id, at, &unevaluated)
        }
    }

    fn check_members(&mut self, id: NodeId, at: Place, unevaluated: &Unevaluated) -> Outcome {
        let tape = self.tape;
        let rules = &self.graph[id].rules;
        let check = &self.graph.plan.checks[id];
        self.budget.spend(tape.steps_of_names(at))?;
        let mut required_found = 0;
        // A branch that is not meant usually fails at a scalar, such as its `const`. So those come first.
        let members =
            |are_containers| tape.names(at).filter(move |name| tape.is_container(name + 1) == are_containers);
        for name in members(false).chain(members(true)) {
            self.budget.spend(2 + check.name_patterns.len() + tape.spelling(name).len() / 32)?;
            let property = check.properties.get(&*tape.string(name)).copied().unwrap_or_default();
            required_found += usize::from(property.is_required);
            let mut is_declared = property.schema.is_some();
            if let Some(schema) = property.schema {
                self.check_part(schema, name + 1, Reason::ForbiddenProperty)?;
            }
            for (pattern, schema) in &check.name_patterns {
                let found = self.matches(*pattern, name);
                is_declared |= found != Match::No;
                if found == Match::Yes {
                    self.check_part(*schema, name + 1, Reason::ForbiddenProperty)?;
                }
            }
            if !is_declared {
                let Some(schema) = check.additional_properties.or_else(|| schema_for(unevaluated, name))
                else {
                    continue;
                };
                self.check_part(schema, name + 1, Reason::ForbiddenProperty)?;
            }
            self.note_evaluated(name);
        }
        let has_dependent = !rules.dependent_required.is_empty();
        if has_dependent {
            let names: usize = rules.dependent_required.values().map(|needed| 1 + needed.len()).sum();
            self.budget.spend(5 * (names + rules.required.len() + tape.count(at)))?;
        }
        if required_found < rules.required.len() || has_dependent && missing_name(rules, tape, at).is_some() {
            return Err(Fault::new(Reason::Missing, id, at));
        }
        if check.has(Slot::PropertyNames) { self.check_names(id, at) } else { Ok(()) }
    }

    fn check_names(&mut self, id: NodeId, at: Place) -> Outcome {
        let Some(schema) = self.graph[id].one(Slot::PropertyNames) else { return Ok(()) };
        for name in self.tape.names(at) {
            if let Err(mut fault) = self.apply(schema, name) {
                fault.is_in_name = true;
                return Err(fault.of_container());
            }
        }
        Ok(())
    }

    fn check_items(&mut self, id: NodeId, at: Place, unevaluated: &Unevaluated) -> Outcome {
        let node = &self.graph[id];
        let mut prefix = node.all(Slot::PrefixItems).iter().map(|edge| edge.to);
        let items = node.one(Slot::Items);
        for item in self.tape.items(at) {
            self.budget.spend(1)?;
            if let Some(schema) = prefix.next().or(items).or_else(|| schema_for(unevaluated, item)) {
                self.check_part(schema, item, Reason::ForbiddenItem)?;
                self.note_evaluated(item);
            }
        }
        Ok(())
    }

    fn check_contains(&mut self, id: NodeId, at: Place) -> Outcome {
        let node = &self.graph[id];
        let Some(schema) = node.one(Slot::Contains) else { return Ok(()) };
        self.budget.spend(self.tape.count(at))?;
        let mut possible = 0;
        let mut certain = 0;
        for item in self.tape.items(at) {
            let found = self.attempt(|this| this.check_part(schema, item, Reason::ForbiddenItem));
            certain += u32::from(found == Match::Yes);
            if found != Match::No {
                possible += 1;
                self.note_evaluated(item);
            }
        }
        for (bound, limit) in node.contains_bounds() {
            let count = if bound == Bound::MinContains { possible } else { certain };
            if !bound.admits(limit, Decimal::from_count(count as usize)) {
                return Err(Fault::new(Reason::Contains(bound, count), id, at));
            }
        }
        Ok(())
    }

    #[inline]
    fn note_evaluated(&mut self, part: Place) {
        if self.graph.plan.needs_evaluated {
            self.evaluated.push(part);
        }
    }

    /// Validates a member's value or an item. `forbidden` is the reason if the schema allows no value.
    #[inline]
    fn check_part(&mut self, id: NodeId, at: Place, forbidden: Reason) -> Outcome {
        let check = &self.graph.plan.checks[id];
        let target = check.target;
        let outcome = if self.graph[target].is_false() {
            Err(Fault::new(forbidden, target, at))
        } else if check.has_any_in_place() && self.tape.is_container(at) {
            self.check_shared(target, at)
        } else {
            self.apply_alone(target, at)
        };
        outcome.map_err(Fault::of_container)
    }

    /// Like [`Self::apply`], for a value whose evaluated parts no other schema needs.
    #[inline]
    fn apply_alone(&mut self, id: NodeId, at: Place) -> Outcome {
        let start = self.evaluated.len();
        let outcome = self.apply(id, at);
        self.evaluated.truncate(start);
        outcome
    }

    /// Validates a container against a node that may have a reference. Several branches of a recursive schema may lead
    /// there, which would multiply the work with each level. So outcomes are remembered once that has happened more
    /// often than the text has values.
    fn check_shared(&mut self, id: NodeId, at: Place) -> Outcome {
        self.containers_entered += 1;
        if self.containers_entered <= self.tape.token_count() {
            return self.apply_alone(id, at);
        }
        self.budget.spend(5 + self.scope.len())?;
        let visit = (id, at, self.scope.clone());
        if let Some((outcome, has_guessed)) = self.outcomes.get(&visit) {
            self.guesses += usize::from(*has_guessed);
            return *outcome;
        }
        let guesses = self.guesses;
        let outcome = self.apply_alone(id, at);
        if self.outcomes.len() < self.tape.token_count() + FURTHER_OUTCOMES_MAX {
            self.outcomes.insert(visit, (outcome, self.guesses > guesses));
        }
        outcome
    }
}
