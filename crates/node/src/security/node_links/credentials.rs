//! The three kinds of credentials with which nodes authenticate each other.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use klamm_config::{Key, keys};
use klamm_rpc::{LinkCredentials, LinkKind, LinkTls};
use klamm_security::sasl::SaslMechanism;
use klamm_security::tls::{
    LinkPassword, NameRules, NodeTls, StoreWatch, TlsSettings, Usage, describe, named_node, own_certificate,
    own_chain, subject_of,
};
use klamm_security::{Principal, Secret};
use klamm_types::BrokerId;
use parking_lot::{Mutex, RwLock};
use rustls::pki_types::CertificateDer;
use rustls::{ClientConfig, ServerConfig};

use crate::security::authorizer::authorizer;
use crate::security::refresh::keep_fresh;
use crate::settings::listener_settings::ListenerSettings;
use crate::settings::node_config::NodeConfig;

const CERTIFICATE_ID: Key<String> = keys::KLAMM_NODE_CERTIFICATE_ID;

/// Certificates that a node issues itself, with its id.
#[derive(Debug)]
struct Issued {
    tls: NodeTls,
    /// `None` if the certificates are derived from the cluster secret.
    password: Option<LinkPassword>,
}

impl LinkCredentials for Issued {
    fn client(&self) -> Arc<ClientConfig> {
        self.tls.client.clone()
    }

    fn server(&self) -> Arc<ServerConfig> {
        self.tls.server.clone()
    }

    fn describe(&self, error: &io::Error) -> String {
        describe(error)
    }

    fn server_name(&self) -> Option<&'static str> {
        Some(NodeTls::SERVER_NAME)
    }

    fn node_of(&self, certificate: &CertificateDer<'_>) -> io::Result<Option<BrokerId>> {
        NodeTls::node_of(certificate)
            .map(Some)
            .ok_or_else(|| io::Error::other("the certificate has no node id"))
    }

    fn sign(&self, challenge: &[u8]) -> Option<Vec<u8>> {
        self.password.as_ref().map(|password| password.sign(challenge))
    }
}

pub(super) fn of_secret(secrets: &Secret, node: BrokerId) -> io::Result<LinkTls> {
    let tls = NodeTls::new(secrets, node).map_err(io::Error::other)?;
    Ok(LinkTls { kind: LinkKind::ClusterSecret, credentials: Arc::new(Issued { tls, password: None }) })
}

/// For a SASL listener: the password with which Kafka's nodes would log in. `setting` names their mechanism.
///
/// # Errors
/// What is missing.
pub(super) fn of_password(
    config: &NodeConfig,
    listener: &str,
    setting: Key<String>,
) -> Result<LinkTls, String> {
    let mechanism = SaslMechanism::from_name(&config.settings.get(setting).to_uppercase());
    let mechanism = mechanism.filter(|mechanism| SaslMechanism::ALL.contains(mechanism));
    let mechanism = mechanism.ok_or_else(|| format!("{setting} is neither PLAIN nor SCRAM"))?;
    let module = config.login_module(listener, mechanism).map_err(|problem| format!("it {problem}"))?;
    let password =
        module.and_then(|mut module| module.options.remove("password")).filter(|text| !text.is_empty());
    let password =
        password.ok_or_else(|| format!("its login module for {} has no password", mechanism.name()))?;
    let tls = NodeTls::unauthenticated(config.node_id).map_err(|error| error.to_string())?;
    let credentials = Issued { tls, password: Some(LinkPassword::new(&Secret::new(password))) };
    Ok(LinkTls { kind: LinkKind::Listener, credentials: Arc::new(credentials) })
}

/// Whether this node is the only voter. It may then be the whole cluster, and need no links to other brokers.
pub(super) fn is_only_controller(config: &NodeConfig) -> bool {
    config.roles.controller && config.quorum.voters.len() == 1
}

/// The key store and trust store of an `SSL` listener. A certificate that names a node id is bound to it.
#[derive(Debug)]
pub(crate) struct Stores {
    demands: Demands,
    /// Locked during a reload, so that an older one cannot overwrite a newer one.
    settings: Mutex<TlsSettings>,
    watch: StoreWatch,
    current: RwLock<NodeTls>,
    chain: RwLock<Vec<CertificateDer<'static>>>,
    own_subject: String,
    names: NameRules,
    /// `None` without an authorizer: then a client with a certificate may do everything anyway.
    super_users: Option<BTreeSet<String>>,
}

impl Stores {
    /// # Errors
    /// What is missing.
    pub(super) fn read(config: &NodeConfig, listener: &str) -> Result<Self, String> {
        let listener = ListenerSettings::new(config, listener);
        let settings = listener.tls_settings().map_err(|error| error.to_string())?;
        if settings.trust_store.is_none() {
            return Err("it has no ssl.truststore.location".to_owned());
        }
        let demands = Demands::new(config, &listener);
        let watch = StoreWatch::new(&settings);
        let own = own_certificate(&settings).map_err(|error| error.to_string())?;
        Ok(Self {
            current: RwLock::new(demands.load(&settings)?),
            own_subject: subject_of(&own).ok_or("its certificate is malformed")?,
            names: listener.name_rules().map_err(|error| error.to_string())?,
            super_users: authorizer(&config.settings)?.map(|authorizer| authorizer.super_users),
            chain: RwLock::new(own_chain(&settings).map_err(|error| error.to_string())?),
            settings: Mutex::new(settings),
            demands,
            watch,
        })
    }

