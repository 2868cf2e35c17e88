//! The values of settings as they apply to one listener.

use std::path::PathBuf;

use klamm_config::{ServerSettings, Value};
use klamm_metadata::SecurityProtocol;
use klamm_security::Secret;
use klamm_security::jaas::JaasModule;
use klamm_security::sasl::SaslMechanism;
use klamm_security::tls::{ClientAuth, NameRules, Store, TlsSettings};

use crate::error::NodeError;
use crate::settings::node_config::NodeConfig;

/// Reads the settings of one listener.
pub(crate) struct ListenerSettings<'a> {
    config: &'a NodeConfig,
    pub(crate) settings: &'a ServerSettings,
    pub(crate) name: &'a str,
    /// The mechanism whose own values come first.
    mechanism: Option<SaslMechanism>,
}

impl<'a> ListenerSettings<'a> {
    pub(crate) fn new(config: &'a NodeConfig, name: &'a str) -> Self {
        Self { config, settings: &config.settings, name, mechanism: None }
    }

    /// Whether the listener has TLS, and whether it has SASL.
    pub(crate) fn layers(&self) -> (bool, bool) {
        match self.config.listeners.protocols.get(self.name) {
            None | Some(SecurityProtocol::Plaintext) => (false, false),
            Some(SecurityProtocol::Ssl) => (true, false),
            Some(SecurityProtocol::SaslPlaintext) => (false, true),
            Some(SecurityProtocol::SaslSsl) => (true, true),
        }
    }

    pub(crate) fn problem(&self, problem: impl std::fmt::Display) -> NodeError {
        NodeError::ListenerSecurity { name: self.name.to_owned(), problem: problem.to_string() }
    }

    /// The listener's own value, or the one for all listeners.
    fn value(&self, name: &str) -> Option<Value> {
        self.settings
            .of_listener(self.name, self.mechanism.map(SaslMechanism::name), name)
            .or_else(|| self.settings.value(name))
    }

    pub(crate) fn text(&self, name: &str) -> Option<String> {
        self.value(name).map(|value| value.text()).filter(|text| !text.is_empty())
    }

    pub(crate) fn of_mechanism(&self, mechanism: SaslMechanism) -> Self {
        Self { mechanism: Some(mechanism), ..*self }
    }

    pub(crate) fn is_on(&self, name: &str) -> bool {
        self.value(name) == Some(Value::Boolean(true))
    }

    /// A negative number counts as 0.
    pub(crate) fn unsigned(&self, name: &str) -> u64 {
        match self.value(name) {
            Some(Value::Integer(number)) => number.try_into().unwrap_or(0),
            _ => 0,
        }
    }

    fn secret(&self, name: &str) -> Option<Secret> {
        self.text(name).map(Secret::new)
    }

    pub(crate) fn list(&self, name: &str) -> Vec<String> {
        match self.value(name) {
            Some(Value::List(items)) => items,
            _ => Vec::new(),
        }
    }

    /// Line ends in a variable or a properties file may be written as `\n`.
    fn pem(&self, name: &str) -> Option<String> {
        self.text(name).map(|text| text.replace("\\n", "\n"))
    }

    pub(crate) fn client_auth(&self) -> ClientAuth {
        let (_, has_sasl) = self.layers();
        // As in Kafka, a client certificate on a SASL listener is only asked for by the listener's own setting.
        let own = self.settings.of_listener(self.name, None, "ssl.client.auth");
        let client_auth = if has_sasl { own } else { self.value("ssl.client.auth") };
        match client_auth.map(|value| value.text()).as_deref() {
            Some("required") => ClientAuth::Required,
            Some("requested") => ClientAuth::Requested,
            _ => ClientAuth::None,
        }
    }

    pub(crate) fn tls_settings(&self) -> Result<TlsSettings, NodeError> {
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
        Ok(TlsSettings {
            key_store,
            key_password: self.secret("ssl.key.password"),
            trust_store: file("ssl.truststore.location", "ssl.truststore.password").or(trusted),
            client_auth: self.client_auth(),
            versions: self.list("ssl.enabled.protocols"),
            allow_subject_changes: self.is_on("ssl.allow.dn.changes"),
            allow_host_changes: self.is_on("ssl.allow.san.changes"),
        })
    }

    pub(crate) fn name_rules(&self) -> Result<NameRules, NodeError> {
        let rules = self.text("ssl.principal.mapping.rules").unwrap_or_default();
        NameRules::parse(&rules)
            .map_err(|error| self.problem(format!("has bad ssl.principal.mapping.rules: {error}")))
    }

    pub(crate) fn login_module(&self, mechanism: SaslMechanism) -> Result<Option<JaasModule>, NodeError> {
        self.config.login_module(self.name, mechanism).map_err(|problem| self.problem(problem))
    }
}
