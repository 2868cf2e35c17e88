//! `/metrics`, `/metrics/clients`, `/livez`, `/readyz` and `/metadata` over HTTP/1.1.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use crate::tasks;

/// Connections at a time; more wait to be accepted.
const CONNECTIONS_MAX: usize = 32;
/// How long a request's head may take.
const HEAD_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum lifetime of a connection; scrapers reconnect.
const CONNECTION_MAX: Duration = Duration::from_secs(60);
/// The pause after a failed `accept`.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// How many partitions get series of their own, unless the request asks for another number.
const PARTITIONS_DEFAULT: usize = 1_000;

/// The data of a node that the admin listener serves.
pub trait NodeView: Send + Sync + 'static {
    /// All metrics in the text format of `OpenMetrics`, with details of up to `partitions_max` partitions.
    fn metrics(&self, partitions_max: usize) -> String;

    /// The metrics that clients have pushed, in Prometheus' text format; `None` if the node collects none.
    fn client_metrics(&self) -> Option<String> {
        None
    }

    /// Whether the process works, and the reason, as a line.
    fn liveness(&self) -> (bool, String);

    /// Whether the node can do its work now, and why not, as lines.
    fn readiness(&self) -> (bool, String);

    /// The metadata offset that the broker has applied, and a digest of its image, as a line; `None` if the
    /// node is not a broker. At the same offset, all nodes have the same digest.
    fn metadata(&self) -> Option<String>;
}

/// The bound socket.
#[derive(Debug)]
pub struct AdminListener {
    socket: TcpListener,
    address: SocketAddr,
}

impl AdminListener {
    /// A listener on a bound socket.
    ///
    /// # Errors
    /// A socket that has no address.
    pub fn of_socket(socket: TcpListener) -> std::io::Result<Self> {
        let address = socket.local_addr()?;
        Ok(Self { socket, address })
    }

    /// The bound address, with the actual port.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Serves until `shutdown`.
    pub async fn run(self, view: Arc<dyn NodeView>, shutdown: CancellationToken) {
        let connections = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        loop {
            let accepted = tokio::select! {
                biased;
                () = shutdown.cancelled() => return,
                accepted = self.accept(&connections) => accepted,
            };
            let Some((socket, permit)) = accepted else { continue };
            let view = view.clone();
            tasks::spawn(Box::pin(async move {
                serve(socket, view).await;
                drop(permit);
            }));
        }
    }

    async fn accept(
        &self,
        connections: &Arc<Semaphore>,
    ) -> Option<(TcpStream, tokio::sync::OwnedSemaphorePermit)> {
        let permit = connections.clone().acquire_owned().await.ok()?;
        match self.socket.accept().await {
            Ok((socket, _)) => Some((socket, permit)),
            Err(error) => {
                tracing::warn!(%error, "admin listener cannot accept connections");
                tokio::time::sleep(ACCEPT_PAUSE).await;
                None
            }
        }
    }
}

