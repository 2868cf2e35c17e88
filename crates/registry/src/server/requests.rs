//! What happens to every request before and after its route: the login, limits, metrics and the audit log.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, HttpBody as _};
use axum::extract::{DefaultBodyLimit, Request};
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use http_body_util::BodyExt as _;
use klamm_client::audit::AuditEvent;
use klamm_schema::limits::SCHEMA_BYTES_MAX;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout;
use tower_service::Service as _;

use super::metrics::Monitor;
use crate::access::{Caller, Logins};
use crate::routes;
use crate::state::RegistryError;

/// The largest body. The largest schema fits even if JSON escapes all of its characters that are not ASCII.
const BODY_BYTES_MAX: usize = 4 * SCHEMA_BYTES_MAX;
/// The most bytes in the bodies of all requests in progress. Further requests wait.
const BODIES_BYTES_MAX: usize = 16 * BODY_BYTES_MAX;
const BODY_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the body of a refused request is still read. Unread bytes would reset the connection, and the
/// client would not get the response.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(1);
/// The most characters of a request's path and query in the audit log.
const AUDITED_CHARS_MAX: usize = 1_000;

/// The other end of a connection.
#[derive(Clone)]
pub(super) struct Client {
    pub peer: SocketAddr,
    /// The name from the client's certificate.
    pub certified: Option<Arc<str>>,
}

pub(super) struct Service {
    router: Router,
    monitor: Monitor,
    logins: Logins,
    body_bytes: Semaphore,
}

impl Service {
    pub(super) fn new(monitor: Monitor, logins: Logins) -> Self {
        let router = routes::router(monitor.store().clone());
        Self { router, monitor, logins, body_bytes: Semaphore::new(BODIES_BYTES_MAX) }
    }

    pub(super) async fn respond(self: Arc<Self>, client: Client, request: Request) -> Response {
        let is_change = routes::is_change(request.method(), request.uri().path());
        let authorization = request.headers().get(header::AUTHORIZATION).map(HeaderValue::as_bytes);
        let admitted = self.logins.admit(client.peer, client.certified.as_deref(), authorization).await;
        let mut response = match admitted {
            // Run a change in its own task, so that it reaches the audit log even if the client disconnects.
            Ok(caller) if is_change => match tokio::spawn(Arc::clone(&self).change(caller, request)).await {
                Ok(response) => response,
                Err(error) => RegistryError::new(500, error).into_response(),
            },
            Ok(caller) => self.route(caller, request).await,
            Err(error) => refuse(request.into_body(), error).await,
        };
        if response.status() == StatusCode::UNAUTHORIZED {
            let challenge = HeaderValue::from_static("Basic realm=\"Schema Registry\", charset=\"UTF-8\"");
            response.headers_mut().insert(header::WWW_AUTHENTICATE, challenge);
        }
        response.headers_mut().insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
        self.monitor.count(response.status(), is_change);
        response
    }

    async fn change(self: Arc<Self>, caller: Caller, request: Request) -> Response {
        let target = request.uri().path_and_query().map_or("", |target| target.as_str());
        let resources = [format!("{} {target:.AUDITED_CHARS_MAX$}", request.method())];
        // Any web page can make a browser post to this machine. The registry has no pages, so a request with
        // an Origin never comes from one of ours.
        let response = if request.headers().contains_key(header::ORIGIN) {
            let error =
                RegistryError::new(40_301, "Changes from web pages are refused: the request has an Origin");
            refuse(request.into_body(), error).await
        } else {
            self.route(caller.clone(), request).await
        };
        let status = response.status();
        let errors = i16::try_from(status.as_u16()).ok().filter(|_| !status.is_success());
        caller.record(AuditEvent::Change {
            api: "SchemaRegistry",
            resources: &resources,
            errors: Some(errors.as_slice()),
        });
        response
    }

    async fn route(&self, caller: Caller, mut request: Request) -> Response {
        let mut room = None;
        if !request.body().is_end_stream() {
            match Box::pin(self.receive(request.body_mut())).await {
                Ok(taken) => room = taken,
                Err(error) => return refuse(request.into_body(), error).await,
            }
            DefaultBodyLimit::disable().apply(&mut request);
        }
        if let Err(error) = self.monitor.store().loaded().await {
            return error.into_response();
        }
        request.extensions_mut().insert(caller);
        // A router is always ready.
        let Ok(response) = self.router.clone().call(request).await;
        drop(room);
        response
    }

    /// Reads the whole body into memory, and replaces `body` with the result. Returns the permit for that
    /// memory.
    async fn receive(&self, body: &mut Body) -> Result<Option<SemaphorePermit<'_>>, RegistryError> {
        let too_large =
            || RegistryError::new(42_209, format_args!("The request is larger than {BODY_BYTES_MAX} bytes"));
        let declared = body.size_hint().exact().unwrap_or(BODY_BYTES_MAX as u64);
        let declared = u32::try_from(declared).ok().filter(|bytes| *bytes as usize <= BODY_BYTES_MAX);
        let declared = declared.ok_or_else(too_large)?;
        let receiving = async {
            let room = self.body_bytes.acquire_many(declared).await.ok();
            let mut bytes = Vec::new();
            while let Some(frame) = body.frame().await {
                let frame = frame.map_err(|error| RegistryError::new(400, error))?;
                bytes.extend_from_slice(frame.data_ref().map_or(&[], |data| data));
                if bytes.len() > BODY_BYTES_MAX {
                    return Err(too_large());
                }
            }
            *body = Body::from(bytes);
            Ok(room)
        };
        let received = timeout(BODY_TIMEOUT, receiving).await;
        received.map_err(|_| RegistryError::new(408, "The request was not received in time"))?
    }
}

/// Reads and discards the body of a request, and then returns the error.
async fn refuse(mut body: Body, error: RegistryError) -> Response {
    let discarding = async { while let Some(Ok(_)) = body.frame().await {} };
    // After the timeout the connection is closed.
    let _ = timeout(DISCARD_TIMEOUT, discarding).await;
    error.into_response()
}