    /// Reloads the stores when their files change. Must be called within a runtime.
    pub(super) fn keep_fresh(self: &Arc<Self>) {
        keep_fresh(self, Self::refresh);
    }

    /// The certificate that new links get, followed by its issuers.
    pub(crate) fn chain(&self) -> Vec<CertificateDer<'static>> {
        self.chain.read().clone()
    }

    /// Whether links could use these stores. Blocks.
    pub(crate) fn check(&self, settings: &TlsSettings) -> Result<(), String> {
        self.demands.load(settings).map(drop)
    }

    /// Uses other stores from now on. Blocks.
    pub(crate) fn replace(&self, settings: TlsSettings) {
        *self.settings.lock() = settings;
        self.refresh();
    }

    fn refresh(&self) {
        if let Err(error) = self.reload() {
            tracing::warn!(%error, "cannot reload the certificates for links between nodes; keeping the old ones");
        }
    }

    /// Reads the stores again if they have changed, which blocks.
    pub(super) fn reload(&self) -> Result<(), String> {
        let settings = self.settings.lock();
        if self.watch.has_changed(&settings) {
            let tls = self.demands.load(&settings)?;
            let chain = own_chain(&settings).map_err(|error| error.to_string())?;
            *self.current.write() = tls;
            *self.chain.write() = chain;
        }
        Ok(())
    }
}

/// What the links on a listener demand of certificates.
#[derive(Debug)]
struct Demands {
    node: BrokerId,
    requires_id: bool,
    verifies_host: bool,
    /// The TLS roles, client or server, in which this node is sure to use its certificate.
    sides: Vec<Usage>,
    /// Whether this is the inter-broker listener. Brokers call each other, so they have the same certificate
    /// authorities. A broker and a controller need not.
    is_inter_broker: bool,
}

impl Demands {
    fn new(config: &NodeConfig, listener: &ListenerSettings<'_>) -> Self {
        let plan = &config.listeners;
        let is_inter_broker = listener.name == plan.inter_broker;
        let has_brokers = is_inter_broker && !is_only_controller(config);
        let calls_controllers =
            listener.name == plan.to_controllers && (config.roles.broker || !is_only_controller(config));
        let is_called = plan.controller.iter().any(|own| own.name == listener.name);
        let mut sides = Vec::new();
        sides.extend((has_brokers || is_called).then_some(Usage::Server));
        sides.extend((has_brokers || calls_controllers).then_some(Usage::Client));
        Self {
            node: config.node_id,
            requires_id: config.settings.given(CERTIFICATE_ID) == Some("required"),
            verifies_host: listener.text(keys::SSL_ENDPOINT_IDENTIFICATION_ALGORITHM).is_some(),
            sides,
            is_inter_broker,
        }
    }

    /// Reads the stores, if other nodes would accept the certificate as that of this node.
    fn load(&self, settings: &TlsSettings) -> Result<NodeTls, String> {
        let node = self.node;
        let own = own_certificate(settings).map_err(|error| error.to_string())?;
        match named_node(&own).map_err(|error| error.to_string())? {
            Some(other) if other != node => {
                return Err(format!("its certificate is that of node {other}, and this is node {node}"));
            }
            None if self.requires_id => {
                return Err(format!(
                    "its certificate lacks the name URI:urn:klamm:node:{node}, which {CERTIFICATE_ID} requires"
                ));
            }
            _ => {}
        }
        for side in &self.sides {
            NodeTls::check_own(settings, *side, self.is_inter_broker).map_err(|error| error.to_string())?;
        }
        NodeTls::of_stores(settings, self.verifies_host).map_err(|error| error.to_string())
    }
}

impl LinkCredentials for Stores {
    fn client(&self) -> Arc<ClientConfig> {
        self.current.read().client.clone()
    }

    fn server(&self) -> Arc<ServerConfig> {
        self.current.read().server.clone()
    }

    fn describe(&self, error: &io::Error) -> String {
        describe(error)
    }

    fn server_name(&self) -> Option<&'static str> {
        None
    }

    /// Returns the node id that a trusted certificate names, if any. Clients have certificates of the same
    /// authority, so with an authorizer the subject must also be this node's own or that of a super user.
    fn node_of(&self, certificate: &CertificateDer<'_>) -> io::Result<Option<BrokerId>> {
        let node = named_node(certificate).map_err(io::Error::other)?;
        if node.is_none() && self.demands.requires_id {
            return Err(io::Error::other(format!(
                "the certificate has no node id, which {CERTIFICATE_ID} requires"
            )));
        }
        let Some(super_users) = &self.super_users else { return Ok(node) };
        let subject = subject_of(certificate).unwrap_or_default();
        let principal = self.names.apply(&subject).map(|name| Principal::user(&name).to_string());
        // Public authorities issue certificates without a subject to anyone.
        let is_own = !subject.is_empty() && subject == self.own_subject;
        if is_own || principal.as_ref().is_some_and(|name| super_users.contains(name)) {
            return Ok(node);
        }
        Err(io::Error::other(format!("{} is not in super.users", principal.unwrap_or(subject))))
    }

    fn sign(&self, _: &[u8]) -> Option<Vec<u8>> {
        None
    }
}
