//! TLS and logins of the client listeners, from the settings that Apache Kafka has for them.

mod oauth;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use klamm_broker::metadata::ClusterMetadata;
use klamm_config::{ServerSettings, Value};
use klamm_kafka_api::{ListenerSasl, ListenerSecurity, ListenerTls, token_issuer};
use klamm_metadata::{ConfigResource, SecurityProtocol};
use klamm_security::delegation::DelegationToken;
use klamm_security::jaas::{self, JaasModule};
use klamm_security::sasl::{PlainUsers, SaslConfig, SaslMechanism, ScramUsers};
use klamm_security::scram::{ScramCredential, ScramMechanism};
use klamm_security::tls::{ClientAuth, NameRules, ServerTls, Store, TlsSettings};
use klamm_security::{Authorizer, Principal, Secret};

use crate::error::NodeError;

/// Kafka's authorizer, and the class that it replaced.
const AUTHORIZERS: [&str; 2] = ["StandardAuthorizer", "AclAuthorizer"];

/// The only callback handler class that is accepted, because what it does is built in.
const CALLBACK_HANDLER: &str = "OAuthBearerValidatorCallbackHandler";
/// How often key stores and key sets are checked for whether they must be read again.
const REFRESH_INTERVAL: Duration = Duration::from_secs(2);

/// Users in the metadata, as this broker has applied it.
struct MetadataUsers<M>(M);

impl<M: ClusterMetadata> ScramUsers for MetadataUsers<M> {
    fn credential(&self, mechanism: ScramMechanism, user: &str) -> Option<ScramCredential> {
        let image = self.0.image();
        let stored = image.configs.value(&ConfigResource::User(user.to_owned()), mechanism.name())?;
        ScramCredential::from_stored(stored)
    }

    fn delegation_token(&self, id: &str) -> Option<DelegationToken> {
        DelegationToken::find(&self.0.image(), id)
    }
}

/// Reads the settings of one listener.
struct ListenerSettings<'a> {
    settings: &'a ServerSettings,
    name: &'a str,
    /// The mechanism whose own values come first.
    mechanism: Option<SaslMechanism>,
}

