//! Sends requests to the workers of one Connect cluster, and says in plain words why one has failed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use axum::http::{Method, Request, Response, StatusCode};
use klamm_client::describe_tls_error;
use klamm_registry::client::RegistryAddress;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::task::spawn_blocking;
use ureq::{Agent, AsSendBody, Body};

use crate::connect::messages::{
    ActiveTopics, CLASS, Config, Connector, Definition, Info, Offsets, PartitionOffset, Plugin, Status,
    Validation,
};
use crate::html::text::urlencoded;

/// How long a page waits for a worker.
const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a check or a change may take. A worker gives up after 90 seconds, and then says what it waited for.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(100);
/// The largest response that is read, in MiB. That is enough for several thousand connectors.
const RESPONSE_MIB_MAX: u64 = 32;

/// The parameter that forbids a worker to pass a request on to another one.
const NOT_FORWARDED: &str = "forward=false";

/// Why a request to Connect failed.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum ConnectError {
    #[error("the Connect worker at {url} does not answer: {reason}")]
    Unreachable { url: String, reason: String },
    #[error("the Connect workers are rebalancing or starting: {message}")]
    Rebalancing { message: String },
    #[error("the Connect worker at {url} does not accept the console's credentials")]
    Login { url: String },
    #[error("Connect rejected the request: {message}")]
    Rejected { status: u16, message: String },
    #[error("the response of the Connect worker at {url} is larger than {RESPONSE_MIB_MAX} MiB")]
    TooLarge { url: String },
    /// The parser's message is left out, since it may quote a secret.
    #[error("the server at {url} does not answer as a Connect worker")]
    NotConnect { url: String },
    #[error(
        "this Connect worker rejects the name in its addresses, as Kafka 4 does if it has a slash, a backslash or a \
         percent sign"
    )]
    Unaddressable,
    #[error(
        "none of the console's Connect workers can do this itself, and with this name another worker could be asked \
         to change the wrong connector"
    )]
    NotForwarded,
}

impl ConnectError {
    /// Whether the same request may succeed in a moment.
    pub(crate) fn is_passing(&self) -> bool {
        matches!(
            self,
            Self::Unreachable { .. }
                | Self::Rebalancing { .. }
                | Self::NotConnect { .. }
                | Self::Rejected { status: 500.., .. }
        )
    }

    /// The status of the worker's response, if that has told what became of the request.
    pub(crate) fn worker_status(&self) -> Option<u16> {
        match self {
            Self::Rebalancing { .. } | Self::NotForwarded => Some(409),
            Self::Login { .. } => Some(401),
            Self::Unaddressable => Some(400),
            Self::Rejected { status, .. } => Some(*status),
            Self::Unreachable { .. } | Self::TooLarge { .. } | Self::NotConnect { .. } => None,
        }
    }

    /// The status of the page that shows the error.
    pub(crate) fn status(&self) -> StatusCode {
        match self {
            Self::Rejected { status: 404, .. } => StatusCode::NOT_FOUND,
            Self::Rejected { status: ..500, .. } | Self::Unaddressable => StatusCode::BAD_REQUEST,
            Self::NotForwarded => StatusCode::CONFLICT,
            Self::Rebalancing { .. } => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::BAD_GATEWAY,
        }
    }

    pub(crate) fn advice(&self) -> &'static str {
        match self {
            Self::Unreachable { .. } => "Is the worker running, and does it reach the cluster?",
            Self::Rebalancing { .. } => "This usually ends within seconds.",
            Self::Login { .. } => {
                "Give the console the worker's login: --connect https://USER:PASSWORD@HOST:PORT."
            }
            Self::Rejected { status: 500.., .. } => "The worker's log may say more.",
            Self::Rejected { .. } | Self::Unaddressable => "Nothing was changed.",
            Self::NotForwarded => {
                "Nothing was changed. Name all workers after --connect, or try again after a rebalance."
            }
            Self::TooLarge { .. } => "Check the address after --connect.",
            Self::NotConnect { .. } => {
                "The worker may be starting. If this stays, check the address after --connect."
            }
        }
    }

    /// Rewrites the part of the message that the worker has written.
    pub(crate) fn map_message(mut self, rewrite: impl FnOnce(&str) -> String) -> Self {
        if let Self::Rebalancing { message } | Self::Rejected { message, .. } = &mut self {
            *message = rewrite(message);
        }
        self
    }

    fn of_response(url: String, status: u16, body: &[u8]) -> Self {
        #[derive(Deserialize)]
        struct Problem {
            message: Option<String>,
        }
        let problem = serde_json::from_slice::<Problem>(body).ok();
        // Until Connect has started, the worker's web server answers with HTML.
        let has_no_api = status == 404 && problem.is_none();
        let message =
            problem.and_then(|problem| problem.message).unwrap_or_else(|| format!("HTTP status {status}"));
        // Status 409 means a rebalance, unless the name is taken. Status 500 means one if the worker has
        // timed out while it was joining its cluster.
        let is_rebalancing = (status == 409 && !message.contains("already exists"))
            || (status == 500 && message.contains("ensuring membership in the cluster"))
            || status == 503;
        // Kafka 4.3.1 sends these words in HTML, and 4.3.2 in JSON.
        let says = |words: &str| String::from_utf8_lossy(body).contains(words);
        match status {
            401 => Self::Login { url },
            400 if says("Ambiguous URI") || says("Suspicious Path") => Self::Unaddressable,
            _ if has_no_api => Self::NotConnect { url },
            _ if is_rebalancing => Self::Rebalancing { message },
            _ => Self::Rejected { status, message },
        }
    }
}

