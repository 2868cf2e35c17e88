//! Handles `/config`, `/mode` and `/contexts`.
//!
//! A *config* has the compatibility level and other rules for new schemas. A *mode* says whether changes or
//! imports are allowed. Each is set for a subject, a context or the whole registry.

use axum::http::StatusCode;
use axum::response::IntoResponse as _;
use serde_json::{Map, Value, json};

use super::call::Call;
use super::response::json;
use super::{Reply, method_not_allowed};
use crate::access::Operation;
use crate::state::{Config, Level, Mode, Name, RegistryError, State};

/// Returns the subject or the context that the path names, if the caller may read or change its settings.
/// Aliases are not followed.
async fn scope(call: &Call, method: &str, segment: Option<&str>) -> Result<Name, RegistryError> {
    let operation = match method {
        "GET" => Operation::Read,
        "PUT" | "DELETE" => Operation::Configure,
        _ => return Err(method_not_allowed()),
    };
    let scope = call.name(segment.unwrap_or_default());
    call.caller.require(operation, (!scope.is_context()).then_some(scope.as_str())).await?;
    Ok(scope)
}

/// Parses the body of a PUT. `code` is the error code if the body is not a JSON object.
fn fields(call: &Call, code: u32) -> Result<Map<String, Value>, RegistryError> {
    serde_json::from_slice(call.body())
        .map_err(|error| RegistryError::new(code, format!("The body must be a JSON object: {error}")))
}

/// Converts a level or a mode to upper case, since clients may send it in lower case.
fn upper_case(value: &Value) -> Value {
    value.as_str().map_or_else(|| value.clone(), |name| name.to_ascii_uppercase().into())
}

pub(super) async fn config(call: &Call, method: &str, segment: Option<&str>) -> Reply {
    let scope = scope(call, method, segment).await?;
    let config = match method {
        "PUT" => return set_config(call, scope).await,
        "DELETE" => call.store.write(move |state| state.delete_config(&scope)).await?,
        _ if segment.is_none() || call.flag("defaultToGlobal") => {
            call.ask(|state| Ok(state.settings().config(&scope))).await?
        }
        _ => call.ask(|state| state.settings().own_config(&scope)).await?,
    };
    Ok(json(&config))
}

/// Handles `PUT /config`. The level's field is `compatibility` in this request and its response, and
/// `compatibilityLevel` everywhere else.
async fn set_config(call: &Call, scope: Name) -> Reply {
    let mut fields = fields(call, 42203)?;
    let names = [fields.remove("compatibility"), fields.remove("compatibilityLevel")];
    let name = names.into_iter().flatten().find(|name| !name.is_null()).unwrap_or_default();
    let level: Option<Level> = serde_json::from_value(upper_case(&name)).map_err(|_| {
        let message = "Invalid compatibility level. Valid values are none, backward, forward, full, \
                       backward_transitive, forward_transitive, and full_transitive";
        RegistryError::new(42203, message)
    })?;
    let change: Config = serde_json::from_slice(Value::from(fields).to_string().as_bytes())
        .map_err(|error| RegistryError::new(42203, format!("Invalid config: {error}")))?;
    let mut echo = json!(change);
    if let Some(level) = level {
        echo["compatibility"] = json!(level);
    }
    let change = Config { compatibility_level: level, ..change };
    call.store.write(move |state| state.set_config(&scope, change.clone())).await?;
    Ok(json(&echo))
}

pub(super) async fn mode(call: &Call, method: &str, segment: Option<&str>) -> Reply {
    let scope = scope(call, method, segment).await?;
    let mode = match method {
        "PUT" => {
            let name = fields(call, 42204)?.remove("mode").unwrap_or_default();
            let mode: Mode = serde_json::from_value(upper_case(&name)).map_err(|_| {
                let message =
                    "Invalid mode. Valid values are READWRITE, READONLY, READONLY_OVERRIDE and IMPORT.";
                RegistryError::new(42204, message)
            })?;
            let force = call.flag("force");
            if mode == Mode::Import && !force {
                // Without `force`, this mode removes the soft-deleted versions.
                call.caller
                    .require(Operation::Delete, (!scope.is_context()).then_some(scope.as_str()))
                    .await?;
            }
            call.store.write(move |state| state.set_mode(&scope, mode, force)).await?;
            mode
        }
        "DELETE" => {
            let recursive = call.flag("recursive");
            call.store.write(move |state| state.delete_mode(&scope, recursive)).await?
        }
        _ if segment.is_none() || call.flag("defaultToGlobal") => {
            call.ask(|state| Ok(state.settings().mode(&scope))).await?
        }
        _ => call.ask(|state| state.settings().own_mode(&scope)).await?,
    };
    Ok(json(&json!({ "mode": mode })))
}

pub(super) async fn contexts(call: &Call) -> Reply {
    let prefix = call.parameters("contextPrefix").next().unwrap_or_default();
    let names = |state: &State| {
        let names = state.context_names().into_iter().filter(|name| name.starts_with(prefix));
        Ok(json(&call.page(names.collect())?))
    };
    call.ask(names).await
}

pub(super) async fn delete_context(call: &Call, context: &str) -> Reply {
    call.caller.require(Operation::Configure, None).await?;
    let context = Name::of_context(context);
    call.store.write(move |state| state.delete_context(&context)).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}
