//! The clients and the cached data with which the pages of one user are made.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{ConnectInfo, FromRequestParts};
use axum::http::StatusCode;
use axum::http::request::Parts;
use klamm_client::{
    Admin, ClientOptions, ClientSecurity, Cluster, NodeAddress, Operation, Producer, ProducerOptions,
    SecurityAdmin,
};
use klamm_registry::client::{RegistryAddress, SCHEMA_TOPIC_WARNING};
use klamm_security::audit::{AuditEntry, AuditEvent, AuditLog};

use crate::attempts::Attempts;
use crate::auth::bearer::SingleSignOn;
use crate::connect::workers::Workers;
use crate::failure::Failure;
use crate::history::sampler::History;
use crate::html::label::Naming;
use crate::html::page::{Frame, Section};
use crate::html::text::now;
use crate::html::token::Token;
use crate::schemas::Schemas;
use crate::state::loader::Loader;
use crate::state::snapshot::Snapshot;
use crate::state::topic::Topic;

/// How long the console tries before a page says that the cluster does not answer.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a metadata request, with the login before it, waits for one broker.
const METADATA_TIMEOUT: Duration = Duration::from_secs(5);

/// The connection settings that all users share.
#[derive(Debug)]
pub(crate) struct Connecting {
    pub(crate) bootstrap: Vec<NodeAddress>,
    pub(crate) security: ClientSecurity,
    pub(crate) schema_registry: Option<RegistryAddress>,
    pub(crate) connect: Option<Workers>,
    pub(crate) audit: Option<AuditLog>,
    pub(crate) loader: Loader,
    pub(crate) naming: Arc<Naming>,
    pub(crate) single_sign_on: Option<SingleSignOn>,
    /// The history that the console keeps with a login of its own.
    pub(crate) history: Option<Arc<History>>,
}

/// A client of the cluster. It connects with its first request.
pub(crate) fn client(bootstrap: Vec<NodeAddress>, security: ClientSecurity) -> Cluster {
    let options = ClientOptions {
        client_id: "klamm-console".to_owned(),
        operation_timeout: OPERATION_TIMEOUT,
        metadata_timeout: METADATA_TIMEOUT,
        security,
        ..ClientOptions::default()
    };
    Cluster::new(bootstrap, options)
}

/// The cluster as one user sees it, with what all pages share. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct App {
    /// The same for all sessions of a user.
    shared: Arc<Shared>,
    token: Token,
    /// Where the current request comes from.
    peer: Option<SocketAddr>,
}

#[derive(Debug)]
struct Shared {
    admin: Admin,
    producer: Producer,
    snapshot: Snapshot,
    history: Arc<History>,
    schemas: Arc<Schemas>,
    connect: Option<Workers>,
    audit: Option<AuditLog>,
    attempts: Arc<Attempts>,
    naming: Arc<Naming>,
    /// Who has logged in.
    user: Option<String>,
    /// Behind a proxy, only the proxy can end a session.
    has_logout: bool,
}

/// The guard has identified the user of the request.
impl<S: Sync> FromRequestParts<S> for App {
    type Rejection = StatusCode;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, StatusCode> {
        let app = parts.extensions.get::<Self>().cloned().ok_or(StatusCode::UNAUTHORIZED)?;
        Ok(Self { peer: parts.extensions.get::<ConnectInfo<SocketAddr>>().map(|info| info.0), ..app })
    }
}

impl App {
    pub(crate) fn new(connecting: &Connecting, security: ClientSecurity, user: Option<String>) -> Self {
        Self::of(connecting, &client(connecting.bootstrap.clone(), security), user, None)
    }

