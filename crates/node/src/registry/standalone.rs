//! Runs `klamm registry`: a schema registry in a process of its own, beside any Kafka cluster.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use klamm_registry::{BrokerUsers, RegistryOptions, Users};
use klamm_security::audit::AuditLog;
use klamm_security::tls::{ClientAuth, NameRules, Store, TlsSettings};
use klamm_security::{ClientSecurity, Secret};
use klamm_types::{NodeAddress, TopicName};
use tokio::runtime::Builder;

use super::{RunningRegistry, load_tls};
use crate::error::NodeError;
use crate::monitoring::metrics::ToolView;
use crate::monitoring::telemetry::{Levels, Telemetry};
use crate::roles::sockets::ListenAt;
use crate::settings::endpoint::{Endpoint, host_and_port};
use crate::settings::node_config::LogFormat;
use crate::signals::stop_reason;
use crate::tool_admin;

/// The options of the command.
#[derive(Clone, Debug)]
pub struct StandaloneRegistry {
    pub bootstrap: Vec<NodeAddress>,
    /// How the registry itself connects to the brokers.
    pub security: ClientSecurity,
    pub topic: String,
    /// The registry's address as `host:port`. `admin` has the same form.
    pub listen: String,
    pub admin: Option<String>,
    /// Whether clients log in as users of the cluster.
    pub has_login: bool,
    /// Whether other machines may connect without a login, or without TLS.
    pub allow_remote: bool,
    /// The key store for TLS, and its password.
    pub key_store: Option<(PathBuf, Option<String>)>,
    pub audit_log: Option<PathBuf>,
}

/// Runs a registry until the process is asked to stop. `on_ready` gets its address once it listens.
pub fn run_registry(options: StandaloneRegistry, on_ready: impl FnOnce(SocketAddr)) -> Result<(), NodeError> {
    let levels =
        Levels::read("info").map_err(|error| NodeError::registry("the log level", error.to_string()))?;
    let _telemetry = Telemetry::start(LogFormat::Text, levels);
    let runtime = Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|source| NodeError::System { what: "start threads", source })?;
    runtime.block_on(async {
        let listen = address("--listen", &options.listen)?;
        let admin = options.admin.as_deref().map(|text| address("--admin", text)).transpose()?;
        let at = ListenAt { host: &listen.host, port: listen.port, name: "registry", setting: "--listen" };
        let registry = RunningRegistry::start(at, checked(options, &listen)?).await?;
        if let Some(admin) = &admin {
            let monitor = registry.monitor();
            let sampled = monitor.clone();
            let readiness = move || {
                if monitor.is_ready() { Ok(()) } else { Err("registry: waits for its topic".to_owned()) }
            };
            tool_admin::listen(&admin.host, admin.port, ToolView::new(move || sampled.samples(), readiness))
                .await?;
        }
        on_ready(registry.address);
        stop_reason(false)
            .await
            .map(drop)
            .map_err(|source| NodeError::System { what: "catch signals", source })
    })
}

fn address(option: &'static str, text: &str) -> Result<Endpoint, NodeError> {
    let address =
        host_and_port(text).map(|NodeAddress { host, port }| Endpoint { name: String::new(), host, port });
    address.ok_or_else(|| NodeError::registry(option, format!("is {text}, and must be HOST:PORT")))
}

fn checked(options: StandaloneRegistry, listen: &Endpoint) -> Result<RegistryOptions, NodeError> {
    let StandaloneRegistry {
        bootstrap, security, topic, has_login, allow_remote, key_store, audit_log, ..
    } = options;
    let is_secured = has_login && key_store.is_some();
    if !(listen.is_loopback() || is_secured || allow_remote) {
        let problem =
            "lets other machines connect, which needs --login and --keystore, or else --allow-remote";
        return Err(NodeError::registry("--listen", problem.to_owned()));
    }
    if has_login && security.login.is_none() {
        let problem =
            "needs a SASL listener of the cluster, and the registry's own login in --command-config";
        return Err(NodeError::registry("--login", problem.to_owned()));
    }
    TopicName::new(&topic)
        .map_err(|error| NodeError::registry("--topic", format!("is no topic name: {error}")))?;
    let tls = key_store.map(|(path, password)| {
        let password = password.map(Secret::new);
        let settings = TlsSettings {
            key_store: Store::File { path, password: password.clone() },
            key_password: password,
            trust_store: None,
            client_auth: ClientAuth::None,
            versions: vec!["TLSv1.2".to_owned(), "TLSv1.3".to_owned()],
            allow_subject_changes: true,
            allow_host_changes: true,
        };
        let names = NameRules::parse("DEFAULT")
            .map_err(|error| NodeError::registry("--keystore", error.to_string()))?;
        load_tls(settings, names, "--keystore")
    });
    let audit = audit_log.map(AuditLog::open).transpose();
    let audit = audit.map_err(|error| {
        NodeError::registry(
            "--audit-log",
            format!("cannot be written: {error}; name a file that this user may write"),
        )
    })?;
    let users =
        has_login.then(|| Arc::new(BrokerUsers::new(bootstrap.clone(), security.clone())) as Arc<dyn Users>);
    Ok(RegistryOptions { bootstrap, security, topic, tls: tls.transpose()?, users, audit })
}
