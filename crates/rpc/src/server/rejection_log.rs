//! Logs calls that are rejected because they are malformed or meant for another node.

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use http::{Request, Response};
use klamm_types::BrokerId;
use tonic::{Code, Status};
use tower_layer::Layer;
use tower_service::Service;

use crate::{LinkPeer, LogLimiter};

/// The minimum time between two log lines of one kind.
const INTERVAL: Duration = Duration::from_secs(10);
/// The maximum length in characters of logged text from a peer.
const TEXT_LEN_MAX: usize = 200;
/// What tonic reports for a call that was cancelled between its headers and its message, as when its deadline passes.
const CANCELLED_BEFORE_MESSAGE: &str = "Missing request message.";

/// Logs a rejected call that was malformed, or came from or was meant for another node: one line per kind in ten
/// seconds, with the number of suppressed ones. Normal rejections (not the active controller, overloaded, too late)
/// are not logged.
///
/// Clones share the limit.
#[derive(Clone, Debug)]
pub struct RejectionLog {
    budgets: Arc<Budgets>,
}

#[derive(Debug)]
struct Budgets {
    malformed: LogLimiter,
    misdirected: LogLimiter,
}

impl Default for RejectionLog {
    fn default() -> Self {
        Self::new()
    }
}

impl RejectionLog {
    pub fn new() -> Self {
        let budgets =
            Budgets { malformed: LogLimiter::new(INTERVAL), misdirected: LogLimiter::new(INTERVAL) };
        Self { budgets: Arc::new(budgets) }
    }

    /// Records that `call` from `peer`, which identified itself as `node`, was rejected with `status`.
    pub fn note(&self, call: &str, peer: Option<SocketAddr>, node: Option<BrokerId>, status: &Status) {
        if status.code() == Code::Internal && status.message() == CANCELLED_BEFORE_MESSAGE {
            return;
        }
        let Some(is_malformed) = is_malformed(status.code()) else { return };
        let budget = if is_malformed { &self.budgets.malformed } else { &self.budgets.misdirected };
        let Some(held_back) = budget.take() else { return };
        let peer = peer.map_or_else(|| "unknown".to_owned(), |peer| peer.to_string());
        let node = node.map_or_else(|| "unknown".to_owned(), |node| node.to_string());
        let (call, reason) = (cut(call), cut(status.message()));
        if is_malformed {
            tracing::warn!(%peer, %node, call, reason, held_back, "rejected invalid call from another node");
        } else {
            tracing::warn!(%peer, %node, call, reason, held_back, "rejected call from or for the wrong node");
        }
    }
}

fn cut(text: &str) -> String {
    text.chars().take(TEXT_LEN_MAX).collect()
}

/// Whether the status means that a call was malformed (true), or that it came from or was meant for another node
/// (false). `None` for everything that can happen between working nodes.
const fn is_malformed(code: Code) -> Option<bool> {
    match code {
        Code::InvalidArgument
        | Code::OutOfRange
        | Code::Unimplemented
        | Code::Internal => Some(true),
        Code::PermissionDenied | Code::Unauthenticated | Code::NotFound | Code::DataLoss => Some(false),
        Code::Ok
        | Code::Cancelled
        // How a service sees a broken connection.
        | Code::Unknown
        | Code::DeadlineExceeded
        | Code::AlreadyExists
        | Code::ResourceExhausted
        | Code::FailedPrecondition
        | Code::Aborted
        | Code::Unavailable => None,
    }
}

impl<S> Layer<S> for RejectionLog {
    type Service = Observed<S>;

    fn layer(&self, inner: S) -> Observed<S> {
        Observed { inner, rejections: self.clone() }
    }
}

/// Wraps services to record calls that they reject before responding. A service must record errors within a stream
/// itself.
#[derive(Clone, Debug)]
pub struct Observed<S> {
    inner: S,
    rejections: RejectionLog,
}

impl<S, B, T> Service<Request<B>> for Observed<S>
where
    S: Service<Request<B>, Response = Response<T>>,
    S::Future: Send + 'static,
{
    type Response = Response<T>;
    type Error = S::Error;
    type Future = Pin<Box<dyn Future<Output = Result<Response<T>, S::Error>> + Send>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        let peer = request.extensions().get::<LinkPeer>().and_then(|peer| peer.address);
        let call = request.uri().clone();
        let rejections = self.rejections.clone();
        let answering = self.inner.call(request);
        Box::pin(async move {
            let answer = answering.await?;
            // A response with messages has its status at the end.
            if answer.headers().contains_key("grpc-status")
                && let Some(status) = Status::from_header_map(answer.headers())
            {
                rejections.note(call.path(), peer, None, &status);
            }
            Ok(answer)
        })
    }
}
