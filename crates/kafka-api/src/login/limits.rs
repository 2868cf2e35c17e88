//! Limits the failed logins of each address, and the connections of each principal.
//!
//! Both limits close the connection without a response. Clients retry after that, whereas they give up after an
//! authentication error.

use std::net::IpAddr;
use std::time::Duration;

use klamm_security::Principal;
use klamm_security::quota::{QuotaWindow, TokenBucket};

use crate::errors::CloseCause;
use crate::login::session::Session;
use crate::quotas::sensors::{Sensor, Sensors};
use crate::server::config::SocketServerConfig;
use crate::server::open_connections::{ConnectionSlot, OpenConnections};

/// An address may use up this many seconds of its rate of failures at once.
const FAILURE_WINDOW: QuotaWindow = QuotaWindow { samples: 10, sample_time: Duration::from_secs(1) };

/// The state of both limits, for all listeners of a broker.
#[derive(derive_more::Debug)]
#[debug("LoginLimits")]
pub(crate) struct LoginLimits {
    failures: Sensors<TokenBucket>,
    failure_rate_max: f64,
    principals: OpenConnections<Principal>,
    connections_per_principal_max: usize,
}

impl LoginLimits {
    pub(crate) fn new(config: &SocketServerConfig) -> Self {
        Self {
            failures: Sensors::new(FAILURE_WINDOW),
            failure_rate_max: f64::from(config.login_failure_rate_per_ip_max),
            principals: OpenConnections::new(),
            connections_per_principal_max: config.connections_per_principal_max,
        }
    }

    /// Whether `address` has failed too often to try another login now.
    pub(crate) fn blocks(&self, address: IpAddr) -> bool {
        !self.failures_of(address).take(0.0).is_zero()
    }

    fn failures_of(&self, address: IpAddr) -> Sensor<TokenBucket> {
        self.failures.get(address, self.failure_rate_max)
    }
}

/// Applies the limits to one connection.
#[derive(Debug)]
pub(crate) struct LoginTracker {
    address: IpAddr,
    is_admitted: bool,
    has_failed: bool,
    /// The connection's slot under the limit of its principal. Anonymous clients have none: they are
    /// unrelated, so one must not lock out the others.
    slot: Option<ConnectionSlot<Principal>>,
}

impl LoginTracker {
    pub(crate) const fn new(address: IpAddr) -> Self {
        Self { address, is_admitted: false, has_failed: false, slot: None }
    }

    /// Whether a login on this connection has failed.
    pub(crate) const fn has_failed(&self) -> bool {
        self.has_failed
    }

    /// Checked for each request, or connections that were opened in advance would escape the limit.
    ///
    /// # Errors
    /// The client has not logged in, and its address has failed too often.
    pub(crate) fn before_request(&self, limits: &LoginLimits) -> Result<(), CloseCause> {
        if !self.is_admitted && limits.blocks(self.address) {
            Err(CloseCause::LoginFailureRate)
        } else {
            Ok(())
        }
    }

    /// Counts a login that has failed or succeeded since the last call.
    ///
    /// # Errors
    /// The principal has too many connections.
    pub(crate) fn update(&mut self, limits: &LoginLimits, session: &Session) -> Result<(), CloseCause> {
        if !self.has_failed && session.is_login_rejected() {
            self.has_failed = true;
            limits.failures_of(self.address).take(1.0);
        }
        if self.is_admitted || session.login_bytes_max().is_some() {
            return Ok(());
        }
        self.is_admitted = true;
        let principal = session.principal();
        if principal != Principal::anonymous() {
            let slot = limits.principals.try_enter(principal.clone(), limits.connections_per_principal_max);
            self.slot = Some(slot.ok_or(CloseCause::PrincipalConnections(principal))?);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_address_is_blocked_after_its_burst_until_its_rate_allows_more() {
        let config = SocketServerConfig { login_failure_rate_per_ip_max: 2, ..SocketServerConfig::default() };
        let limits = LoginLimits::new(&config);
        let [here, there] = [1, 2].map(|host| IpAddr::from([127, 0, 0, host]));
        let attempts = || {
            let allowed = (0..1_000).take_while(|_| !limits.blocks(here));
            allowed.map(|_| limits.failures_of(here).take(1.0)).fold(0, |count, _| count + 1)
        };
        // The last attempt overdraws the bucket.
        assert_eq!(attempts(), 21);
        assert!(!limits.blocks(there));
        tokio::time::advance(Duration::from_secs(3)).await;
        assert_eq!(attempts(), 6);
    }
}