    /// `earlier` is the same user with an older token. Its forms stay valid, and its charts go on.
    pub(crate) fn of(
        connecting: &Connecting,
        cluster: &Cluster,
        user: Option<String>,
        earlier: Option<&Self>,
    ) -> Self {
        let delivery =
            ProducerOptions { delivery_timeout: 3 * OPERATION_TIMEOUT, ..ProducerOptions::default() };
        let history = match earlier {
            Some(earlier) => earlier.history().continued(cluster),
            None => History::of_user(cluster, connecting.history.as_deref()),
        };
        let shared = Shared {
            producer: Producer::new(cluster.apart(), delivery),
            snapshot: Snapshot::new(cluster, &connecting.loader),
            schemas: Arc::new(Schemas::new(cluster.clone(), connecting.schema_registry.clone())),
            history: Arc::new(history),
            admin: Admin::new(cluster.clone()),
            connect: connecting.connect.clone(),
            audit: connecting.audit.clone(),
            attempts: earlier.map(|earlier| Arc::clone(&earlier.shared.attempts)).unwrap_or_default(),
            naming: Arc::clone(&connecting.naming),
            user,
            has_logout: connecting.single_sign_on.as_ref().is_none_or(|proxy| proxy.logout_url().is_some()),
        };
        Self { shared: Arc::new(shared), token: earlier.map_or_else(Token::random, Self::token), peer: None }
    }

    /// Another session with the same connections and cached data.
    pub(crate) fn with_new_token(&self) -> Self {
        Self { shared: Arc::clone(&self.shared), token: Token::random(), peer: None }
    }

    /// Returns a number that is the same for two sessions only if they share their history and their confirmations.
    pub(crate) fn identity(&self) -> usize {
        Arc::as_ptr(&self.shared.attempts).addr()
    }

    pub(crate) fn admin(&self) -> &Admin {
        &self.shared.admin
    }

    pub(crate) fn cluster(&self) -> &Cluster {
        self.shared.admin.cluster()
    }

    pub(crate) fn producer(&self) -> &Producer {
        &self.shared.producer
    }

    pub(crate) fn snapshot(&self) -> &Snapshot {
        &self.shared.snapshot
    }

    pub(crate) fn history(&self) -> &Arc<History> {
        &self.shared.history
    }

    pub(crate) fn schemas(&self) -> &Arc<Schemas> {
        &self.shared.schemas
    }

    pub(crate) fn attempts(&self) -> &Attempts {
        &self.shared.attempts
    }

    pub(crate) fn connect(&self) -> Option<&Workers> {
        self.shared.connect.as_ref()
    }

    /// Adds an event of this user to the console's audit log, if it has one.
    pub(crate) fn record(&self, event: AuditEvent<'_>) {
        let Some(audit) = &self.shared.audit else { return };
        let principal = Some(format!("User:{}", self.login_name().unwrap_or("ANONYMOUS")));
        let peer = self.peer.unwrap_or_else(|| SocketAddr::from(([0, 0, 0, 0], 0)));
        audit.record(&AuditEntry { time_ms: now().0, event, principal, peer, listener: "CONSOLE" });
    }

    pub(crate) fn token(&self) -> Token {
        self.token.clone()
    }

    pub(crate) fn frame(&self, section: Section) -> Frame {
        let user = self.shared.user.clone().map(|user| (user, self.shared.has_logout.then(|| self.token())));
        Frame {
            section,
            label: self.shared.naming.label(self.cluster().cluster_id()),
            has_menu: true,
            has_schemas: self.schemas().has_registry(),
            has_connect: self.connect().is_some(),
            user,
        }
    }

    /// Whether the user may do this to the cluster itself.
    pub(crate) async fn may(&self, operation: Operation) -> Result<bool, Failure> {
        Ok(SecurityAdmin::new(self.admin()).may(operation).await?)
    }

    /// The name with which the console logs in at the brokers, if it logs in.
    pub(crate) fn login_name(&self) -> Option<&str> {
        self.cluster().options().security.login.as_ref().map(|login| login.user.as_str())
    }

    /// The current metadata of a topic.
    pub(crate) async fn topic(&self, name: &str) -> Result<Topic, Failure> {
        let found = Topic::describe(self.cluster(), name).await?;
        Ok(found.ok_or_else(|| Failure::no_topic(name))?.with_flags(self.admin()).await)
    }

    /// A topic that users may change. Internal topics are read-only.
    pub(crate) async fn changeable(&self, name: &str) -> Result<Topic, Failure> {
        let topic = self.topic(name).await?;
        if topic.holds_schemas {
            return Err(Failure::form(
                "Topic",
                format!("{name} {SCHEMA_TOPIC_WARNING}. It cannot be changed here"),
            ));
        }
        if topic.is_internal {
            return Err(Failure::form(
                "Topic",
                format!("{name} belongs to the cluster itself and cannot be changed here"),
            ));
        }
        Ok(topic)
    }
}
