//! The login of a connection: its principal, and what it may send before it has one.
//!
//! ```text
//!   SaslHandshake ──▶ SaslAuthenticate, as often as the mechanism needs ──▶ any request
//!                                                  │ failed: the response, a pause, the end
//! ```
//! After a SaslHandshake of version 0 the messages of the mechanism come without the frame of a request.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use klamm_broker::Clock;
use klamm_protocol::{ApiKey, ErrorCode};
use klamm_security::Principal;
use klamm_security::audit::{AuditEvent, AuditLog};
use klamm_security::sasl::{
    Credential, SaslConfig, SaslError, SaslExchange, SaslMechanism, SaslStep, principal_of,
};
use klamm_security::tls::{NameRules, ServerTls};
use klamm_types::Timestamp;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::audit::ConnectionAudit;

/// How often a connection in use checks that its user or delegation token still exists.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The least time between two re-authentications of a connection, which no quota limits (KIP-368).
const RENEWAL_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// Java clients overflow when they convert a much longer session lifetime to nanoseconds.
const LIFETIME_MAX: Duration = Duration::from_secs(365 * 24 * 3_600);

/// The time against which tokens expire.
pub(crate) fn wall_clock() -> Timestamp {
    Clock::start().wall()
}

/// How a listener protects its connections. The default is plain text without a login.
#[derive(Clone, Debug, Default)]
pub struct ListenerSecurity {
    pub tls: Option<ListenerTls>,
    pub sasl: Option<Arc<ListenerSasl>>,
    pub audit: Option<AuditLog>,
}

#[derive(Clone, Debug)]
pub struct ListenerTls {
    pub server: Arc<ServerTls>,
    /// From the subject of a client's certificate to its name, if there is no SASL.
    pub names: NameRules,
}

#[derive(Clone, Debug)]
pub struct ListenerSasl {
    pub config: SaslConfig,
    /// `connections.max.reauth.ms`: after this time a client must log in again.
    pub session_max: BTreeMap<SaslMechanism, Duration>,
    /// `connection.failed.authentication.delay.ms`.
    pub failure_delay: Duration,
    /// `sasl.server.max.receive.size`: the largest request before a login.
    pub request_bytes_max: usize,
}

impl ListenerSasl {
    /// How long a login is valid; `None` without an end (KIP-368).
    fn lifetime(
        &self,
        mechanism: SaslMechanism,
        credential: &Credential,
        now: Timestamp,
    ) -> Option<Duration> {
        let remaining = credential
            .expires()
            .map(|end| Duration::from_millis(end.millis_since(now).max(1).unsigned_abs()));
        let limits = remaining.into_iter().chain(self.session_max.get(&mechanism).copied());
        limits.min().map(|lifetime| lifetime.min(LIFETIME_MAX))
    }
}

/// The login of one connection.
#[derive(Debug, Default)]
pub(crate) struct Session {
    sasl: Option<Arc<ListenerSasl>>,
    login: Mutex<Login>,
    /// A throttle time that the connection has not applied yet.
    mute_ms: AtomicU64,
    pub(crate) audit: Option<Arc<ConnectionAudit>>,
}

#[derive(Debug)]
struct Login {
    principal: Option<Principal>,
    mechanism: Option<SaslMechanism>,
    /// When the client must have logged in again.
    ends: Option<Instant>,
    /// When the client last began to log in again.
    renewed: Option<Instant>,
    /// The credential of the login, and the time at which it was last known to be valid.
    credential: Option<(Credential, Instant)>,
    exchange: Option<SaslExchange>,
    /// The messages of the mechanism come without a frame of their own.
    is_bare: bool,
    has_failed: bool,
}

impl Default for Login {
    fn default() -> Self {
        Self::of(Some(Principal::anonymous()))
    }
}

impl Login {
    const fn of(principal: Option<Principal>) -> Self {
        Self {
            principal,
            mechanism: None,
            ends: None,
            renewed: None,
            credential: None,
            exchange: None,
            is_bare: false,
            has_failed: false,
        }
    }

    /// Fails the session if its credential has been revoked.
    fn recheck(&mut self, config: &SaslConfig) {
        if let (Some(principal), Some((credential, checked))) = (&self.principal, &mut self.credential)
            && checked.elapsed() >= RECHECK_INTERVAL
        {
            *checked = Instant::now();
            self.has_failed |= !config.is_still_valid(credential, principal.name(), wall_clock());
        }
    }
}

/// A message for the client, and for how long its login is valid; 0 means without an end.
pub(crate) struct LoginResponse {
    pub(crate) bytes: Vec<u8>,
    pub(crate) lifetime_ms: i64,
}

