//! Handles `/schemas`: look-ups by id and by GUID, and the list of all schemas.

use serde_json::json;
use uuid::Uuid;

use super::call::{Call, blocking};
use super::response::{self, SchemaBody, json};
use super::{Reply, not_found};
use crate::access::Operation;
use crate::state::{RegistryError, State, Version};

pub(super) async fn serve(call: &Call, path: &[&str]) -> Reply {
    match path {
        [] => list(call).await,
        ["types"] => Ok(json(&json!(["AVRO", "JSON", "PROTOBUF"]))),
        ["ids", id] => {
            let version = by_id(call, id).await?;
            let max_id =
                call.flag("fetchMaxId").then(|| call.store.read().highest_id(version.subject.context()));
            SchemaBody { max_id, ..SchemaBody::of_id(&version) }.respond(call, &version).await
        }
        ["ids", id, "schema"] => response::text(call, &by_id(call, id).await?).await,
        ["ids", id, "subjects"] => {
            let versions = versions_with_id(call, id).await?;
            let mut subjects: Vec<&str> = versions.iter().map(|version| version.subject.as_str()).collect();
            subjects.dedup();
            Ok(json(&call.page(subjects)?))
        }
        ["ids", id, "versions"] => {
            let versions = call.page(versions_with_id(call, id).await?)?;
            let pair = |one: &Version| json!({ "subject": one.subject.as_str(), "version": one.number });
            Ok(json(&versions.iter().map(pair).collect::<serde_json::Value>()))
        }
        ["guids", guid] => {
            let version = &by_guid(call, guid).await?[0];
            SchemaBody::of_id(version).respond(call, version).await
        }
        ["guids", guid, "ids"] => {
            let pair = |one: &Version| json!({ "context": one.subject.context(), "id": one.id });
            let _ = call.catch_up().await;
            let mut versions = by_guid(call, guid).await?;
            versions.dedup_by(|one, other| pair(one) == pair(other));
            Ok(json(&versions.iter().map(pair).collect::<serde_json::Value>()))
        }
        _ => Err(not_found()),
    }
}

async fn list(call: &Call) -> Reply {
    let prefix = call.prefix();
    let deleted = call.deleted();
    let count = if call.flag("latestOnly") { 1 } else { usize::MAX };
    let matching = move |state: &State| {
        let mut versions = Vec::new();
        for all in state.subjects_matching(&prefix) {
            let start = versions.len();
            versions.extend(all.iter().rev().filter(|version| deleted.admits(version)).take(count).cloned());
            versions[start..].reverse();
        }
        Ok(versions)
    };
    let versions = call.ask_blocking(matching).await?;
    let versions = call.page(call.readable(versions).await?)?;
    blocking(move || Ok(json(&versions.iter().map(SchemaBody::of_version).collect::<Vec<_>>()))).await
}

fn first_with_id(call: &Call, state: &State, id: &str) -> Result<Version, RegistryError> {
    let first = id.parse().ok().and_then(|id| state.by_id(id, call.qualified("subject").as_deref()));
    first.cloned().ok_or_else(|| RegistryError::id_not_found(id))
}

fn sharing_id(state: &State, version: &Version) -> Vec<Version> {
    state.versions_with_id(version.subject.context(), version.id).cloned().collect()
}

/// Returns those of `versions` that the caller may read, and fails if there are none. An id is readable if
/// one of its subjects is.
async fn any_readable(call: &Call, versions: Vec<Version>) -> Result<Vec<Version>, RegistryError> {
    let first = versions.first().cloned().ok_or_else(|| RegistryError::new(40403, "Schema not found"))?;
    let readable = call.readable(versions).await?;
    if !readable.is_empty() {
        return Ok(readable);
    }
    call.caller.require(Operation::Read, Some(first.subject.as_str())).await.map_err(|mut error| {
        if error.status() == 403 {
            // Replace the usual message, which would name a topic that the caller may not see.
            "The user may read no subject that has this schema".clone_into(&mut error.message);
        }
        error
    })?;
    Ok(vec![first])
}

/// Returns the first version with this id, if the caller may read any subject that has the id.
async fn by_id(call: &Call, id: &str) -> Result<Version, RegistryError> {
    let first = call.find(|state| first_with_id(call, state, id)).await?;
    if call.caller.readable(vec![first.subject.to_string()]).await?.is_empty() {
        // Catch up before refusing: a subject that the caller may read may have got the id a moment ago.
        let all = || sharing_id(&call.store.read(), &first);
        if call.readable(all()).await?.is_empty() {
            call.catch_up().await?;
            any_readable(call, all()).await?;
        }
    }
    Ok(first)
}

/// Returns the readable versions with this id, sorted by subject and version.
async fn versions_with_id(call: &Call, id: &str) -> Result<Vec<Version>, RegistryError> {
    let mut versions = call.ask(|state| Ok(sharing_id(state, &first_with_id(call, state, id)?))).await?;
    versions.sort_by(|one, other| (&one.subject, one.number).cmp(&(&other.subject, other.number)));
    let mut versions = any_readable(call, versions).await?;
    versions.retain(|version| call.deleted().admits(version));
    Ok(versions)
}

/// Returns the readable versions with this GUID, sorted by context and id. There is at least one.
async fn by_guid(call: &Call, text: &str) -> Result<Vec<Version>, RegistryError> {
    let guid = Uuid::try_parse(text).map_err(|_| RegistryError::id_not_found(text))?.into_bytes();
    let all = |state: &State| {
        let versions: Vec<_> = state.by_guid(guid).flat_map(|first| sharing_id(state, first)).collect();
        let versions: Vec<_> = versions.into_iter().filter(|version| version.content.guid == guid).collect();
        if versions.is_empty() { Err(RegistryError::id_not_found(text)) } else { Ok(versions) }
    };
    let readable = call.readable(call.find(all).await?).await?;
    if readable.is_empty() { any_readable(call, call.ask(all).await?).await } else { Ok(readable) }
}