impl ListenerSettings<'_> {
    fn problem(&self, problem: impl std::fmt::Display) -> NodeError {
        NodeError::ListenerSecurity { name: self.name.to_owned(), problem: problem.to_string() }
    }

    /// The listener's own value, or the one for all listeners.
    fn value(&self, name: &str) -> Option<Value> {
        self.settings
            .of_listener(self.name, self.mechanism.map(SaslMechanism::name), name)
            .or_else(|| self.settings.value(name))
    }

    fn text(&self, name: &str) -> Option<String> {
        self.value(name).map(|value| value.text()).filter(|text| !text.is_empty())
    }

    fn of_mechanism(&self, mechanism: SaslMechanism) -> Self {
        Self { mechanism: Some(mechanism), ..*self }
    }

    fn is_on(&self, name: &str) -> bool {
        self.value(name) == Some(Value::Boolean(true))
    }

    /// A negative number counts as 0.
    fn unsigned(&self, name: &str) -> u64 {
        match self.value(name) {
            Some(Value::Integer(number)) => number.try_into().unwrap_or(0),
            _ => 0,
        }
    }

    fn secret(&self, name: &str) -> Option<Secret> {
        self.text(name).map(Secret::new)
    }

    fn list(&self, name: &str) -> Vec<String> {
        match self.value(name) {
            Some(Value::List(items)) => items,
            _ => Vec::new(),
        }
    }

    /// Line ends in a variable or a properties file may be written as `\n`.
    fn pem(&self, name: &str) -> Option<String> {
        self.text(name).map(|text| text.replace("\\n", "\n"))
    }

    fn tls(&self, has_sasl: bool) -> Result<ListenerTls, NodeError> {
        // As in Kafka, a client certificate on a SASL listener is only asked for by the listener's own setting.
        let own = self.settings.of_listener(self.name, None, "ssl.client.auth");
        let client_auth = if has_sasl { own } else { self.value("ssl.client.auth") };
        let client_auth = match client_auth.map(|value| value.text()).as_deref() {
            Some("required") => ClientAuth::Required,
            Some("requested") => ClientAuth::Requested,
            _ => ClientAuth::None,
        };
        let file = |location: &str, password: &str| {
            let path = PathBuf::from(self.text(location)?);
            Some(Store::File { path, password: self.secret(password) })
        };
        let inline = self.pem("ssl.keystore.certificate.chain").map(|certificates| Store::Inline {
            key: self.pem("ssl.keystore.key").map(Secret::new),
            certificates,
        });
        let key_store = file("ssl.keystore.location", "ssl.keystore.password").or(inline);
        let key_store = key_store.ok_or_else(|| self.problem("needs ssl.keystore.location"))?;
        let trusted = self.pem("ssl.truststore.certificates");
        let trusted = trusted.map(|certificates| Store::Inline { key: None, certificates });
        let settings = TlsSettings {
            key_store,
            key_password: self.secret("ssl.key.password"),
            trust_store: file("ssl.truststore.location", "ssl.truststore.password").or(trusted),
            client_auth,
            versions: self.list("ssl.enabled.protocols"),
            allow_subject_changes: self.is_on("ssl.allow.dn.changes"),
            allow_host_changes: self.is_on("ssl.allow.san.changes"),
        };
        let rules = self.text("ssl.principal.mapping.rules").unwrap_or_default();
        if rules != "DEFAULT" {
            // A properties file drops single backslashes, which is hard to see otherwise.
            tracing::info!(listener = self.name, %rules, "read ssl.principal.mapping.rules");
        }
        let names = NameRules::parse(&rules)
            .map_err(|error| self.problem(format!("has bad ssl.principal.mapping.rules: {error}")))?;
        let server =
            ServerTls::load(settings).map_err(|error| self.problem(format!("has no TLS: {error}")))?;
        let (server, listener) = (Arc::new(server), self.name.to_owned());
        keep_fresh(&server, move |server| match server.reload() {
            Ok(false) => {}
            Ok(true) => tracing::info!(listener, "reloaded TLS certificates"),
            Err(error) => {
                tracing::warn!(listener, %error, "cannot reload TLS certificates; keeping the old ones");
            }
        });
        Ok(ListenerTls { server, names })
    }

    /// The login module of a mechanism; a `sasl.jaas.config` without the listener and the mechanism has no effect on a broker.
    fn login_module(&self, mechanism: SaslMechanism) -> Result<Option<JaasModule>, NodeError> {
        let value = self.settings.of_listener(self.name, Some(mechanism.name()), "sasl.jaas.config");
        let Some(text) = value.map(|value| value.text()) else { return Ok(None) };
        let modules = jaas::parse(&text).map_err(|error| {
            self.problem(format!("has a sasl.jaas.config for {} that {error}", mechanism.name()))
        })?;
        Ok(modules.into_iter().next())
    }

    fn sasl(&self, users: Arc<dyn ScramUsers>) -> Result<ListenerSasl, NodeError> {
        let mechanisms = self.mechanisms()?;
        let mut plain = PlainUsers::default();
        if mechanisms.contains(&SaslMechanism::Plain) {
            let listener = self.name.to_lowercase();
            let setting = format!("listener.name.{listener}.plain.sasl.jaas.config");
            let Some(module) = self.login_module(SaslMechanism::Plain)? else {
                return Err(self.problem(format!("needs {setting} with its users")));
            };
            for (option, value) in &module.options {
                if let Some(user) = option.strip_prefix("user_") {
                    plain.0.insert(user.to_owned(), Secret::new(value.as_str()));
                }
            }
            if let Some(user) = module.options.get("username").filter(|user| !plain.0.contains_key(*user)) {
                tracing::warn!(
                    listener = self.name,
                    user,
                    "this user cannot log in: add user_{user}=\"...\" to {setting}"
                );
            }
        }
        for mechanism in &mechanisms {
            self.of_mechanism(*mechanism).check_callback_handler()?;
        }
        let session_max = mechanisms.iter().filter_map(|mechanism| {
            let millis = self.of_mechanism(*mechanism).unsigned("connections.max.reauth.ms");
            (millis > 0).then(|| (*mechanism, Duration::from_millis(millis)))
        });
        let bearer = SaslMechanism::OAuthBearer;
        let oauth =
            mechanisms.contains(&bearer).then(|| oauth::validator(&self.of_mechanism(bearer))).transpose()?;
        Ok(ListenerSasl {
            session_max: session_max.collect(),
            config: SaslConfig {
                mechanisms,
                plain,
                scram: users,
                oauth,
                tokens: token_issuer(self.settings),
            },
            failure_delay: Duration::from_millis(self.unsigned("connection.failed.authentication.delay.ms")),
            request_bytes_max: self.unsigned("sasl.server.max.receive.size").try_into().unwrap_or(usize::MAX),
        })
    }

    fn check_callback_handler(&self) -> Result<(), NodeError> {
        const NAME: &str = "sasl.server.callback.handler.class";
        let is_built_in =
            |class: &str| class.starts_with("org.apache.kafka.") && class.ends_with(CALLBACK_HANDLER);
        match self.text(NAME).filter(|class| !is_built_in(class)) {
            Some(class) => Err(self.problem(format!("has {NAME}={class}, but there are no plug-in classes"))),
            None => Ok(()),
        }
    }

    fn mechanisms(&self) -> Result<Vec<SaslMechanism>, NodeError> {
        let known = "PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 and OAUTHBEARER";
        let mut mechanisms = Vec::new();
        for name in self.list("sasl.enabled.mechanisms") {
            match SaslMechanism::from_name(&name.to_uppercase()) {
                Some(mechanism) => mechanisms.push(mechanism),
                None if name == "GSSAPI" => {
                    let fix = format!(
                        "Kerberos (GSSAPI) is not served: set sasl.enabled.mechanisms to some of {known}"
                    );
                    return Err(self.problem(fix));
                }
                None => {
                    return Err(self.problem(format!("has the SASL mechanism {name}; served are {known}")));
                }
            }
        }
        if mechanisms.is_empty() {
            Err(self.problem("needs sasl.enabled.mechanisms"))
        } else {
            Ok(mechanisms)
        }
    }
}