/// An error of a login, as SaslAuthenticate reports it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct LoginError {
    pub(crate) code: ErrorCode,
    pub(crate) message: String,
}

impl LoginError {
    fn illegal_state(message: &str) -> Self {
        Self { code: ErrorCode::IllegalSaslState, message: message.to_owned() }
    }

    /// The texts of Kafka, which people search for.
    fn of(error: SaslError, mechanism: SaslMechanism) -> Self {
        let message = match (&error, mechanism) {
            (SaslError::InvalidCredentials, SaslMechanism::Plain) => {
                "Authentication failed: Invalid username or password".to_owned()
            }
            (SaslError::InvalidCredentials, mechanism) => format!(
                "Authentication failed during authentication due to invalid credentials with SASL mechanism {}",
                mechanism.name()
            ),
            (error, mechanism) => format!("Authentication failed with {}: {error}", mechanism.name()),
        };
        // Java clients give up after an authentication error, and connect again after any other.
        let code = match error {
            SaslError::NoIssuerKeys => ErrorCode::BrokerNotAvailable,
            _ => ErrorCode::SaslAuthenticationFailed,
        };
        Self { code, message }
    }
}

impl Session {
    /// A connection of a client that TLS, or the lack of any login, has given this principal.
    pub(crate) fn of(principal: Principal) -> Self {
        Self { login: Mutex::new(Login::of(Some(principal))), ..Self::default() }
    }

    /// A connection that has to log in.
    pub(crate) fn expecting(sasl: Arc<ListenerSasl>) -> Self {
        Self { sasl: Some(sasl), login: Mutex::new(Login::of(None)), ..Self::default() }
    }

    pub(crate) fn principal(&self) -> Principal {
        self.login.lock().principal.clone().unwrap_or_default()
    }

    /// The largest request that the client may send, as long as it has not logged in.
    pub(crate) fn login_bytes_max(&self) -> Option<usize> {
        self.sasl
            .as_ref()
            .filter(|_| self.login.lock().principal.is_none())
            .map(|sasl| sasl.request_bytes_max)
    }

    /// The principal, unless the client is anonymous or has logged in with a delegation token. Otherwise a token could
    /// outlive its lifetime by creating the next one.
    pub(crate) fn token_requester(&self) -> Option<Principal> {
        let login = self.login.lock();
        let by_token = matches!(login.credential, Some((Credential::DelegationToken { .. }, _)));
        login.principal.clone().filter(|principal| !by_token && *principal != Principal::anonymous())
    }