/// A request of the REST API.
#[derive(Clone)]
pub(crate) struct Call {
    pub(crate) method: Method,
    pub(crate) path: String,
    pub(crate) body: Option<Value>,
}

impl Call {
    /// A request for a connector. `rest` follows its name in the path.
    ///
    /// A worker that passes a change on to the leader does not encode the name again, so the leader reads
    /// `orders;eu` as `orders`, and `%41` as `A`. A change of such a name must not be passed on.
    pub(crate) fn on(method: Method, name: &str, rest: &str) -> Self {
        let mut path = format!("/connectors/{}{rest}", urlencoded(name));
        let is_misread = name.contains([';', '%', '/', '\\']) || matches!(name, "." | "..");
        if is_misread && method != Method::GET {
            path.extend([if rest.contains('?') { "&" } else { "?" }, NOT_FORWARDED]);
        }
        Self { method, path, body: None }
    }

    fn get(path: impl Into<String>) -> Self {
        Self { method: Method::GET, path: path.into(), body: None }
    }
}

/// The workers of a Connect cluster, of which each serves all requests. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Workers(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    address: RegistryAddress,
    /// The index of the worker that responded last.
    preferred: AtomicUsize,
    agent: Agent,
}

impl Workers {
    pub(crate) fn new(address: RegistryAddress) -> Self {
        // Requests carry secrets, so neither a proxy nor a redirect may take them elsewhere.
        let config = Agent::config_builder().http_status_as_error(false).max_redirects(0).proxy(None);
        let agent = address.trust().agent(config);
        Self(Arc::new(Shared { address, preferred: AtomicUsize::new(0), agent }))
    }

    /// The address in use, and whether it has a login.
    pub(crate) fn url(&self) -> (&str, bool) {
        let (url, authorization) = self.0.address.nodes()[self.0.preferred.load(Ordering::Relaxed)];
        (url, authorization.is_some())
    }

    /// All connectors that a worker has started. A worker answers this from memory, also during a rebalance.
    pub(crate) async fn connectors(&self) -> Result<BTreeMap<String, Connector>, ConnectError> {
        self.read(Call::get("/connectors?expand=status&expand=info")).await
    }

    /// The settings of a connector, if it exists.
    pub(crate) async fn config(&self, name: &str) -> Result<Option<Config>, ConnectError> {
        // The address without a name is that of the list.
        if name.is_empty() {
            return Ok(None);
        }
        let info: Option<Info> = found(self.read(Call::on(Method::GET, name, "")).await)?;
        Ok(info.map(Info::into_config))
    }

    /// A connector has no status until a worker has started it.
    pub(crate) async fn status(&self, name: &str) -> Result<Option<Status>, ConnectError> {
        if name.is_empty() {
            return Ok(None);
        }
        found(self.read(Call::on(Method::GET, name, "/status")).await)
    }

    /// The topics that a connector has used. This fails if the workers do not track them.
    pub(crate) async fn topics(&self, name: &str) -> Result<Vec<String>, ConnectError> {
        let all: BTreeMap<String, ActiveTopics> = self.read(Call::on(Method::GET, name, "/topics")).await?;
        Ok(all.into_values().flat_map(|active| active.topics).collect())
    }

    pub(crate) async fn offsets(&self, name: &str) -> Result<Vec<PartitionOffset>, ConnectError> {
        self.read(Call::on(Method::GET, name, "/offsets")).await.map(|all: Offsets| all.offsets)
    }

    pub(crate) async fn plugins(&self) -> Result<Vec<Plugin>, ConnectError> {
        self.read(Call::get("/connector-plugins")).await
    }

    /// The settings that a connector, a converter, a transformation or a predicate defines (KIP-769).
    pub(crate) async fn definitions(&self, class: &str) -> Result<Vec<Definition>, ConnectError> {
        self.read(Call::get(format!("/connector-plugins/{}/config", urlencoded(class)))).await
    }