async fn serve(socket: TcpStream, view: Arc<dyn NodeView>) {
    let service = service_fn(move |request| {
        let view = view.clone();
        async move { Ok::<_, Infallible>(answer(&request, view).await) }
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_TIMEOUT)
        .max_buf_size(16 << 10)
        .serve_connection(TokioIo::new(socket), service);
    match tokio::time::timeout(CONNECTION_MAX, connection).await {
        Ok(Ok(())) | Err(_) => {}
        Ok(Err(error)) => tracing::debug!(%error, "admin connection ended"),
    }
}

const TEXT: HeaderValue = HeaderValue::from_static("text/plain; charset=utf-8");
const PROMETHEUS: HeaderValue = HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8");
const OPEN_METRICS: HeaderValue =
    HeaderValue::from_static("application/openmetrics-text; version=1.0.0; charset=utf-8");

const NO_CLIENT_METRICS: &str = "this needs a broker with klamm.client.metrics.export=prometheus\n";

async fn answer(request: &Request<Incoming>, view: Arc<dyn NodeView>) -> Response<Full<Bytes>> {
    if !matches!(*request.method(), Method::GET | Method::HEAD) {
        return response(StatusCode::METHOD_NOT_ALLOWED, TEXT, "only GET\n".to_owned());
    }
    let by_health = |(healthy, mut text): (bool, String)| {
        text.push('\n');
        let status = if healthy { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
        response(status, TEXT, text)
    };
    let Some(partitions_max) = partitions_max(request.uri().query()) else {
        return response(StatusCode::BAD_REQUEST, TEXT, "partitions must be a number, or all\n".to_owned());
    };
    match request.uri().path() {
        // Some metrics wait for tasks of the broker, so they are collected on a thread that may block.
        "/metrics" => match tokio::task::spawn_blocking(move || view.metrics(partitions_max)).await {
            Ok(metrics) => response(StatusCode::OK, OPEN_METRICS, metrics),
            Err(_) => response(StatusCode::INTERNAL_SERVER_ERROR, TEXT, "the node is stopping\n".to_owned()),
        },
        "/metrics/clients" => match tokio::task::spawn_blocking(move || view.client_metrics()).await {
            Ok(Some(metrics)) => response(StatusCode::OK, PROMETHEUS, metrics),
            Ok(None) | Err(_) => response(StatusCode::NOT_FOUND, TEXT, NO_CLIENT_METRICS.to_owned()),
        },
        "/livez" => by_health(view.liveness()),
        "/readyz" => by_health(view.readiness()),
        "/metadata" => match tokio::task::spawn_blocking(move || view.metadata()).await {
            Ok(Some(line)) => response(StatusCode::OK, TEXT, format!("{line}\n")),
            Ok(None) | Err(_) => response(StatusCode::NOT_FOUND, TEXT, "no broker runs here\n".to_owned()),
        },
        _ => response(
            StatusCode::NOT_FOUND,
            TEXT,
            "there are /metrics, /metrics/clients, /livez, /readyz and /metadata\n".to_owned(),
        ),
    }
}

fn response(status: StatusCode, kind: HeaderValue, body: String) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(Bytes::from(body)));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, kind);
    response
}

/// Returns `None` for an invalid value.
fn partitions_max(query: Option<&str>) -> Option<usize> {
    match query.unwrap_or_default().split('&').find_map(|pair| pair.strip_prefix("partitions=")) {
        None => Some(PARTITIONS_DEFAULT),
        Some("all") => Some(usize::MAX),
        Some(number) => number.parse().ok(),
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    struct Fixed;

    impl NodeView for Fixed {
        fn metrics(&self, _partitions_max: usize) -> String {
            "klamm_up 1\n# EOF\n".to_owned()
        }

        fn liveness(&self) -> (bool, String) {
            (true, "alive".to_owned())
        }

        fn readiness(&self) -> (bool, String) {
            (false, "broker: Fenced".to_owned())
        }

        fn metadata(&self) -> Option<String> {
            Some("offset=1".to_owned())
        }
    }

    async fn ask(address: SocketAddr, request: &str) -> String {
        let mut socket = TcpStream::connect(address).await.unwrap();
        socket.write_all(request.as_bytes()).await.unwrap();
        let mut answer = String::new();
        socket.read_to_string(&mut answer).await.unwrap();
        answer
    }

    #[tokio::test]
    async fn all_pages_are_served() {
        let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let listener = AdminListener::of_socket(socket).unwrap();
        let address = listener.address();
        let shutdown = CancellationToken::new();
        let running = tokio::spawn(listener.run(Arc::new(Fixed), shutdown.clone()));
        let get = |path: &str| format!("GET {path} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n");
        for (request, status, body) in [
            (get("/metrics"), "200", "klamm_up 1\n# EOF\n"),
            (get("/metrics?partitions=many"), "400", "partitions must be a number, or all\n"),
            (get("/metrics/clients"), "404", NO_CLIENT_METRICS),
            (get("/livez"), "200", "alive\n"),
            (get("/readyz"), "503", "broker: Fenced\n"),
            (get("/metadata"), "200", "offset=1\n"),
            (get("/other"), "404", "there are /metrics, /metrics/clients, /livez, /readyz and /metadata\n"),
            (get("/livez").replace("GET", "DELETE"), "405", "only GET\n"),
        ] {
            let response = ask(address, &request).await;
            assert!(response.starts_with(&format!("HTTP/1.1 {status} ")), "{response}");
            assert!(response.ends_with(body), "{response}");
        }
        assert!(!ask(address, "nonsense\r\n\r\n").await.contains("200 OK"));
        shutdown.cancel();
        running.await.unwrap();
        assert!(TcpStream::connect(address).await.is_err());
    }
}
