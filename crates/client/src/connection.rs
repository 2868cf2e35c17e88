//! A connection to a broker.
//!
//! Each connection has two tasks: one writes requests in the order in which they were queued, the other reads
//! responses. A request is registered with the reader before its first byte is sent, so that the reader can match
//! each response to its request. After the first error or timeout, the connection is closed and all pending requests
//! fail, since later responses can no longer be matched.

use std::io;
use std::marker::PhantomData;
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use klamm_protocol::messages::api_versions_response::ApiVersion;
use klamm_protocol::messages::{
    ApiVersionsRequest, SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
    SaslHandshakeResponse,
};
use klamm_protocol::{ApiKey, ApiMessage, ApiRequest, Encoded, ErrorCode, RequestHead, VersionRange, Writer};
use klamm_resolver::{Addresses, Resolver, Unconfirmed};
use klamm_security::Login;
use klamm_security::sasl::SaslError;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio::sync::{mpsc, oneshot};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_rustls::TlsConnector;

use crate::NodeAddress;
use crate::error::{ApiError, ClientError};
use crate::options::ClientOptions;

mod messages;
mod tasks;

pub(crate) use messages::{AnyRequest, ResponseFrame};
use tasks::{Outgoing, Pending};

/// A connection with negotiated versions. Cheap to clone; it is closed when the last clone is dropped.
#[derive(Clone, Debug)]
pub struct Connection {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    endpoint: NodeAddress,
    client_id: String,
    request_timeout: Duration,
    queue: mpsc::Sender<Outgoing>,
    next_correlation_id: AtomicI32,
    /// The APIs and versions that the broker supports, sorted by key.
    served: Vec<(ApiKey, VersionRange)>,
    /// Shortly before the broker ends the login's session, as it does when a token expires.
    usable_until: Option<Instant>,
    unconfirmed: Option<Unconfirmed>,
}

/// A queued request. Await it to get the response. If it is dropped, the request is still sent and the response is
/// ignored.
#[derive(Debug)]
#[must_use]
pub struct PendingResponse<A> {
    frame: PendingFrame,
    kind: PhantomData<fn() -> A>,
}

/// A [`PendingResponse`] of any API.
#[derive(Debug)]
struct PendingFrame {
    answer: oneshot::Receiver<Result<Bytes, ClientError>>,
    endpoint: NodeAddress,
    api: ApiKey,
    version: i16,
    deadline: Instant,
    timeout: Duration,
}

