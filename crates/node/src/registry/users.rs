//! Lets a broker's schema registry check logins and rights directly against the node's own listeners and
//! ACLs.

use std::future::ready;
use std::net::IpAddr;
use std::sync::Arc;

use klamm_broker::Clock;
use klamm_broker::metadata::ClusterMetadata;
use klamm_client::{ApiError, ClientError};
use klamm_kafka_api::ListenerSasl;
use klamm_registry::{BoxFuture, Credentials, LoginError, Permission, User, Users};
use klamm_security::sasl::{Credential, SaslConfig, SaslError, SaslExchange, SaslStep};
use klamm_security::{AccessRequest, Authorizer, Login, Principal, ResourcePattern, ResourceType};
use klamm_types::ErrorCode;

/// The users of this node. A user may log in at the registry if any SASL listener would accept the login.
pub(super) struct NodeUsers {
    listeners: Vec<Arc<ListenerSasl>>,
    acls: Arc<Acls>,
}

struct Acls {
    /// The authorizer, or `None` if every user may do everything.
    authorizer: Option<Authorizer>,
    metadata: Arc<dyn ClusterMetadata>,
}

struct NodeUser {
    principal: Principal,
    /// The user's credential, and the listener that accepted it.
    login: Option<(Credential, Arc<ListenerSasl>)>,
    acls: Arc<Acls>,
}

impl NodeUsers {
    pub(super) fn new(
        listeners: Vec<Arc<ListenerSasl>>,
        authorizer: Option<Authorizer>,
        metadata: Arc<dyn ClusterMetadata>,
    ) -> Self {
        Self { listeners, acls: Arc::new(Acls { authorizer, metadata }) }
    }
}

impl Users for NodeUsers {
    fn log_in<'a>(
        &'a self,
        credentials: &'a Credentials,
    ) -> BoxFuture<'a, Result<Arc<dyn User>, LoginError>> {
        // The check blocks, since SCRAM hashes a password thousands of times.
        Box::pin(async move { tokio::task::block_in_place(|| self.check(credentials)) })
    }

    fn without_login(&self, certified: Option<&str>) -> Option<Arc<dyn User>> {
        let anonymous = || self.listeners.is_empty().then(Principal::anonymous);
        let principal = certified.map(Principal::user).or_else(anonymous)?;
        Some(Arc::new(NodeUser { principal, login: None, acls: Arc::clone(&self.acls) }))
    }

    fn has_logins(&self) -> bool {
        !self.listeners.is_empty()
    }
}

impl NodeUsers {
    fn check(&self, credentials: &Credentials) -> Result<Arc<dyn User>, LoginError> {
        let mut failure = LoginError::Refused;
        for login in credentials.logins() {
            for listener in
                self.listeners.iter().filter(|sasl| sasl.config.mechanisms.contains(&login.mechanism))
            {
                match exchange(&login, &listener.config) {
                    Ok((principal, credential)) => {
                        let login = Some((credential, Arc::clone(listener)));
                        return Ok(Arc::new(NodeUser { principal, login, acls: Arc::clone(&self.acls) }));
                    }
                    Err(error @ SaslError::NoIssuerKeys) => {
                        let error = ApiError {
                            code: ErrorCode::BrokerNotAvailable,
                            message: Some(error.to_string()),
                        };
                        failure = LoginError::Unavailable(error.into());
                    }
                    Err(_) => {}
                }
            }
        }
        Err(failure)
    }
}

/// Runs both sides of a SASL login, so that the registry accepts exactly what a listener does.
fn exchange(login: &Login, config: &SaslConfig) -> Result<(Principal, Credential), SaslError> {
    let (mut client, mut message) = login.begin()?;
    let mut server = SaslExchange::new(login.mechanism);
    loop {
        match server.step(&message, config, Clock::start().wall())? {
            SaslStep::Continue(challenge) => {
                message = client.step(&challenge)?.ok_or(SaslError::Malformed)?;
            }
            SaslStep::Done { user, credential, .. } => return Ok((Principal::user(&user), credential)),
        }
    }
}

impl User for NodeUser {
    fn name(&self) -> &str {
        self.principal.name()
    }

    fn is_valid(&self) -> bool {
        self.login.as_ref().is_none_or(|(credential, listener)| {
            let now = Clock::start().wall();
            credential.expires().is_none_or(|end| now < end)
                && listener.config.is_still_valid(credential, self.principal.name(), now)
        })
    }

    fn has<'a>(
        &'a self,
        host: IpAddr,
        needed: &'a [Permission<'a>],
    ) -> BoxFuture<'a, Result<Vec<bool>, ClientError>> {
        let Some(authorizer) = &self.acls.authorizer else {
            return Box::pin(ready(Ok(vec![true; needed.len()])));
        };
        let image = self.acls.metadata.image();
        let has = |&Permission { operation, topic }: &Permission<'_>| {
            let cluster = (ResourceType::Cluster, ResourcePattern::CLUSTER);
            let (resource, name) = topic.map_or(cluster, |topic| (ResourceType::Topic, topic));
            authorizer.allows(
                &image,
                &AccessRequest { principal: &self.principal, host, operation, resource, name },
            )
        };
        Box::pin(ready(Ok(needed.iter().map(has).collect())))
    }
}
