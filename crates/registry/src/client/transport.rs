//! Sends HTTP requests to a registry, repeats them after server errors, and tries another node if one does
//! not respond.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use klamm_client::describe_tls_error;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep};
use ureq::Agent;
use ureq::http::{Method, Request};

use super::address::{LoginSource, RegistryAddress};

/// The pause before a request is repeated after a server error, which may be temporary.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// The largest response that is read.
const RESPONSE_BYTES_MAX: u64 = 256 << 20;

/// Why a request to the registry failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    #[error("the schema registry at {url} does not answer: {reason}")]
    Unreachable { url: String, reason: String },
    #[error("the schema registry rejected the request: {message}")]
    Rejected { status: u16, code: u32, message: String },
    #[error("the server at {url} does not answer as a schema registry: {reason}")]
    NotRegistry { url: String, reason: String },
    /// The registry has the schema, but this program cannot parse it.
    #[error("the registry's schema cannot be used: {reason}")]
    Unusable { reason: String },
}

impl RequestError {
    pub fn is_not_found(&self) -> bool {
        matches!(self, Self::Rejected { status: 404, .. })
    }

    pub(super) fn unusable(reason: impl ToString) -> Self {
        Self::Unusable { reason: reason.to_string() }
    }
}

#[derive(Deserialize)]
struct Problem {
    #[serde(default)]
    error_code: u32,
    message: String,
}

/// A client of a registry. Cheap to clone.
#[derive(Clone, Debug)]
pub struct RegistryClient(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    /// The registry's nodes. There is at least one.
    nodes: Vec<RegistryAddress>,
    /// The index of the node that responded last.
    preferred: AtomicUsize,
    agent: Agent,
    timeout: Duration,
}

impl RegistryClient {
    /// Creates a client whose requests may each take `timeout`.
    pub fn new(mut address: RegistryAddress, timeout: Duration) -> Self {
        let others = std::mem::take(&mut address.others);
        // No proxy is used if the cluster's login is sent without TLS. A proxy could read the login, even if
        // the registry is on this machine.
        let is_readable =
            |node: &RegistryAddress| node.login_source == LoginSource::Cluster && !node.has_tls();
        let has_readable_login = others.iter().chain([&address]).any(is_readable);
        Self::from_nodes(
            address,
            others,
            timeout,
            ureq::Proxy::try_from_env().filter(|_| !has_readable_login),
        )
    }

    /// Creates a client of several nodes. The trusted certificates of `first` apply to all of them.
    pub(super) fn from_nodes(
        first: RegistryAddress,
        mut nodes: Vec<RegistryAddress>,
        timeout: Duration,
        proxy: Option<ureq::Proxy>,
    ) -> Self {
        let config =
            Agent::config_builder().timeout_global(Some(timeout)).http_status_as_error(false).proxy(proxy);
        let agent = first.trust.agent(config);
        nodes.insert(0, first);
        Self(Arc::new(Shared { nodes, preferred: AtomicUsize::new(0), agent, timeout }))
    }

    /// The address in use, without the login.
    pub fn url(&self) -> &str {
        &self.0.nodes[self.0.preferred.load(Ordering::Relaxed)].url
    }

    pub(super) async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, RequestError> {
        self.parse(&self.send(Method::GET, path, None).await?)
    }

    pub(super) fn parse<T: DeserializeOwned>(&self, response: &str) -> Result<T, RequestError> {
        serde_json::from_str(response).map_err(|error| RequestError::NotRegistry {
            url: self.url().to_owned(),
            reason: error.to_string(),
        })
    }

    /// Returns the body of a successful response. A deletion is sent only once, since a second one would
    /// report that there is nothing to delete.
    pub(super) async fn send(
        &self,
        method: Method,
        path: &str,
        body: Option<String>,
    ) -> Result<String, RequestError> {
        let Shared { nodes, preferred, timeout, .. } = &*self.0;
        let deadline = Instant::now() + *timeout;
        let mut index = preferred.load(Ordering::Relaxed);
        let mut untried = nodes.len() - 1;
        loop {
            let result = self.send_to(&nodes[index], method.clone(), path, body.clone()).await;
            match &result {
                Err(_) if method == Method::DELETE => return result,
                Err(RequestError::Unreachable { .. }) if untried > 0 => untried -= 1,
                Err(RequestError::Rejected { status: 500 | 502..=504, .. }) if Instant::now() < deadline => {
                    untried = nodes.len() - 1;
                    sleep(RETRY_INTERVAL).await;
                }
                _ => {
                    preferred.store(index, Ordering::Relaxed);
                    return result;
                }
            }
            index = (index + 1) % nodes.len();
        }
    }

