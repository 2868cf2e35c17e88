//! The REST API of Confluent's schema registry. This file passes each request to its handler.
//!
//! A handler checks the caller's rights, asks the state and shapes the response. All rules about schemas are
//! in `state`.

mod call;
mod response;
mod schemas;
mod settings;
mod subjects;
mod tags;
mod target;

use axum::body::Bytes;
use axum::http::{Method, Uri};
use axum::response::Response;
use axum::{Extension, Router, extract};
use serde_json::json;

use crate::access::Caller;
use crate::state::RegistryError;
use crate::store::Store;
use call::Call;
use response::json;
use target::Target;

type Reply = Result<Response, RegistryError>;

/// Returns the router. Each request must carry its [`Caller`] as an extension.
pub(crate) fn router(store: Store) -> Router {
    Router::new().fallback(serve).with_state(store)
}

/// Whether the request may append to the topic.
pub(crate) fn is_change(method: &Method, path: &str) -> bool {
    let Ok(target) = Target::parse(path) else { return false };
    matches!(
        (method.as_str(), target.segments().as_slice()),
        ("POST", ["subjects", _, "versions"] | ["subjects", _, "versions", _, "tags"])
            | ("PUT", ["config" | "mode", ..])
            | ("DELETE", ["config" | "mode" | "subjects" | "contexts", ..])
    )
}

async fn serve(
    extract::State(store): extract::State<Store>,
    Extension(caller): Extension<Caller>,
    method: Method,
    uri: Uri,
    body: Bytes,
) -> Reply {
    let target = Target::parse(uri.path())?;
    let call = Call::new(store, caller, target.context.clone(), &uri, body)?;
    let method = if method == Method::HEAD { "GET" } else { method.as_str() };
    match target.segments().as_slice() {
        ["schemas", path @ ..] if method == "GET" => schemas::serve(&call, path).await,
        ["schemas", ..] => Err(method_not_allowed()),
        ["subjects", path @ ..] => subjects::serve(&call, method, path).await,
        ["compatibility", "subjects", subject, "versions", version @ ..] if version.len() <= 1 => {
            match method {
                "POST" => subjects::check_compatibility(&call, subject, version.first().copied()).await,
                _ => Err(method_not_allowed()),
            }
        }
        ["config", scope @ ..] if scope.len() <= 1 => {
            settings::config(&call, method, scope.first().copied()).await
        }
        ["mode", scope @ ..] if scope.len() <= 1 => {
            settings::mode(&call, method, scope.first().copied()).await
        }
        ["contexts", context] if method == "DELETE" => settings::delete_context(&call, context).await,
        ["contexts"] if method == "GET" => settings::contexts(&call).await,
        [] | ["contexts", _] if matches!(method, "GET" | "POST") => Ok(json(&json!({}))),
        ["v1", "metadata", "id"] if method == "GET" => {
            let cluster_id = call.store.cluster_id();
            let clusters =
                json!({ "kafka-cluster": cluster_id, "schema-registry-cluster": "schema-registry" });
            Ok(json(&json!({ "scope": { "path": [], "clusters": clusters } })))
        }
        ["v1", "metadata", "version"] if method == "GET" => {
            Ok(json(&json!({ "version": env!("CARGO_PKG_VERSION"), "commitId": "unknown" })))
        }
        _ => Err(not_found()),
    }
}

fn not_found() -> RegistryError {
    RegistryError::new(404, "HTTP 404 Not Found")
}

fn method_not_allowed() -> RegistryError {
    RegistryError::new(405, "HTTP 405 Method Not Allowed")
}
