//! Finds the user of a request, and limits failed logins. Successful logins are cached for a minute, since
//! every HTTP request carries the password and checking it is expensive.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use klamm_client::audit::{AuditEvent, AuditLog};
use klamm_client::{QuotaWindow, TokenBucket};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep_until};

use super::users::{Credentials, LoginError, User, Users};
use super::{Caller, UNAVAILABLE};
use crate::state::RegistryError;

const REMEMBERED_FOR: Duration = Duration::from_secs(60);
/// The most logins, and the most addresses with failures, that are remembered.
const ENTRIES_MAX: usize = 10_000;
/// The most logins that are checked at the same time.
const CHECKS_MAX: usize = 4;
/// A failed login is answered after this time, which hides how long its check took.
const FAILURE_DELAY: Duration = Duration::from_millis(100);
/// The failed logins that an address may have in a second, after a burst of one window.
const FAILURE_RATE_MAX: f64 = 10.0;
const FAILURE_WINDOW: QuotaWindow = QuotaWindow { samples: 10, sample_time: Duration::from_secs(1) };

/// A user, and when it logged in.
type Session = (Arc<dyn User>, Instant);

pub(crate) struct Logins {
    users: Option<Arc<dyn Users>>,
    audit: Option<AuditLog>,
    /// The cached logins, by the value of the header `Authorization`.
    sessions: Mutex<HashMap<Vec<u8>, Session>>,
    failures: Mutex<HashMap<IpAddr, TokenBucket>>,
    checks: Semaphore,
    started: Instant,
}

impl Logins {
    pub(crate) fn new(users: Option<Arc<dyn Users>>, audit: Option<AuditLog>) -> Self {
        let checks = Semaphore::new(CHECKS_MAX);
        Self {
            users,
            audit,
            sessions: Mutex::default(),
            failures: Mutex::default(),
            checks,
            started: Instant::now(),
        }
    }

    /// Returns the caller of a request, or refuses it. `certified` is the name from the client's certificate.
    pub(crate) async fn admit(
        &self,
        peer: SocketAddr,
        certified: Option<&str>,
        authorization: Option<&[u8]>,
    ) -> Result<Caller, RegistryError> {
        let caller = Caller::unrestricted(peer, self.audit.clone());
        let Some(users) = &self.users else { return Ok(caller) };
        let user = match authorization.filter(|_| users.has_logins()) {
            Some(header) => match self.remembered(peer.ip(), header)? {
                Some(user) => user,
                None => Box::pin(self.log_in(&**users, &caller, header)).await?,
            },
            None => users.without_login(certified).ok_or_else(|| {
                RegistryError::new(401, "Unauthorized: log in as a user of the cluster, by Basic or Bearer")
            })?,
        };
        Ok(Caller { user: Some(user), ..caller })
    }

    /// Returns the cached login for `header`. It checks the limit on failures first, or a client could guess
    /// passwords against the cache without a limit.
    fn remembered(&self, address: IpAddr, header: &[u8]) -> Result<Option<Arc<dyn User>>, RegistryError> {
        if self.failures.lock().get_mut(&address).is_some_and(|failures| self.is_overdrawn(failures, 0.0)) {
            return Err(RegistryError::new(429, "Too many failed logins from this address; try again later"));
        }
        let session = self.sessions.lock().get(header).cloned();
        Ok(session
            .filter(|(user, since)| since.elapsed() < REMEMBERED_FOR && user.is_valid())
            .map(|(user, _)| user))
    }

    async fn log_in(
        &self,
        users: &dyn Users,
        caller: &Caller,
        header: &[u8],
    ) -> Result<Arc<dyn User>, RegistryError> {
        let address = caller.peer.ip();
        let turn = self.checks.acquire().await;
        if let Some(user) = self.remembered(address, header)? {
            return Ok(user);
        }
        let started = Instant::now();
        // Count a failure in advance and take it back later, since the check is cancelled if the client
        // disconnects.
        self.count_failure(address, 1.0);
        let credentials = Credentials::parse(header);
        let checked = match &credentials {
            Some(credentials) => users.log_in(credentials).await,
            None => Err(LoginError::Refused),
        };
        if !matches!(checked, Err(LoginError::Refused)) {
            self.count_failure(address, -1.0);
        }
        match checked {
            Ok(user) => {
                let mechanism =
                    if matches!(credentials, Some(Credentials::Bearer(_))) { "BEARER" } else { "BASIC" };
                Caller { user: Some(Arc::clone(&user)), ..caller.clone() }
                    .record(AuditEvent::Login { mechanism });
                let mut sessions = self.sessions.lock();
                sessions.retain(|_, (_, since)| since.elapsed() < REMEMBERED_FOR);
                if sessions.len() < ENTRIES_MAX {
                    sessions.insert(header.to_vec(), (Arc::clone(&user), started));
                }
                Ok(user)
            }
            Err(LoginError::Refused) => {
                drop(turn);
                caller.record(AuditEvent::LoginFailed { reason: "invalid credentials" });
                sleep_until(started + FAILURE_DELAY).await;
                Err(RegistryError::new(401, "Unauthorized: the cluster does not accept these credentials"))
            }
            Err(error) => {
                Err(RegistryError::new(UNAVAILABLE, format_args!("The login cannot be checked: {error}")))
            }
        }
    }

    fn count_failure(&self, address: IpAddr, amount: f64) {
        let mut failures = self.failures.lock();
        if failures.len() >= ENTRIES_MAX {
            failures.retain(|_, failures| self.is_overdrawn(failures, 0.0));
        }
        self.is_overdrawn(failures.entry(address).or_default(), amount);
    }

    /// Takes `amount` from an address's bucket, and returns whether the address is over its limit.
    fn is_overdrawn(&self, failures: &mut TokenBucket, amount: f64) -> bool {
        !failures.take(self.started.elapsed(), FAILURE_WINDOW, FAILURE_RATE_MAX, amount).is_zero()
    }
}