impl Connection {
    /// Connects to `endpoint` and requests the supported versions.
    pub fn open(endpoint: NodeAddress, options: &ClientOptions) -> BoxFuture<'_, Result<Self, ClientError>> {
        Box::pin(Self::connect(endpoint, options))
    }

    async fn connect(endpoint: NodeAddress, options: &ClientOptions) -> Result<Self, ClientError> {
        let rejected =
            |source: io::Error| ClientError::Connect { endpoint: endpoint.clone(), source: Arc::new(source) };
        let tokens = options.security.login.as_ref().and_then(|login| login.tokens.as_ref());
        if let Some(tokens) = tokens.cloned() {
            let refreshed = spawn_blocking(move || tokens.refresh()).await;
            match refreshed.map_err(|error| rejected(io::Error::other(error)))? {
                Ok(()) => {}
                Err(error) if error.is_temporary => return Err(rejected(io::Error::other(error))),
                Err(error) => {
                    let message = Some(error.to_string());
                    return Err(ApiError { code: ErrorCode::SaslAuthenticationFailed, message }.into());
                }
            }
        }
        let addresses = resolve(&endpoint, options).await.map_err(rejected)?;
        let deadline = Instant::now() + options.connect_timeout;
        let stream = match timeout_at(deadline, TcpStream::connect(&*addresses.sockets)).await {
            Ok(stream) => stream.map_err(rejected)?,
            Err(_) => return Err(rejected(io::ErrorKind::TimedOut.into())),
        };
        stream.set_nodelay(true).map_err(rejected)?;
        let unconfirmed = stream.peer_addr().ok().and_then(|peer| addresses.unconfirmed(peer));
        let queue = match &options.security.tls {
            None => tasks::spawn(stream.into_split(), endpoint.clone(), options),
            Some(config) => {
                let name = ServerName::try_from(endpoint.host.clone()).map_err(io::Error::other);
                let handshake = TlsConnector::from(config.clone()).connect(name.map_err(rejected)?, stream);
                let stream = timeout_at(deadline, handshake).await;
                let stream =
                    stream.map_err(|_| rejected(io::ErrorKind::TimedOut.into()))?.map_err(rejected)?;
                tasks::spawn(tokio::io::split(stream), endpoint.clone(), options)
            }
        };
        let mut shared = Shared {
            queue,
            endpoint,
            client_id: options.client_id.clone(),
            request_timeout: options.request_timeout,
            next_correlation_id: AtomicI32::new(0),
            served: Vec::new(),
            usable_until: None,
            unconfirmed,
        };
        let left = deadline.saturating_duration_since(Instant::now());
        shared.served = shared.negotiate(left).await?;
        if let Some(login) = &options.security.login {
            let session = shared.log_in(login, options.request_timeout).await;
            if let (Err(ClientError::Api(_)), Some(tokens)) = (&session, tokens) {
                tokens.on_rejected();
            }
            let lifetime = session?.filter(|_| tokens.is_some());
            shared.usable_until = lifetime.and_then(|it| Instant::now().checked_add(it / 10 * 9));
        }
        Ok(Self { shared: Arc::new(shared) })
    }

    pub fn endpoint(&self) -> &NodeAddress {
        &self.shared.endpoint
    }

    /// Whether the connection has ended, so that new requests fail at once, or must be replaced: its token is about
    /// to expire, or the broker has another IP address.
    pub fn is_closed(&self) -> bool {
        self.shared.queue.is_closed()
            || self.shared.usable_until.is_some_and(|end| end <= Instant::now())
            || self.shared.unconfirmed.as_ref().is_some_and(Unconfirmed::is_outdated)
    }

    /// The versions of `api` that both the client and the broker support, or `None` if there are none.
    pub fn versions(&self, api: ApiKey) -> Option<VersionRange> {
        let at = self.shared.served.binary_search_by_key(&api, |(key, _)| *key).ok()?;
        self.shared.served.get(at).and_then(|(_, range)| range.intersect(api.versions()))
    }

    /// All APIs and versions that the broker supports, including versions unknown to this client.
    pub fn served(&self) -> &[(ApiKey, VersionRange)] {
        &self.shared.served
    }

    /// Sends a request in the newest common version, and waits for the response until the request timeout.
    ///
    /// # Errors
    /// [`ClientError`]. Error codes in the response are not checked.
    pub async fn call<R: ApiRequest>(&self, request: &R) -> Result<R::Response, ClientError> {
        self.call_within(request, self.shared.request_timeout).await
    }

    /// Like [`call`](Self::call), but with its own timeout. For requests to which the broker may respond late.
    ///
    /// # Errors
    /// [`ClientError`]. Error codes in the response are not checked.
    pub async fn call_within<R: ApiRequest>(
        &self,
        request: &R,
        timeout: Duration,
    ) -> Result<R::Response, ClientError> {
        self.exchange(request, i16::MAX, timeout).await?.decode()
    }

    /// Sends a request in the newest common version up to `version_max`, and waits for the response.
    pub(crate) fn exchange<'a>(
        &'a self,
        request: &'a dyn AnyRequest,
        version_max: i16,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<ResponseFrame, ClientError>> {
        Box::pin(async move {
            let version = self.newest(request.key(), version_max)?;
            self.shared.call(request, version, timeout).await
        })
    }

    /// The newest version of `api` up to `max` that both the client and the broker support.
    pub fn newest(&self, api: ApiKey, max: i16) -> Result<i16, ClientError> {
        let unsupported = || ClientError::Unsupported { endpoint: self.shared.endpoint.clone(), api };
        let range = self.versions(api).ok_or_else(unsupported)?;
        if range.min() > max { Err(unsupported()) } else { Ok(range.max().min(max)) }
    }

    /// Queues a request behind earlier ones. Waits only while too many requests are pending.
    pub async fn start<R: ApiRequest>(
        &self,
        request: &R,
        version: i16,
        timeout: Duration,
    ) -> Result<PendingResponse<R::Response>, ClientError> {
        Ok(PendingResponse { frame: self.shared.start(request, version, timeout).await?, kind: PhantomData })
    }

    /// Queues a request that has no response, such as Produce with acks=0.
    pub async fn send_one_way<R: ApiRequest>(&self, request: &R, version: i16) -> Result<(), ClientError> {
        let (_, frame) = self.shared.encode(request, version)?;
        let deadline = Instant::now() + self.shared.request_timeout;
        self.shared
            .queue(Outgoing { frame, pending: None }, R::KEY, deadline, self.shared.request_timeout)
            .await
    }
}