    async fn send_to(
        &self,
        node: &RegistryAddress,
        method: Method,
        path: &str,
        body: Option<String>,
    ) -> Result<String, RequestError> {
        let mut request = Request::builder().method(method).uri(format!("{}{path}", node.url));
        let address = node.clone();
        let agent = self.0.agent.clone();
        let exchange = tokio::task::spawn_blocking(move || {
            if let Some(authorization) = address.current_authorization() {
                request = request.header("authorization", authorization);
            }
            let mut response = match body {
                Some(body) => agent.run(
                    request.header("content-type", "application/vnd.schemaregistry.v1+json").body(body)?,
                )?,
                None => agent.run(request.body(())?)?,
            };
            let text = response.body_mut().with_config().limit(RESPONSE_BYTES_MAX).read_to_string()?;
            Ok::<_, ureq::Error>((response.status().as_u16(), text))
        });
        let unreachable = |reason: String| RequestError::Unreachable { url: node.url.clone(), reason };
        let response = exchange.await.map_err(|error| unreachable(error.to_string()))?;
        let (status, text) = response.map_err(|error| unreachable(describe_tls_error(&error)))?;
        if (200..300).contains(&status) {
            return Ok(text);
        }
        if status == 401 && node.login_source == LoginSource::Withheld {
            let message = format!(
                "it needs a login, and the password is not sent to {} without TLS; give the registry an https:// address",
                node.url
            );
            return Err(RequestError::Rejected { status, code: 401, message });
        }
        let problem = serde_json::from_str(&text)
            .unwrap_or_else(|_| Problem { error_code: 0, message: format!("HTTP status {status}") });
        Err(RequestError::Rejected { status, code: problem.error_code, message: problem.message })
    }
}

/// Percent-encodes a name for a segment of a path or a value of a query. Only letters, digits, `-` and `_` stay.
pub fn encoded(name: &str) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_');
    utf8_percent_encode(name, ESCAPED).to_string()
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader, Write as _};
    use std::net::TcpListener;

    use super::*;

    /// A node that answers its requests with these statuses. With 0 it closes the connection.
    fn node(statuses: &'static [u16]) -> RegistryAddress {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        std::thread::spawn(move || {
            for status in statuses {
                let (mut stream, _) = listener.accept().unwrap();
                BufReader::new(&stream).lines().find(|line| line.as_ref().unwrap().is_empty());
                if *status != 0 {
                    write!(stream, "HTTP/1.1 {status} -\r\nContent-Length: 1\r\nConnection: close\r\n\r\n7")
                        .unwrap();
                }
            }
        });
        url.parse().unwrap()
    }

    #[tokio::test]
    async fn the_next_node_is_tried_unless_a_deletion_may_have_happened() {
        let nodes = vec![node(&[200, 0, 200]), node(&[200])];
        let client = RegistryClient::from_nodes(node(&[0]), nodes, Duration::from_secs(60), None);
        assert_eq!(client.get::<u8>("/").await, Ok(7));
        let deletion = client.send(Method::DELETE, "/", None).await;
        assert!(matches!(deletion, Err(RequestError::Unreachable { .. })), "{deletion:?}");
    }

    #[tokio::test]
    async fn a_server_error_is_retried_and_a_refusal_is_not() {
        let client = RegistryClient::from_nodes(
            node(&[500, 200, 409, 200]),
            Vec::new(),
            Duration::from_secs(60),
            None,
        );
        assert_eq!(client.get::<u8>("/").await, Ok(7));
        assert!(matches!(client.get::<u8>("/").await, Err(RequestError::Rejected { status: 409, .. })));
    }
}