/// Runs `refresh` on a thread that may block, at intervals, until `target` is dropped.
fn keep_fresh<T: Send + Sync + 'static>(target: &Arc<T>, mut refresh: impl FnMut(&T) + Send + 'static) {
    let target = Arc::downgrade(target);
    tokio::spawn(async move {
        loop {
            tokio::time::sleep(REFRESH_INTERVAL).await;
            let Some(target) = target.upgrade() else { return };
            let refreshing = tokio::task::spawn_blocking(move || {
                refresh(&target);
                refresh
            });
            // An error means that the runtime has ended.
            let Ok(returned) = refreshing.await else { return };
            refresh = returned;
        }
    });
}

/// The protection of a listener. Blocks while it reads files and downloads keys.
///
/// # Errors
/// [`NodeError::ListenerSecurity`] with what is missing or wrong.
pub(crate) fn read(
    settings: &ServerSettings,
    name: &str,
    protocol: SecurityProtocol,
    metadata: impl ClusterMetadata,
) -> Result<ListenerSecurity, NodeError> {
    let listener = ListenerSettings { settings, name, mechanism: None };
    let (has_tls, has_sasl) = match protocol {
        SecurityProtocol::Plaintext => (false, false),
        SecurityProtocol::Ssl => (true, false),
        SecurityProtocol::SaslPlaintext => (false, true),
        SecurityProtocol::SaslSsl => (true, true),
    };
    let tls = if has_tls { Some(listener.tls(has_sasl)?) } else { None };
    let sasl =
        if has_sasl { Some(Arc::new(listener.sasl(Arc::new(MetadataUsers(metadata)))?)) } else { None };
    Ok(ListenerSecurity { tls, sasl, audit: None })
}

/// The authorizer, if one is set.
///
/// # Errors
/// A class that is not Kafka's own.
pub(crate) fn authorizer(settings: &ServerSettings) -> Result<Option<Authorizer>, String> {
    let class = settings.text("authorizer.class.name").unwrap_or_default();
    if class.is_empty() {
        return Ok(None);
    }
    let name = class.rsplit('.').next().unwrap_or_default();
    if !AUTHORIZERS.contains(&name) {
        return Err(format!(
            "is {class}, and only Kafka's own can be used: org.apache.kafka.metadata.authorizer.StandardAuthorizer"
        ));
    }
    let users = settings.text("super.users").unwrap_or_default();
    let users = users.split(';').map(str::trim).filter(|user| !user.is_empty());
    let prefix = format!("{}:", Principal::TYPE);
    if let Some(bad) = users.clone().find(|user| !user.starts_with(&prefix)) {
        return Err(format!("needs super.users like User:admin, separated by semicolons, not {bad:?}"));
    }
    let super_users = users.map(str::to_owned).collect();
    Ok(Some(Authorizer {
        super_users,
        allow_without_acl: settings.boolean("allow.everyone.if.no.acl.found"),
    }))
}