    /// Has the plug-in check the settings. It may connect to the systems that they name.
    pub(crate) async fn validate(&self, config: &Config) -> Result<Validation, ConnectError> {
        let class = config.get(CLASS).map_or("", String::as_str);
        let path = format!("/connector-plugins/{}/config/validate", urlencoded(class));
        self.read(Call { method: Method::PUT, path, body: Some(json!(config)) }).await
    }

    /// Makes a change. A second worker gets it only if the first has refused it, since a request without a
    /// response may have taken effect.
    pub(crate) async fn change(&self, call: Call) -> Result<(), ConnectError> {
        let first = self.0.preferred.load(Ordering::Relaxed);
        if !call.path.ends_with(NOT_FORWARDED) {
            return self.send(first, call, |_| Some(())).await;
        }
        let count = self.0.address.nodes().len();
        for index in (first..count).chain(0..first) {
            // A worker that is down must not end the search with an unknown result.
            if index != first && self.send(index, Call::get("/"), |_| Some(())).await.is_err() {
                continue;
            }
            match self.send(index, call.clone(), |_| Some(())).await {
                // This is how a worker refuses what is another one's to do.
                Err(ConnectError::Rebalancing { .. }) => {}
                result => return result,
            }
        }
        Err(ConnectError::NotForwarded)
    }

    /// Sends a request that changes nothing to one worker after the other, until one responds.
    async fn read<T: DeserializeOwned + Send + 'static>(&self, call: Call) -> Result<T, ConnectError> {
        let count = self.0.address.nodes().len();
        let first = self.0.preferred.load(Ordering::Relaxed);
        let mut index = first;
        loop {
            let result = self.send(index, call.clone(), |body| serde_json::from_slice(body).ok()).await;
            if !matches!(result, Err(ConnectError::Unreachable { .. })) {
                self.0.preferred.store(index, Ordering::Relaxed);
                return result;
            }
            index = (index + 1) % count;
            if index == first {
                return result;
            }
        }
    }

    /// Large responses take long to parse, so that happens on the blocking thread too.
    async fn send<T: Send + 'static>(
        &self,
        index: usize,
        call: Call,
        parse: fn(&[u8]) -> Option<T>,
    ) -> Result<T, ConnectError> {
        let url = self.0.address.nodes()[index].0.to_owned();
        let shared = Arc::clone(&self.0);
        let exchange = spawn_blocking(move || {
            let body = shared.exchange(index, call)?;
            parse(&body)
                .ok_or_else(|| ConnectError::NotConnect { url: shared.address.nodes()[index].0.to_owned() })
        });
        exchange
            .await
            .unwrap_or_else(|error| Err(ConnectError::Unreachable { url, reason: error.to_string() }))
    }
}

impl Shared {
    /// Returns the body of a successful response.
    fn exchange(&self, index: usize, call: Call) -> Result<Vec<u8>, ConnectError> {
        let (url, authorization) = self.address.nodes()[index];
        let timeout = if call.method == Method::GET { READ_TIMEOUT } else { CHANGE_TIMEOUT };
        let has_body = matches!(call.method, Method::PUT | Method::POST | Method::PATCH);
        let body = has_body.then(|| call.body.map(|body| body.to_string()).unwrap_or_default());
        let mut request = Request::builder()
            .method(call.method)
            .uri(format!("{url}{}", call.path))
            .header("accept", "application/json")
            .header("content-type", "application/json");
        if let Some(authorization) = authorization {
            request = request.header("authorization", authorization);
        }
        let run = || {
            let mut response = match body {
                Some(body) => self.run(request.body(body)?, timeout)?,
                None => self.run(request.body(())?, timeout)?,
            };
            let body = response.body_mut().with_config().limit(RESPONSE_MIB_MAX << 20).read_to_vec()?;
            Ok::<_, ureq::Error>((response.status(), body))
        };
        let url = url.to_owned();
        match run() {
            Ok((status, body)) if status.is_success() => Ok(body),
            Ok((status, body)) => Err(ConnectError::of_response(url, status.as_u16(), &body)),
            Err(ureq::Error::BodyExceedsLimit(_)) => Err(ConnectError::TooLarge { url }),
            Err(ureq::Error::Timeout(_)) => {
                let reason = format!("no response within {} seconds", timeout.as_secs());
                Err(ConnectError::Unreachable { url, reason })
            }
            Err(error) => Err(ConnectError::Unreachable { url, reason: describe_tls_error(&error) }),
        }
    }

    fn run(
        &self,
        request: Request<impl AsSendBody>,
        timeout: Duration,
    ) -> Result<Response<Body>, ureq::Error> {
        self.agent.run(self.agent.configure_request(request).timeout_global(Some(timeout)).build())
    }
}

fn found<T>(result: Result<T, ConnectError>) -> Result<Option<T>, ConnectError> {
    match result {
        Err(ConnectError::Rejected { status: 404, .. }) => Ok(None),
        result => result.map(Some),
    }
}
