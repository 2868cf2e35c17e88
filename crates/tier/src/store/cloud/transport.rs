//! HTTP/1.1 for `object_store`, on hyper and rustls. It follows no redirect and uses no proxy.

use std::error::Error;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use http::{StatusCode, header};
use http_body_util::{BodyExt, Limited};
use hyper::body::{Body, Frame, Incoming, SizeHint};
use hyper_util::client::legacy::Client;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse,
    HttpResponseBody, HttpService,
};
use rustls::ClientConfig;

use super::connector::Connector;
use crate::store::progress::Progress;

/// The size of the parts in which a request's body is sent. Each counts as progress.
const SLICE_BYTES: usize = 64 << 10;
/// How many bytes may still be in the socket's buffer after the last was written: Linux's default limit.
const BUFFERED_BYTES_MAX: u64 = 4 << 20;
/// Idle connections are closed before the 20 s after which S3 closes them. Otherwise a request that is just
/// being sent could fail.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);
const ERROR_BODY_BYTES_MAX: usize = 16 << 10;
const MESSAGE_CHARS_MAX: usize = 300;
const USER_AGENT: &str = concat!("klamm/", env!("CARGO_PKG_VERSION"));

/// A request that did not succeed. The text has only the host of its URL, since a query may hold a secret.
#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    #[error("{host}: {reason}")]
    NoResponse { host: String, reason: String },
    #[error("{host} answers {}", describe(*status, code, message))]
    Refused { host: String, status: StatusCode, code: String, message: String },
}

impl Failure {
    /// Whether the store is overloaded or has a fault of its own, so that the same request may succeed later.
    pub(super) fn is_transient_refusal(&self) -> bool {
        matches!(self, Self::Refused { status, .. } if matches!(status.as_u16(), 408 | 429 | 500 | 502..=504))
    }
}

fn describe(status: StatusCode, code: &str, message: &str) -> String {
    match (code, message) {
        ("", "") => status.to_string(),
        ("", detail) | (detail, "") => format!("{status}: {detail}"),
        _ => format!("{} {code}: {message}", status.as_u16()),
    }
}

/// A pool of connections. Clones share it.
#[derive(Clone, Debug)]
pub(super) struct Transport(Client<Connector, Sliced>);

impl Transport {
    /// Creates an empty pool. Without `tls`, only `http://` works.
    pub(super) fn new(tls: Option<Arc<ClientConfig>>) -> Self {
        let mut builder = Client::builder(TokioExecutor::new());
        builder.pool_timer(TokioTimer::new()).pool_idle_timeout(IDLE_TIMEOUT);
        Self(builder.build(Connector::new(tls)))
    }
}

impl HttpConnector for Transport {
    fn connect(&self, _options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

/// Turns every status except success into a [`Failure`], so that errors have one form in all clouds.
#[async_trait]
impl HttpService for Transport {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let host = request.uri().authority().map(ToString::to_string).unwrap_or_default();
        request.headers_mut().insert(header::USER_AGENT, header::HeaderValue::from_static(USER_AGENT));
        let progress = Progress::current();
        let request =
            request.map(|body| Sliced { body, rest: Bytes::new(), sent: 0, progress: progress.clone() });
        let response = self.0.request(request).await.map_err(|error| no_response(&host, &error))?;
        progress.note();
        if !response.status().is_success() {
            return Err(HttpError::new(HttpErrorKind::Unknown, refusal(host, response).await));
        }
        Ok(response.map(|body| {
            let body = body.map_frame(move |frame| {
                progress.note();
                frame
            });
            HttpResponseBody::new(body.map_err(move |error| no_response(&host, &error)))
        }))
    }
}

fn no_response(host: &str, error: &(dyn Error + 'static)) -> HttpError {
    let root = std::iter::successors(Some(error), |error| (*error).source()).last().unwrap_or(error);
    HttpError::new(
        HttpErrorKind::Unknown,
        Failure::NoResponse { host: host.to_owned(), reason: root.to_string() },
    )
}

async fn refusal(host: String, response: http::Response<Incoming>) -> Failure {
    let (head, body) = response.into_parts();
    let body = Limited::new(body, ERROR_BODY_BYTES_MAX).collect().await.map(|body| body.to_bytes());
    let body = String::from_utf8_lossy(body.as_deref().unwrap_or_default());
    let header = |name| head.headers.get(name)?.to_str().ok();
    let json: serde_json::Value = serde_json::from_str(&body).unwrap_or_default();
    let code = element(&body, "Code").or(header("x-ms-error-code")).or(json["error"].as_str());
    let message = match header("x-amz-bucket-region").filter(|_| head.status.is_redirection()) {
        Some(region) => format!("the bucket is in the region {region}; set klamm.remote.region"),
        None => shown(element(&body, "Message").or(json["error_description"].as_str())),
    };
    Failure::Refused { host, status: head.status, code: shown(code), message }
}

fn element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    Some(xml.split_once(&format!("<{name}>"))?.1.split_once('<')?.0)
}

/// Returns the first line of a server's text. Later lines have ids and times, which would make each error
/// look new.
fn shown(text: Option<&str>) -> String {
    text.unwrap_or_default().trim().chars().take_while(|c| !c.is_control()).take(MESSAGE_CHARS_MAX).collect()
}

/// A request's body in small parts. hyper asks for the next part when the socket has taken earlier ones, which
/// shows that the upload advances.
struct Sliced {
    body: HttpRequestBody,
    /// What is left of the last frame of `body`.
    rest: Bytes,
    sent: u64,
    progress: Progress,
}

impl Body for Sliced {
    type Data = Bytes;
    type Error = HttpError;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, HttpError>>> {
        let this = self.get_mut();
        while this.rest.is_empty() {
            let Some(frame) = ready!(Pin::new(&mut this.body).poll_frame(context)?) else {
                return Poll::Ready(None);
            };
            this.rest = frame.into_data().unwrap_or_default();
        }
        let slice = this.rest.split_to(this.rest.len().min(SLICE_BYTES));
        this.sent += slice.len() as u64;
        this.progress.allow_for(this.sent.min(BUFFERED_BYTES_MAX));
        Poll::Ready(Some(Ok(Frame::data(slice))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.rest.len() as u64 + self.body.size_hint().lower())
    }
}
