//! Random requests, with compaction, restarts, writers that fail within a decision, and keys in other
//! spellings.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::{Value, json};

use super::{Registry, compacted, record, referrer, replayed, submission, visible, with};
use crate::state::{Content, Decision, Mode, Name, Record, RegistryError, Selector, State, Submission};

const SUBJECTS: [&str; 4] = ["a", "b", ":.c:a", ":.c:b"];
const SCOPES: [&str; 6] = ["a", "b", ":.c:a", "", ":.c:", ":.__GLOBAL:"];

struct Random(u64);

impl Random {
    fn below(&mut self, end: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        usize::try_from(self.0 >> 33).unwrap() % end
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())]
    }
}

fn random_submission(random: &mut Random, is_importing: bool) -> Submission {
    let mut body = if random.below(4) == 0 {
        referrer("U", "R", random.pick(&SUBJECTS), random.pick(&[-1, 1, 2]))
    } else {
        record(random.pick(&[&["x"][..], &["x?"], &["x", "y?"], &["x?", "z?"], &["y?"], &["w"]]))
    };
    if random.below(8) == 0 {
        body = with(body, json!({ "metadata": { "properties": { "k": random.pick(&["1", "2"]) } } }));
    }
    if is_importing {
        body = with(body, json!({ "id": 1 + random.below(40), "version": random.below(5) }));
    }
    Submission { normalize: random.below(5) == 0, force: random.below(3) == 0, ..submission(body) }
}

fn records<T>(decision: Result<Decision<T>, RegistryError>) -> Vec<Record> {
    decision.map_or(Vec::new(), |decision| decision.records)
}

/// The records of a random request other than a registration.
fn random_change(random: &mut Random, state: &State) -> Vec<Record> {
    let subject = Name::new(random.pick(&SUBJECTS));
    let scope = Name::new(random.pick(&SCOPES));
    let selector =
        random.pick(&[Selector::Latest, Selector::Number(1), Selector::Number(2), Selector::Number(3)]);
    match random.below(13) {
        0 | 1 => records(state.soft_delete_version(&subject, selector)),
        2 | 3 => records(state.hard_delete_version(&subject, selector)),
        4 => records(state.soft_delete_subject(&subject)),
        5 | 6 => records(state.hard_delete_subject(&subject)),
        7 => {
            let config =
                json!({ "compatibilityLevel": random.pick(&["NONE", "BACKWARD", "FULL_TRANSITIVE"]) });
            records(state.set_config(&scope, serde_json::from_value(config).unwrap()))
        }
        8 => records(state.delete_config(&scope)),
        9 => {
            let mode = random.pick(&[Mode::Import, Mode::Import, Mode::ReadWrite, Mode::ReadOnly]);
            records(state.set_mode(&scope, mode, random.below(2) == 0))
        }
        10 | 11 => records(state.delete_mode(&scope, true)),
        _ => records(state.delete_context(&Name::of_context("c"))),
    }
}

/// The same record with the fields of its key in alphabetical order.
fn respelled(record: Record) -> Record {
    let key: Value = serde_json::from_slice(&record.key).unwrap();
    let is_foreign = record.value.is_some() && key["keytype"] != "NOOP";
    if is_foreign { Record { key: key.to_string().into_bytes(), ..record } } else { record }
}

/// What each id stood for when a registration last returned it, by context.
type Given = BTreeMap<(String, u32), Arc<Content>>;

fn random_registration(random: &mut Random, state: &State, given: &mut Given) -> Vec<Record> {
    let subject = Name::new(random.pick(&SUBJECTS));
    let is_importing = state.settings.mode(&subject).is_importing();
    let Ok(Decision { records, outcome }) = state.register(&subject, random_submission(random, is_importing))
    else {
        return Vec::new();
    };
    let context = subject.context();
    let is_held = state.content_of(context, outcome.id).is_some();
    if let Some(earlier) = given.insert((context.to_owned(), outcome.id), Arc::clone(&outcome.content)) {
        // Only an import may use a hard-deleted id again.
        assert!(if is_held { earlier == outcome.content } else { is_importing }, "id {} twice", outcome.id);
    }
    records
}

fn run(seed: u64, steps: usize) -> usize {
    let mut random = Random(seed);
    let mut registry = Registry::default();
    let mut given = Given::new();
    for step in 0..steps {
        let is_registration = random.below(5) < 2;
        let mut records = if is_registration {
            random_registration(&mut random, &registry.state, &mut given)
        } else {
            random_change(&mut random, &registry.state)
        };
        if records.is_empty() {
            continue;
        }
        let is_cut_off = !is_registration && random.below(8) == 0;
        if is_cut_off {
            records.truncate(random.below(records.len()));
        }
        for record in records {
            registry.append(if random.below(4) == 0 { respelled(record) } else { record });
        }
        if is_cut_off {
            registry.repair();
        }
        let topic = compacted(&registry.topic, random.below(registry.topic.len() + 1));
        let state = replayed(&topic);
        assert_eq!(visible(&state), visible(&registry.state), "seed {seed}, step {step}");
        if random.below(4) == 0 {
            registry = Registry { topic, state };
        }
    }
    given.len()
}

#[test]
fn the_compacted_topic_gives_the_live_state() {
    let ids: usize = (0..6).map(|seed| run(seed, 150)).sum();
    assert!(ids > 50, "only {ids} ids were given");
}