/// One silent name server delays a lookup by 5 s, which is longer than the default connect timeout.
async fn resolve(endpoint: &NodeAddress, options: &ClientOptions) -> io::Result<Addresses> {
    let limit = options.connect_timeout.max(options.request_timeout);
    let resolved = timeout(limit, Resolver::system().resolve(&endpoint.host, endpoint.port)).await;
    resolved.map_err(|_| io::Error::new(io::ErrorKind::TimedOut, "the DNS lookup has not finished"))?
}

impl Shared {
    fn encode(&self, request: &dyn AnyRequest, version: i16) -> Result<(i32, Encoded), ClientError> {
        let api = request.key();
        // The id wraps around after 2^32 requests, which the protocol allows.
        let correlation_id = self.next_correlation_id.fetch_add(1, Ordering::Relaxed);
        let head = RequestHead { key: api, version, correlation_id, client_id: Some(self.client_id.clone()) };
        let mut writer = Writer::framed();
        let encoded = head
            .encode(&mut writer)
            .and_then(|()| request.write(version, &mut writer))
            .and_then(|()| writer.finish());
        match encoded {
            Ok(frame) => Ok((correlation_id, frame)),
            Err(source) => Err(ClientError::Encode { api, source }),
        }
    }

    async fn call(
        &self,
        request: &dyn AnyRequest,
        version: i16,
        timeout: Duration,
    ) -> Result<ResponseFrame, ClientError> {
        self.start(request, version, timeout).await?.wait().await
    }

    async fn start(
        &self,
        request: &dyn AnyRequest,
        version: i16,
        timeout: Duration,
    ) -> Result<PendingFrame, ClientError> {
        let api = request.key();
        let (correlation_id, frame) = self.encode(request, version)?;
        let (done, answer) = oneshot::channel();
        let deadline = Instant::now() + timeout;
        let pending = Pending { correlation_id, api, deadline, timeout, done };
        self.queue(Outgoing { frame, pending: Some(pending) }, api, deadline, timeout).await?;
        Ok(PendingFrame { answer, endpoint: self.endpoint.clone(), api, version, deadline, timeout })
    }

