//! Handles `/subjects` and `/compatibility`: the requests that register, read, check and delete versions.

use std::collections::BTreeSet;

use serde_json::json;

use super::call::Call;
use super::response::{self, SchemaBody, json};
use super::{Reply, method_not_allowed, not_found, tags};
use crate::access::Operation;
use crate::state::{Deleted, RegistryError, Selector, State, Version};

pub(super) async fn serve(call: &Call, method: &str, path: &[&str]) -> Reply {
    match (method, path) {
        ("GET", []) => list(call).await,
        ("POST", [subject]) => look_up(call, subject).await,
        ("DELETE", [subject]) => delete_subject(call, subject).await,
        ("GET", [subject, "metadata"]) => latest_with_metadata(call, subject).await,
        ("GET", [subject, "versions"]) => list_versions(call, subject).await,
        ("POST", [subject, "versions"]) => register(call, subject).await,
        ("GET", [subject, "versions", version]) => {
            let version = find_version(call, subject, version.parse()?, call.deleted()).await?;
            SchemaBody::of_version(&version).respond(call, &version).await
        }
        ("DELETE", [subject, "versions", version]) => delete_version(call, subject, version.parse()?).await,
        ("GET", [subject, "versions", version, "schema"]) => {
            response::text(call, &find_version(call, subject, version.parse()?, call.deleted()).await?).await
        }
        ("GET", [subject, "versions", version, "referencedby"]) => {
            let version = find_version(call, subject, version.parse()?, Deleted::Included).await?;
            call.caller.require(Operation::Read, Some(version.subject.as_str())).await?;
            let state = call.store.read();
            let referrers = state.referrers(&version).filter(|referrer| !referrer.is_deleted);
            let ids: BTreeSet<u32> = referrers.map(|referrer| referrer.id).collect();
            Ok(json(&call.page(Vec::from_iter(ids))?))
        }
        ("POST", [subject, "versions", version, "tags"]) => {
            tags::change(call, subject, version.parse()?).await
        }
        (_, [] | [_] | [_, "metadata" | "versions"] | [_, "versions", _]) => Err(method_not_allowed()),
        _ => Err(not_found()),
    }
}

async fn list(call: &Call) -> Reply {
    let prefix = call.prefix();
    let deleted = call.listed();
    let matching = move |state: &State| {
        // A subject is deleted when all its versions are.
        let subjects = state.subjects_matching(&prefix).into_iter().filter(|all| match deleted {
            Deleted::Only => all.iter().all(|version| version.is_deleted),
            Deleted::Hidden | Deleted::Included => all.iter().any(|version| deleted.admits(version)),
        });
        Ok(subjects.map(|all| all[0].subject.to_string()).collect())
    };
    let names = call.ask_blocking(matching).await?;
    Ok(json(&call.page(call.caller.readable(names).await?)?))
}

async fn list_versions(call: &Call, subject: &str) -> Reply {
    let subject = call.subject(subject, Operation::Read).await?;
    let deleted = call.listed();
    let numbers = |state: &State| {
        let known = if deleted == Deleted::Only { Deleted::Included } else { deleted };
        let versions = state.versions(&subject, known)?.into_iter().filter(|version| deleted.admits(version));
        Ok(versions.map(|version| version.number).collect())
    };
    let numbers: Vec<u32> = call.ask(numbers).await?;
    Ok(json(&call.page(numbers)?))
}

async fn find_version(
    call: &Call,
    segment: &str,
    selector: Selector,
    deleted: Deleted,
) -> Result<Version, RegistryError> {
    let subject = call.unchecked_subject(segment).await;
    let number = if let Selector::Number(number) = selector { Some(number) } else { None };
    call.require_version(&subject, number).await?;
    let find = |state: &State| {
        let found = state.version(&subject, selector, deleted).or_else(|error| match selector {
            Selector::Number(number) if state.stored_versions(&subject).is_empty() => {
                let referenced = state.referenced_elsewhere(&subject, number);
                referenced.filter(|version| deleted.admits(version)).ok_or(error)
            }
            _ => Err(error),
        });
        found.cloned()
    };
    let version = call.ask(find).await?;
    if version.subject != subject {
        call.caller.require(Operation::Read, Some(version.subject.as_str())).await?;
    }
    Ok(version)
}

async fn latest_with_metadata(call: &Call, subject: &str) -> Reply {
    let subject = call.subject(subject, Operation::Read).await?;
    let has_properties = |version: &&Version| {
        let mut wanted = call.parameters("key").zip(call.parameters("value"));
        wanted.all(|(key, value)| version.content.attributes.property(key) == Some(value))
    };
    let find = |state: &State| {
        let found = state.versions(&subject, call.deleted())?.into_iter().rfind(has_properties);
        found.cloned().ok_or_else(|| RegistryError::new(40403, "Schema not found"))
    };
    let version = call.ask(find).await?;
    SchemaBody::of_version(&version).respond(call, &version).await
}

async fn look_up(call: &Call, subject: &str) -> Reply {
    let subject = call.unchecked_subject(subject).await;
    let submission = call.submission(&subject).await?;
    let deleted = call.deleted();
    let searched = subject.clone();
    let found = call.ask_blocking(move |state| state.look_up(&searched, submission, deleted)).await;
    // Serializers look up the references of their schema, so the right to read a referring schema suffices.
    call.require_version(&subject, found.as_ref().ok().map(|version| version.number)).await?;
    let version = found?;
    SchemaBody::of_version(&version).respond(call, &version).await
}

async fn register(call: &Call, subject: &str) -> Reply {
    let subject = call.subject(subject, Operation::Write).await?;
    let submission = call.submission(&subject).await?;
    if submission.force {
        // `force` has the same effect as setting the level NONE, so it needs the same right.
        call.caller.require(Operation::Configure, Some(subject.as_str())).await?;
    }
    if submission.id > 0 {
        // Choosing an id needs the right for the whole registry: all subjects of a context share its ids, and
        // taking the highest one would block them all.
        call.caller.require(Operation::Write, None).await?;
    }
    let version = call.store.write(move |state| state.register(&subject, submission.clone())).await?;
    SchemaBody { subject: None, ..SchemaBody::of_version(&version) }.respond(call, &version).await
}

async fn delete_subject(call: &Call, subject: &str) -> Reply {
    let subject = call.subject(subject, Operation::Delete).await?;
    let delete = if call.flag("permanent") { State::hard_delete_subject } else { State::soft_delete_subject };
    Ok(json(&call.store.write(move |state| delete(state, &subject)).await?))
}

async fn delete_version(call: &Call, subject: &str, selector: Selector) -> Reply {
    let subject = call.subject(subject, Operation::Delete).await?;
    let delete = if call.flag("permanent") { State::hard_delete_version } else { State::soft_delete_version };
    Ok(json(&call.store.write(move |state| delete(state, &subject, selector)).await?))
}

pub(super) async fn check_compatibility(call: &Call, subject: &str, version: Option<&str>) -> Reply {
    let selector = version.map(str::parse).transpose()?;
    let subject = call.subject(subject, Operation::Read).await?;
    let submission = call.submission(&subject).await?;
    let reasons =
        call.ask_blocking(move |state| state.check_compatibility(&subject, selector, submission)).await?;
    let mut body = json!({ "is_compatible": reasons.is_empty() });
    if call.flag("verbose") {
        body["messages"] = reasons.into();
    }
    Ok(json(&body))
}
