//! The values of settings as they apply to one listener.

use std::path::PathBuf;

use klamm_config::{FromValue, Key, ServerSettings, keys};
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
    pub(crate) fn get<T: FromValue>(&self, key: Key<T>) -> T {
        let own = self.settings.of_listener(self.name, self.mechanism.map(SaslMechanism::name), key);
        own.unwrap_or_else(|| self.settings.get(key))
    }

    /// An empty text counts as none.
    pub(crate) fn text<T: FromValue + Into<Option<String>>>(&self, key: Key<T>) -> Option<String> {
        let text: Option<String> = self.get(key).into();
        text.filter(|text| !text.is_empty())
    }

    pub(crate) fn of_mechanism(&self, mechanism: SaslMechanism) -> Self {
        Self { mechanism: Some(mechanism), ..*self }
    }

    /// A negative number counts as 0.
    pub(crate) fn unsigned(&self, key: Key<i64>) -> u64 {
        self.get(key).try_into().unwrap_or(0)
    }

    fn secret(&self, key: Key<Option<String>>) -> Option<Secret> {
        self.text(key).map(Secret::new)
    }

    /// Line ends in a variable or a properties file may be written as `\n`.
    fn pem(&self, key: Key<Option<String>>) -> Option<String> {
        self.text(key).map(|text| text.replace("\\n", "\n"))
    }

    pub(crate) fn client_auth(&self) -> ClientAuth {
        let (_, has_sasl) = self.layers();
        // As in Kafka, a client certificate on a SASL listener is only asked for by the listener's own
        // setting.
        let own = self.settings.of_listener(self.name, None, keys::SSL_CLIENT_AUTH);
        let client_auth = if has_sasl { own } else { Some(self.get(keys::SSL_CLIENT_AUTH)) };
        match client_auth.as_deref() {
            Some("required") => ClientAuth::Required,
            Some("requested") => ClientAuth::Requested,
            _ => ClientAuth::None,
        }
    }

    pub(crate) fn tls_settings(&self) -> Result<TlsSettings, NodeError> {
        let file = |location: Key<Option<String>>, password| {
            let path = PathBuf::from(self.text(location)?);
            Some(Store::File { path, password: self.secret(password) })
        };
        let inline = self.pem(keys::SSL_KEYSTORE_CERTIFICATE_CHAIN).map(|certificates| Store::Inline {
            key: self.pem(keys::SSL_KEYSTORE_KEY).map(Secret::new),
            certificates,
        });
        let key_store = file(keys::SSL_KEYSTORE_LOCATION, keys::SSL_KEYSTORE_PASSWORD).or(inline);
        let key_store = key_store.ok_or_else(|| self.problem("needs ssl.keystore.location"))?;
        let trusted = self.pem(keys::SSL_TRUSTSTORE_CERTIFICATES);
        let trusted = trusted.map(|certificates| Store::Inline { key: None, certificates });
        Ok(TlsSettings {
            key_store,
            key_password: self.secret(keys::SSL_KEY_PASSWORD),
            trust_store: file(keys::SSL_TRUSTSTORE_LOCATION, keys::SSL_TRUSTSTORE_PASSWORD).or(trusted),
            client_auth: self.client_auth(),
            versions: self.get(keys::SSL_ENABLED_PROTOCOLS),
            allow_subject_changes: self.get(keys::SSL_ALLOW_DN_CHANGES),
            allow_host_changes: self.get(keys::SSL_ALLOW_SAN_CHANGES),
        })
    }

    pub(crate) fn name_rules(&self) -> Result<NameRules, NodeError> {
        let rules = self.text(keys::SSL_PRINCIPAL_MAPPING_RULES).unwrap_or_default();
        NameRules::parse(&rules)
            .map_err(|error| self.problem(format!("has bad ssl.principal.mapping.rules: {error}")))
    }

    pub(crate) fn login_module(&self, mechanism: SaslMechanism) -> Result<Option<JaasModule>, NodeError> {
        self.config.login_module(self.name, mechanism).map_err(|problem| self.problem(problem))
    }
}
