//! Checks users for a standalone registry, against any Kafka cluster. The registry logs in to a broker with
//! the client's credentials, and asks the broker what that user may do.

use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use klamm_client::{ApiError, ClientError, ClientOptions, ClientSecurity, Cluster, NodeAddress, Secret};
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::metadata_request::MetadataRequestTopic;
use klamm_protocol::messages::{DescribeClusterRequest, MetadataRequest};

use super::users::{BoxFuture, Credentials, LoginError, Permission, User, Users};

/// Logs users in at a SASL listener of the cluster.
#[derive(Debug)]
pub struct BrokerUsers {
    bootstrap: Vec<NodeAddress>,
    security: ClientSecurity,
}

impl BrokerUsers {
    /// Only the TLS settings of `security` are used; each login brings its own credentials.
    pub fn new(bootstrap: Vec<NodeAddress>, security: ClientSecurity) -> Self {
        Self { bootstrap, security }
    }
}

impl Users for BrokerUsers {
    fn log_in<'a>(
        &'a self,
        credentials: &'a Credentials,
    ) -> BoxFuture<'a, Result<Arc<dyn User>, LoginError>> {
        Box::pin(async move {
            for login in credentials.logins() {
                let security = ClientSecurity { tls: self.security.tls.clone(), login: Some(login) };
                let options =
                    ClientOptions { client_id: crate::CLIENT_ID.to_owned(), security, ..Default::default() };
                let cluster = Cluster::new(self.bootstrap.clone(), options);
                match cluster.metadata(Some(&[])).await {
                    Ok(_) => {
                        let name = match credentials {
                            Credentials::Basic { user, .. } => user.clone(),
                            Credentials::Bearer(token) => subject_of(token).unwrap_or_default(),
                        };
                        return Ok(Arc::new(BrokerUser { name, cluster }) as Arc<dyn User>);
                    }
                    Err(ClientError::Api(ApiError {
                        code: ErrorCode::SaslAuthenticationFailed | ErrorCode::UnsupportedSaslMechanism,
                        ..
                    })) => {}
                    Err(error) => return Err(LoginError::Unavailable(error)),
                }
            }
            Err(LoginError::Refused)
        })
    }

    fn without_login(&self, _certified: Option<&str>) -> Option<Arc<dyn User>> {
        None
    }

    fn has_logins(&self) -> bool {
        true
    }
}

/// Returns the claim `sub` of a token that a broker has accepted. Brokers do not say which name they gave the
/// user, so this name serves only for messages and the audit log.
fn subject_of(token: &Secret) -> Option<String> {
    let claims = URL_SAFE_NO_PAD.decode(token.expose().split(|byte| *byte == b'.').nth(1)?).ok()?;
    Some(serde_json::from_slice::<serde_json::Value>(&claims).ok()?.get("sub")?.as_str()?.to_owned())
}

struct BrokerUser {
    name: String,
    /// A client that is logged in as this user.
    cluster: Cluster,
}

impl BrokerUser {
    /// Asks the brokers which operations are allowed on each resource, one bit each (KIP-430). The key `None`
    /// is the cluster. Topics need not exist.
    async fn operations<'a>(
        &self,
        needed: &[Permission<'a>],
    ) -> Result<HashMap<Option<&'a str>, i32>, ClientError> {
        let limit = self.cluster.options().metadata_timeout;
        let mut operations = HashMap::new();
        if needed.iter().any(|permission| permission.topic.is_none()) {
            let request =
                DescribeClusterRequest { include_cluster_authorized_operations: true, ..Default::default() };
            let response = self.cluster.ask_any(&request, limit).await?;
            operations.insert(None, response.cluster_authorized_operations);
        }
        let names: BTreeSet<&str> = needed.iter().filter_map(|permission| permission.topic).collect();
        let topic =
            |name: &&str| MetadataRequestTopic { name: Some((*name).to_owned()), ..Default::default() };
        for chunk in names.iter().copied().collect::<Vec<_>>().chunks(TOPICS_PER_REQUEST) {
            let request = MetadataRequest {
                topics: Some(chunk.iter().map(topic).collect()),
                allow_auto_topic_creation: false,
                include_topic_authorized_operations: true,
                ..MetadataRequest::default()
            };
            for topic in self.cluster.ask_any(&request, limit).await?.topics {
                if let Some(name) = topic.name.and_then(|name| names.get(name.as_str()).copied()) {
                    operations.insert(Some(name), topic.topic_authorized_operations);
                }
            }
        }
        Ok(operations)
    }
}

/// The most topics in one request, so that the response arrives within the timeout.
const TOPICS_PER_REQUEST: usize = 200;

impl User for BrokerUser {
    fn name(&self) -> &str {
        &self.name
    }

    fn is_valid(&self) -> bool {
        true
    }

    /// Ignores the client's address, since the brokers see only that of the registry.
    fn has<'a>(
        &'a self,
        _host: IpAddr,
        needed: &'a [Permission<'a>],
    ) -> BoxFuture<'a, Result<Vec<bool>, ClientError>> {
        Box::pin(async move {
            let operations = self.operations(needed).await?;
            let has = |permission: &Permission<'a>| {
                operations
                    .get(&permission.topic)
                    .is_some_and(|bits| bits & (1 << permission.operation.code()) != 0)
            };
            Ok(needed.iter().map(has).collect())
        })
    }
}
