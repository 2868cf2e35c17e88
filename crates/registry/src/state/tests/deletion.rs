//! Soft and hard deletion.

use serde_json::json;

use super::{Registry, code, record, referrer, submission};
use crate::state::{Counts, Deleted, Mode, Name};

fn with_two_versions() -> Registry {
    let mut registry = Registry::default();
    registry.register("a", record(&["x"])).unwrap();
    registry.register("a", record(&["x", "y?"])).unwrap();
    registry
}

#[test]
fn a_soft_deleted_version_leaves_lists_and_checks_but_keeps_its_id() {
    let mut registry = with_two_versions();
    assert_eq!(code(registry.hard_delete("a", "2")), 40407);
    assert_eq!(registry.soft_delete("a", "latest"), Ok(2));
    assert_eq!(code(registry.soft_delete("a", "2")), 40406);
    assert_eq!(code(registry.soft_delete("a", "3")), 40402);
    assert_eq!(code(registry.soft_delete("b", "1")), 40401);
    assert_eq!(registry.numbers("a", Deleted::Hidden), [1]);
    assert_eq!(registry.numbers("a", Deleted::Only), [2]);
    assert!(registry.text_of(2).is_some());
    assert_eq!(code(registry.look_up("a", record(&["x", "y?"]))), 40403);
    let found = registry.state.look_up(&Name::new("a"), submission(record(&["x", "y?"])), Deleted::Included);
    assert_eq!(found.unwrap().number, 2);
    // It reads version 2, but not version 1.
    assert_eq!(code(registry.register("a", record(&["y"]))), 409);
    assert_eq!(registry.hard_delete("a", "latest"), Ok(2));
    assert_eq!(registry.text_of(2), None);
}

#[test]
fn registering_again_gives_the_old_id_and_the_next_number() {
    let mut registry = with_two_versions();
    registry.soft_delete("a", "1").unwrap();
    assert_eq!(registry.register("a", record(&["x"])), Ok((1, 3)));
    assert_eq!(registry.numbers("a", Deleted::Included), [2, 3]);
}

#[test]
fn registering_again_keeps_a_version_that_is_referred_to() {
    let mut registry = with_two_versions();
    registry.register("u", referrer("U", "R", "a", 1)).unwrap();
    registry.soft_delete_subject("u").unwrap();
    registry.soft_delete("a", "1").unwrap();
    assert_eq!(registry.register("a", record(&["x"])), Ok((1, 3)));
    assert_eq!(registry.numbers("a", Deleted::Included), [1, 2, 3]);
}

#[test]
fn a_live_reference_blocks_both_deletions_and_a_soft_deleted_one_the_hard_one() {
    let mut registry = with_two_versions();
    registry.register("u", referrer("U", "R", "a", 1)).unwrap();
    assert_eq!(code(registry.soft_delete("a", "1")), 42206);
    assert_eq!(code(registry.soft_delete_subject("a")), 42206);
    registry.soft_delete("u", "1").unwrap();
    assert_eq!(registry.soft_delete_subject("a"), Ok(vec![1, 2]));
    assert_eq!(code(registry.hard_delete("a", "1")), 42206);
    assert_eq!(code(registry.hard_delete_subject("a")), 42206);
    assert_eq!(code(registry.set_mode("a", Mode::Import)), 42206);
    assert_eq!(code(registry.register("v", referrer("V", "R", "a", 1))), 42201);
    registry.hard_delete("u", "1").unwrap();
    assert_eq!(registry.hard_delete_subject("a"), Ok(vec![1, 2]));
}

#[test]
fn references_within_a_subject_do_not_block_its_deletion() {
    let mut registry = with_two_versions();
    registry.configure("a", json!({ "compatibilityLevel": "NONE" })).unwrap();
    registry.register("a", referrer("U", "R", "a", 1)).unwrap();
    assert_eq!(registry.soft_delete_subject("a"), Ok(vec![1, 2, 3]));
    assert_eq!(registry.hard_delete_subject("a"), Ok(vec![1, 2, 3]));
}

#[test]
fn a_subject_is_deleted_in_two_steps_and_its_settings_end_with_it() {
    let mut registry = with_two_versions();
    registry.configure("a", json!({ "compatibilityLevel": "FULL" })).unwrap();
    registry.set_mode("a", Mode::ReadWrite).unwrap();
    registry.soft_delete("a", "2").unwrap();
    assert_eq!(code(registry.hard_delete_subject("a")), 40405);
    assert_eq!(registry.soft_delete_subject("a"), Ok(vec![1]));
    assert_eq!(code(registry.soft_delete_subject("a")), 40404);
    assert!(registry.state.settings.own_config(&Name::new("a")).is_ok());
    assert_eq!(registry.hard_delete_subject("a"), Ok(vec![1, 2]));
    assert_eq!(code(registry.hard_delete_subject("a")), 40401);
    assert_eq!(code(registry.state.settings.own_config(&Name::new("a"))), 40408);
    assert_eq!(code(registry.state.settings.own_mode(&Name::new("a"))), 40409);
    assert_eq!(registry.state.counts(), Counts::default());
}

#[test]
fn an_id_ends_with_its_last_version() {
    let mut registry = with_two_versions();
    registry.register("b", record(&["x"])).unwrap();
    registry.soft_delete_subject("a").unwrap();
    registry.hard_delete_subject("a").unwrap();
    assert_eq!([1, 2].map(|id| registry.text_of(id).is_some()), [true, false]);
}

#[test]
fn no_id_is_given_twice_after_hard_deletion_and_compaction() {
    let mut registry = Registry::default();
    for subject in ["a", ":.c:a"] {
        for id in 1..=3 {
            assert_eq!(registry.register(subject, record(&["x"])), Ok((id, 1)));
            registry.soft_delete_subject(subject).unwrap();
            registry.hard_delete_subject(subject).unwrap();
            registry.decide(|state| state.delete_context(&Name::of_context("c"))).unwrap();
            registry.restart();
        }
    }
    assert_eq!(registry.topic.len(), 2, "only the highest ids remain");
}

#[test]
fn only_an_empty_context_is_deleted() {
    let mut registry = Registry::default();
    let delete =
        |registry: &mut Registry| registry.decide(|state| state.delete_context(&Name::of_context(".c")));
    registry.register(":.c:a", record(&["x"])).unwrap();
    registry.soft_delete_subject(":.c:a").unwrap();
    assert_eq!(code(delete(&mut registry)), 42211);
    registry.hard_delete_subject(":.c:a").unwrap();
    assert_eq!(registry.state.context_names(), [".", ".c"]);
    delete(&mut registry).unwrap();
    assert_eq!(registry.state.context_names(), ["."]);
}
