//! HTTP/1.1 for `object_store`, on hyper and rustls. It follows no redirect and uses no proxy.

use std::error::Error;
use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use async_trait::async_trait;
use futures_util::future::BoxFuture;
use http::{StatusCode, Uri, header};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::{Connected, Connection, HttpConnector as TcpConnector};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse,
    HttpResponseBody, HttpService,
};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use tower_service::Service;

use crate::config::location::{host_of, is_loopback};

/// The time limit for the name lookup, TCP and TLS together.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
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

fn describe(status: StatusCode, code: &str, message: &str) -> String {
    match (code, message) {
        ("", "") => status.to_string(),
        ("", detail) | (detail, "") => format!("{status}: {detail}"),
        _ => format!("{} {code}: {message}", status.as_u16()),
    }
}

/// A pool of connections. Clones share it.
#[derive(Clone, Debug)]
pub(super) struct Transport(Client<Connector, HttpRequestBody>);

impl Transport {
    /// Creates an empty pool. Without `tls`, only `http://` works.
    pub(super) fn new(tls: Option<Arc<ClientConfig>>) -> Self {
        let mut tcp = TcpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        let mut builder = Client::builder(TokioExecutor::new());
        builder.pool_timer(TokioTimer::new()).pool_idle_timeout(IDLE_TIMEOUT);
        Self(builder.build(Connector { tcp, tls: tls.map(TlsConnector::from) }))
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
        let response = self.0.request(request).await.map_err(|error| no_response(&host, &error))?;
        if !response.status().is_success() {
            return Err(HttpError::new(HttpErrorKind::Unknown, refusal(host, response).await));
        }
        Ok(response.map(|body| HttpResponseBody::new(body.map_err(move |error| no_response(&host, &error)))))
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

trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Socket for T {}

impl Connection for Box<dyn Socket> {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}

#[derive(Clone)]
struct Connector {
    tcp: TcpConnector,
    tls: Option<TlsConnector>,
}

impl Connector {
    async fn open(mut self, uri: Uri) -> io::Result<Box<dyn Socket>> {
        if cfg!(test) && !is_loopback(&uri) {
            return Err(io::Error::other("tests connect only to loopback"));
        }
        let stream = self.tcp.call(uri.clone()).await.map_err(|error| match error.source() {
            Some(cause) => io::Error::other(cause.to_string()),
            None => io::Error::other(error),
        })?;
        let stream = stream.into_inner();
        if uri.scheme_str() != Some("https") {
            return Ok(Box::new(stream));
        }
        let tls = self.tls.ok_or_else(|| io::Error::other("no certificates are trusted"))?;
        let name = ServerName::try_from(host_of(&uri).to_owned()).map_err(io::Error::other)?;
        let secured = tls.connect(name, stream).await;
        Ok(Box::new(secured.map_err(|error| io::Error::other(format!("TLS failed: {error}")))?))
    }
}

impl Service<Uri> for Connector {
    type Response = TokioIo<Box<dyn Socket>>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let opening = self.clone().open(uri);
        Box::pin(async move {
            let late = |_| io::Error::other(format!("no connection within {} s", CONNECT_TIMEOUT.as_secs()));
            tokio::time::timeout(CONNECT_TIMEOUT, opening).await.map_err(late)?.map(TokioIo::new)
        })
    }
}