    async fn queue(
        &self,
        outgoing: Outgoing,
        api: ApiKey,
        deadline: Instant,
        timeout: Duration,
    ) -> Result<(), ClientError> {
        match timeout_at(deadline, self.queue.send(outgoing)).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) => Err(disconnected(&self.endpoint)),
            Err(_) => Err(ClientError::Timeout { endpoint: self.endpoint.clone(), api, timeout }),
        }
    }

    /// Logs in by SASL, and returns the lifetime of the session if it has one.
    async fn log_in(&self, login: &Login, timeout: Duration) -> Result<Option<Duration>, ClientError> {
        /// The first version of SaslHandshake that is followed by SaslAuthenticate requests.
        const VERSION: i16 = 1;
        let failed = |error: SaslError| {
            let message = Some(format!("the login of {} failed: {error}", login.user));
            ClientError::Api(ApiError { code: ErrorCode::SaslAuthenticationFailed, message })
        };
        let mechanism = login.mechanism.name().to_owned();
        let offer: SaslHandshakeResponse =
            self.call(&SaslHandshakeRequest { mechanism }, VERSION, timeout).await?.decode()?;
        let offered = format!("the listener offers {}", offer.mechanisms.join(", "));
        ApiError::check(offer.error_code, (!offer.mechanisms.is_empty()).then_some(offered.as_str()))?;
        let (mut exchange, mut message) = login.begin().map_err(failed)?;
        loop {
            let request = SaslAuthenticateRequest { auth_bytes: message.into() };
            let answer: SaslAuthenticateResponse = self.call(&request, VERSION, timeout).await?.decode()?;
            ApiError::check(answer.error_code, answer.error_message.as_deref())?;
            match exchange.step(&answer.auth_bytes).map_err(failed)? {
                Some(next) => message = next,
                None => {
                    let millis = u64::try_from(answer.session_lifetime_ms).ok().filter(|millis| *millis > 0);
                    return Ok(millis.map(Duration::from_millis));
                }
            }
        }
    }

    /// Requests the supported versions, first in the newest version that this client knows. A broker that does not
    /// support it responds in version 0 with its own versions (KIP-511).
    async fn negotiate(&self, timeout: Duration) -> Result<Vec<(ApiKey, VersionRange)>, ClientError> {
        let request = ApiVersionsRequest {
            client_software_name: "klamm".to_owned(),
            client_software_version: env!("CARGO_PKG_VERSION").to_owned(),
            ..ApiVersionsRequest::default()
        };
        let newest = ApiKey::ApiVersions.versions().max();
        let mut answer = self.call(&request, newest, timeout).await?.decode_versions()?;
        if answer.error_code == ErrorCode::UnsupportedVersion.code() {
            let served = answer.api_keys.iter().find(|row| row.api_key == ApiKey::ApiVersions.code());
            let version = served.map_or(0, |row| row.max_version.clamp(0, newest));
            let request = if version < 3 { ApiVersionsRequest::default() } else { request };
            answer = self.call(&request, version, timeout).await?.decode_versions()?;
        }
        ApiError::check(answer.error_code, None)?;
        let known = |row: &ApiVersion| {
            let key = ApiKey::from_code(row.api_key)?;
            Some((key, VersionRange::new(row.min_version, row.max_version)))
        };
        let mut served: Vec<_> = answer.api_keys.iter().filter_map(known).collect();
        served.sort_unstable_by_key(|(key, _)| *key);
        Ok(served)
    }
}

impl<A: ApiMessage> PendingResponse<A> {
    /// Waits for the response.
    ///
    /// # Errors
    /// [`ClientError`]. Error codes in the response are not checked.
    pub async fn wait(self) -> Result<A, ClientError> {
        self.frame.wait().await?.decode()
    }
}

impl PendingFrame {
    async fn wait(self) -> Result<ResponseFrame, ClientError> {
        let Self { answer, endpoint, api, version, deadline, timeout } = self;
        match timeout_at(deadline, answer).await {
            Ok(Ok(bytes)) => Ok(ResponseFrame { bytes: bytes?, endpoint, api, version }),
            Ok(Err(_)) => Err(disconnected(&endpoint)),
            Err(_) => Err(ClientError::Timeout { endpoint, api, timeout }),
        }
    }
}

fn disconnected(endpoint: &NodeAddress) -> ClientError {
    let source = Arc::new(io::Error::from(io::ErrorKind::ConnectionAborted));
    ClientError::Disconnected { endpoint: endpoint.clone(), source }
}

#[cfg(test)]
#[path = "connection_test.rs"]
mod tests;
