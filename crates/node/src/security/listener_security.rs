//! TLS and logins of the client listeners, from the settings that Apache Kafka has for them.

mod oauth;
mod renewal;

use std::sync::Arc;
use std::time::Duration;

use klamm_broker::metadata::ClusterMetadata;
use klamm_config::{Key, keys};
use klamm_kafka_api::{ListenerSasl, ListenerSecurity, ListenerTls, token_issuer};
use klamm_metadata::ConfigResource;
use klamm_rpc::KnownQuorum;
use klamm_security::Secret;
use klamm_security::delegation::DelegationToken;
use klamm_security::sasl::{PlainUsers, SaslConfig, SaslMechanism, ScramUsers};
use klamm_security::scram::{ScramCredential, ScramMechanism};
use klamm_security::tls::ServerTls;

use crate::error::NodeError;
use crate::settings::listener_settings::ListenerSettings;

pub(crate) use oauth::watch_issuer_keys;
pub(crate) use renewal::Renewal;

/// The only callback handler class that is accepted, because what it does is built in.
const CALLBACK_HANDLER: &str = "OAuthBearerValidatorCallbackHandler";

/// An unknown user gets a *decoy*, a made-up credential, so that a login does not reveal which users exist.
/// Decoys are modelled on at most this many real users.
const DECOY_SAMPLES: usize = 8;

/// Users in the metadata, as this broker has applied it.
struct MetadataUsers<M> {
    metadata: M,
    /// The quorum's id seeds the decoys: it is random, the same on all brokers, and no client can read it.
    quorum: KnownQuorum,
}

impl<M: ClusterMetadata> ScramUsers for MetadataUsers<M> {
    fn credential(&self, mechanism: ScramMechanism, user: &str) -> Option<ScramCredential> {
        let image = self.metadata.image();
        let stored = image.configs.value(&ConfigResource::User(user.to_owned()), mechanism.name())?;
        ScramCredential::from_stored(stored)
    }

    fn decoy(&self, mechanism: ScramMechanism, user: &str) -> ScramCredential {
        let image = self.metadata.image();
        let users = image.configs.resources_from(&ConfigResource::User(String::new()));
        let users =
            users.take(DECOY_SAMPLES).take_while(|(resource, _)| matches!(resource, ConfigResource::User(_)));
        let real: Vec<_> = users
            .filter_map(|(_, stored)| ScramCredential::from_stored(stored.get(mechanism.name())?))
            .collect();
        let seed = self.quorum.get().map(|quorum| quorum.0).unwrap_or_default();
        ScramCredential::decoy(&seed, mechanism, user, &real)
    }

    fn delegation_token(&self, id: &str) -> Option<DelegationToken> {
        DelegationToken::find(&self.metadata.image(), id)
    }
}

impl ListenerSettings<'_> {
    fn server_tls(&self) -> Result<ServerTls, NodeError> {
        ServerTls::load(&self.tls_settings()?).map_err(|error| self.problem(format!("has no TLS: {error}")))
    }

    fn tls(&self) -> Result<ListenerTls, NodeError> {
        if let Some(rules) = self.text(keys::SSL_PRINCIPAL_MAPPING_RULES).filter(|rules| rules != "DEFAULT") {
            // A properties file drops single backslashes, which is hard to see otherwise.
            tracing::info!(listener = self.name, %rules, "read ssl.principal.mapping.rules");
        }
        Ok(ListenerTls { server: Arc::new(self.server_tls()?), names: self.name_rules()? })
    }

    fn plain_users(&self) -> Result<PlainUsers, NodeError> {
        let setting = format!("listener.name.{}.plain.sasl.jaas.config", self.name.to_lowercase());
        let Some(module) = self.login_module(SaslMechanism::Plain)? else {
            return Err(self.problem(format!("needs {setting} with its users")));
        };
        let users = module.options.iter().filter_map(|(option, value)| {
            Some((option.strip_prefix("user_")?.to_owned(), Secret::new(value.as_str())))
        });
        let users = PlainUsers(users.collect());
        if let Some(user) = module.options.get("username").filter(|user| !users.0.contains_key(*user)) {
            tracing::warn!(
                listener = self.name,
                user,
                "this user cannot log in: add user_{user}=\"...\" to {setting}"
            );
        }
        Ok(users)
    }

    /// The mechanisms, and the users of PLAIN.
    fn logins(&self) -> Result<(Vec<SaslMechanism>, PlainUsers), NodeError> {
        let mechanisms = self.mechanisms()?;
        for mechanism in &mechanisms {
            self.login_module(*mechanism)?;
            self.of_mechanism(*mechanism).check_callback_handler()?;
        }
        let plain = mechanisms.contains(&SaslMechanism::Plain).then(|| self.plain_users()).transpose()?;
        Ok((mechanisms, plain.unwrap_or_default()))
    }

    /// Reports what would stop the listener, except for what needs the network. Blocks while it reads files.
    pub(crate) fn check(&self) -> Result<(), NodeError> {
        let (has_tls, has_sasl) = self.layers();
        if has_tls {
            self.name_rules()?;
            self.server_tls()?;
        }
        if has_sasl && self.logins()?.0.contains(&SaslMechanism::OAuthBearer) {
            oauth::check(&self.of_mechanism(SaslMechanism::OAuthBearer))?;
        }
        Ok(())
    }

    /// The protection of the listener. Blocks while it reads files and downloads keys.
    pub(crate) fn read(
        &self,
        metadata: impl ClusterMetadata,
        quorum: KnownQuorum,
    ) -> Result<ListenerSecurity, NodeError> {
        let (has_tls, has_sasl) = self.layers();
        let tls = has_tls.then(|| self.tls()).transpose()?;
        let sasl = has_sasl.then(|| self.sasl(Arc::new(MetadataUsers { metadata, quorum }))).transpose()?;
        Ok(ListenerSecurity { tls, sasl: sasl.map(Arc::new), audit: None })
    }

    fn sasl(&self, users: Arc<dyn ScramUsers>) -> Result<ListenerSasl, NodeError> {
        let (mechanisms, plain) = self.logins()?;
        let session_max = mechanisms.iter().filter_map(|mechanism| {
            let millis = self.of_mechanism(*mechanism).unsigned(keys::CONNECTIONS_MAX_REAUTH_MS);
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
            failure_delay: Duration::from_millis(
                self.unsigned(keys::CONNECTION_FAILED_AUTHENTICATION_DELAY_MS),
            ),
            request_bytes_max: self
                .unsigned(keys::SASL_SERVER_MAX_RECEIVE_SIZE)
                .try_into()
                .unwrap_or(usize::MAX),
        })
    }

    fn check_callback_handler(&self) -> Result<(), NodeError> {
        const NAME: Key<Option<String>> = keys::SASL_SERVER_CALLBACK_HANDLER_CLASS;
        let is_built_in =
            |class: &str| class.starts_with("org.apache.kafka.") && class.ends_with(CALLBACK_HANDLER);
        match self.text(NAME).filter(|class| !is_built_in(class)) {
            Some(class) => Err(self.problem(format!("has {NAME}={class}, but there are no plug-in classes"))),
            None => Ok(()),
        }
    }

    pub(crate) fn mechanisms(&self) -> Result<Vec<SaslMechanism>, NodeError> {
        let known = "PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 and OAUTHBEARER";
        let mut mechanisms = Vec::new();
        for name in self.get(keys::SASL_ENABLED_MECHANISMS) {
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