    /// Stops reading requests from the connection for `time`.
    pub(crate) fn mute(&self, time: Duration) {
        self.mute_ms.fetch_max(u64::try_from(time.as_millis()).unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    /// The longest time that was passed to [`Self::mute`] since the last call.
    pub(crate) fn take_mute(&self) -> Option<Duration> {
        let is_set = self.mute_ms.load(Ordering::Relaxed) > 0;
        is_set.then(|| Duration::from_millis(self.mute_ms.swap(0, Ordering::Relaxed)))
    }

    /// Whether a request of this API may be handled now.
    pub(crate) fn admits(&self, key: ApiKey) -> bool {
        let mut login = self.login.lock();
        if let Some(sasl) = &self.sasl {
            login.recheck(&sasl.config);
        }
        let is_of_login = matches!(key, ApiKey::SaslHandshake | ApiKey::SaslAuthenticate);
        if login.has_failed {
            return false;
        }
        match &login.principal {
            Some(_) => is_of_login || login.ends.is_none_or(|ends| Instant::now() < ends),
            None => is_of_login || key == ApiKey::ApiVersions,
        }
    }

    /// Whether the connection must be closed, because its login has failed.
    pub(crate) fn has_failed(&self) -> bool {
        self.login.lock().has_failed
    }

    /// Whether a login has failed, or will fail as soon as the client acknowledges that its token was rejected.
    pub(crate) fn is_login_rejected(&self) -> bool {
        self.sasl.is_some() && {
            let login = self.login.lock();
            login.has_failed || matches!(login.exchange, Some(SaslExchange::BearerRejected(_)))
        }
    }

    /// When the response is sent if the message that has just arrived fails the login. Call this before
    /// [`Self::authenticate`], so that the time of the response does not show how long the check took.
    pub(crate) fn failure_deadline(&self) -> Instant {
        Instant::now() + self.sasl.as_ref().map(|sasl| sasl.failure_delay).unwrap_or_default()
    }

    /// Begins a login with `mechanism`. Also returns the mechanisms of the listener.
    pub(crate) fn handshake(&self, version: i16, mechanism: &str) -> (ErrorCode, Vec<String>) {
        let Some(sasl) = &self.sasl else { return (ErrorCode::IllegalSaslState, Vec::new()) };
        let mut login = self.login.lock();
        let offered = &sasl.config.mechanisms;
        let names = offered.iter().map(|mechanism| mechanism.name().to_owned()).collect();
        let is_renewal = login.principal.is_some();
        let may_renew =
            login.ends.is_some() && login.renewed.is_none_or(|last| last.elapsed() >= RENEWAL_INTERVAL_MIN);
        if login.exchange.is_some() || (is_renewal && !may_renew) {
            login.has_failed |= !is_renewal;
            return (ErrorCode::IllegalSaslState, names);
        }
        login.renewed = is_renewal.then(Instant::now);
        match SaslMechanism::from_name(mechanism).filter(|mechanism| offered.contains(mechanism)) {
            Some(mechanism) => {
                // A session never changes its mechanism.
                login.has_failed = login.mechanism.is_some_and(|before| before != mechanism);
                login.exchange = Some(SaslExchange::new(mechanism));
                login.is_bare = version == 0;
                (ErrorCode::None, names)
            }
            None => {
                login.has_failed = true;
                self.record(&login, AuditEvent::LoginFailed { reason: "unsupported SASL mechanism" });
                (ErrorCode::UnsupportedSaslMechanism, names)
            }
        }
    }

    /// Takes a message of the mechanism.
    ///
    /// # Errors
    /// [`LoginError`]. The session has failed then, unless a client that has logged in sent a stray request.
    pub(crate) fn authenticate(&self, token: &[u8]) -> Result<LoginResponse, LoginError> {
        let Some(sasl) = &self.sasl else {
            return Err(LoginError::illegal_state(
                "this listener has no SASL; use security.protocol PLAINTEXT or SSL",
            ));
        };
        let mut login = self.login.lock();
        let Some(mut exchange) = login.exchange.take() else {
            login.has_failed |= login.principal.is_none();
            return Err(LoginError::illegal_state("SaslAuthenticate needs a SaslHandshake before it"));
        };
        let mechanism = exchange.mechanism();
        let now = wall_clock();
        match exchange.step(token, &sasl.config, now) {
            Ok(SaslStep::Continue(bytes)) => {
                // Recorded now, since a client may disconnect instead of acknowledging the rejection.
                if let SaslExchange::BearerRejected(error) = &exchange {
                    self.record(&login, AuditEvent::LoginFailed { reason: &error.to_string() });
                }
                login.exchange = Some(exchange);
                Ok(LoginResponse { bytes, lifetime_ms: 0 })
            }
            Ok(SaslStep::Done { response, user, credential }) => {
                let principal = principal_of(&user);
                if login.principal.as_ref().is_some_and(|before| *before != principal) {
                    login.has_failed = true;
                    let message = "Authentication failed: a session cannot change its user".to_owned();
                    self.record(&login, AuditEvent::LoginFailed { reason: &message });
                    return Err(LoginError { code: ErrorCode::SaslAuthenticationFailed, message });
                }
                login.principal = Some(principal);
                let by_token = matches!(credential, Credential::DelegationToken { .. });
                let name = if by_token { "DELEGATION_TOKEN" } else { mechanism.name() };
                self.record(&login, AuditEvent::Login { mechanism: name });
                login.mechanism = Some(mechanism);
                login.is_bare = false;
                let lifetime = sasl.lifetime(mechanism, &credential, now);
                login.ends = lifetime.map(|lifetime| Instant::now() + lifetime);
                login.credential = Some((credential, Instant::now()));
                let lifetime = lifetime.unwrap_or_default().as_millis();
                Ok(LoginResponse {
                    bytes: response,
                    lifetime_ms: i64::try_from(lifetime).unwrap_or(i64::MAX),
                })
            }
            Err(error) => {
                login.has_failed = true;
                if !matches!(error, SaslError::Token(_)) {
                    self.record(&login, AuditEvent::LoginFailed { reason: &error.to_string() });
                }
                Err(LoginError::of(error, mechanism))
            }
        }
    }

    fn record(&self, login: &Login, event: AuditEvent<'_>) {
        if let Some(audit) = &self.audit {
            audit.record(login.principal.as_ref(), event);
        }
    }

    pub(crate) fn has_sasl(&self) -> bool {
        self.sasl.is_some()
    }

    /// Whether the next frame is a message of the mechanism and no request.
    pub(crate) fn expects_bare_token(&self) -> bool {
        let login = self.login.lock();
        login.is_bare && login.exchange.is_some()
    }
}

#[cfg(test)]
mod tests {
    use klamm_security::Secret;
    use klamm_security::delegation::DelegationToken;
    use klamm_security::sasl::{PlainUsers, ScramUsers};
    use klamm_security::scram::{ScramCredential, ScramMechanism};

    use super::*;

    struct NoUsers;

    impl ScramUsers for NoUsers {
        fn credential(&self, _: ScramMechanism, _: &str) -> Option<ScramCredential> {
            None
        }

        fn decoy(&self, mechanism: ScramMechanism, user: &str) -> ScramCredential {
            ScramCredential::decoy(b"seed", mechanism, user, &[])
        }

        fn delegation_token(&self, _: &str) -> Option<DelegationToken> {
            None
        }
    }

    fn session(session_max: Option<Duration>) -> Session {
        let users = ["alice", "bob"].map(|name| (name.to_owned(), Secret::new("secret")));
        let config = SaslConfig {
            mechanisms: vec![SaslMechanism::Plain],
            plain: PlainUsers(users.into()),
            scram: Arc::new(NoUsers),
            oauth: None,
            tokens: None,
        };
        let session_max = session_max.map(|time| (SaslMechanism::Plain, time)).into_iter().collect();
        Session::expecting(Arc::new(ListenerSasl {
            config,
            session_max,
            failure_delay: Duration::ZERO,
            request_bytes_max: 1_024,
        }))
    }

    #[test]
    fn a_session_ends_with_its_token_at_the_latest() {
        let token = Credential::Bearer { expires: Timestamp(9_000) };
        for (session_max, expected) in [(None, 8), (Some(60), 8), (Some(5), 5)] {
            let sasl = session(session_max.map(Duration::from_secs)).sasl.unwrap();
            assert_eq!(
                sasl.lifetime(SaslMechanism::Plain, &token, Timestamp(1_000)),
                Some(Duration::from_secs(expected))
            );
        }
    }

    #[test]
    fn a_client_logs_in_before_it_does_anything_else() {
        let session = session(None);
        assert!(session.admits(ApiKey::ApiVersions) && !session.admits(ApiKey::Metadata));
        assert_eq!(session.handshake(1, "PLAIN"), (ErrorCode::None, vec!["PLAIN".to_owned()]));
        assert!(session.authenticate(b"\0alice\0secret").is_ok());
        assert_eq!(session.principal(), Principal::user("alice"));
        assert!(session.admits(ApiKey::Metadata));
        // Without an end there is no second login, and the connection stays.
        assert_eq!(session.handshake(1, "PLAIN").0, ErrorCode::IllegalSaslState);
        assert!(!session.has_failed());
    }

    #[test]
    fn a_failed_login_ends_the_session() {
        let wrong = session(None);
        wrong.handshake(1, "PLAIN");
        let error = wrong.authenticate(b"\0alice\0wrong").err().unwrap();
        assert_eq!(error.message, "Authentication failed: Invalid username or password");
        assert!(wrong.has_failed() && !wrong.admits(ApiKey::ApiVersions));
        let early = session(None);
        assert_eq!(early.authenticate(b"\0alice\0secret").err().unwrap().code, ErrorCode::IllegalSaslState);
        assert!(early.has_failed());
        let unknown = session(None);
        assert_eq!(
            unknown.handshake(1, "GSSAPI"),
            (ErrorCode::UnsupportedSaslMechanism, vec!["PLAIN".to_owned()])
        );
        assert!(unknown.has_failed());
    }

    #[tokio::test(start_paused = true)]
    async fn a_session_with_an_end_is_renewed_by_the_same_user() {
        let session = session(Some(Duration::from_secs(10)));
        session.handshake(1, "PLAIN");
        assert_eq!(session.authenticate(b"\0alice\0secret").unwrap().lifetime_ms, 10_000);
        tokio::time::advance(Duration::from_secs(11)).await;
        assert!(!session.admits(ApiKey::Produce) && session.admits(ApiKey::SaslHandshake));
        session.handshake(1, "PLAIN");
        assert!(session.authenticate(b"\0alice\0secret").is_ok() && session.admits(ApiKey::Produce));
        assert_eq!(session.handshake(1, "PLAIN").0, ErrorCode::IllegalSaslState);
        tokio::time::advance(RENEWAL_INTERVAL_MIN).await;
        session.handshake(1, "PLAIN");
        assert!(session.authenticate(b"\0bob\0secret").is_err() && session.has_failed());
    }
}
