//! Creates the first SCRAM user of a cluster, so that someone can log in and create the others.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use klamm_broker::broker::Broker;
use klamm_broker::controller::client::ControllerApi as _;
use klamm_config::{Key, keys};
use klamm_metadata::{ConfigResource, MetadataImage};
use klamm_pb::controller::v1::config_operation::Kind;
use klamm_pb::controller::v1::submit_request::Change;
use klamm_pb::controller::v1::{AlterConfigs, AlterResource, ConfigOperation};
use klamm_pb::metadata::v1::ResourceType;
use klamm_security::Secret;
use klamm_security::sasl::SaslMechanism;
use klamm_security::scram::{self, ScramCredential, ScramMechanism};

use crate::settings::node_config::NodeConfig;

const SETTING: Key<Option<String>> = keys::KLAMM_BOOTSTRAP_SCRAM;
const TIMEOUT: Duration = Duration::from_secs(30);
/// Kafka's default number of SCRAM iterations.
const ITERATIONS: NonZeroU32 = NonZeroU32::new(4_096).unwrap();

/// A user that a node creates by itself, without the request of a client.
#[derive(Debug)]
pub(crate) struct FirstUser {
    name: String,
    credentials: Vec<(ScramMechanism, ScramCredential)>,
}

impl FirstUser {
    /// From `klamm.bootstrap.scram`, in the form of `kafka-storage --add-scram`, or else the user with which
    /// brokers log in to each other in Apache Kafka. The users of `KAFKA_CLIENT_USERS` follow.
    ///
    /// # Errors
    /// What is wrong with the setting.
    pub(crate) fn read(config: &NodeConfig) -> Result<Vec<Self>, String> {
        let (least, most) = scram::ITERATIONS.into_inner();
        let first = match config.settings.get(SETTING).filter(|text| !text.is_empty()) {
            Some(text) => Some(Self::of_storage_tool(&text).ok_or_else(|| {
                format!("must have the form SCRAM-SHA-256=[name=admin,password=secret], with {least} to {most} iterations")
            })?),
            None => config.listeners.clients.iter().find_map(|listener| Self::of_listener(config, &listener.name)),
        };
        let listed = config
            .first_users
            .iter()
            .filter_map(|(name, password)| Self::of_password(config, name, password));
        let is_other = |user: &Self| first.as_ref().is_none_or(|first| first.name != user.name);
        let listed: Vec<Self> = listed.filter(is_other).collect();
        Ok(first.into_iter().chain(listed).collect())
    }

    /// A user for the enabled SCRAM mechanisms; `None` if there are none.
    fn of_password(config: &NodeConfig, name: &str, password: &Secret) -> Option<Self> {
        let enabled = config.settings.get(keys::SASL_ENABLED_MECHANISMS);
        let mechanisms = enabled.iter().filter_map(|mechanism| ScramMechanism::from_name(mechanism));
        Self::with_mechanisms(name, str::from_utf8(password.expose()).ok()?, mechanisms)
    }

    pub(super) fn with_mechanisms(
        name: &str,
        password: &str,
        mechanisms: impl IntoIterator<Item = ScramMechanism>,
    ) -> Option<Self> {
        let credential =
            |mechanism| Some((mechanism, ScramCredential::new(mechanism, password, ITERATIONS).ok()?));
        let credentials: Vec<_> = mechanisms.into_iter().filter_map(credential).collect();
        (!credentials.is_empty()).then(|| Self { name: name.to_owned(), credentials })
    }

    fn of_storage_tool(text: &str) -> Option<Self> {
        let (mechanism, rest) = text.trim().split_once('=')?;
        let mechanism = ScramMechanism::from_name(mechanism.trim())?;
        let fields = rest.trim().strip_prefix('[')?.strip_suffix(']')?.split(',');
        // A field without a name is the rest of a password with a comma, which must not be cut off silently.
        let fields: BTreeMap<&str, &str> =
            fields.map(|field| field.trim().split_once('=')).collect::<Option<_>>()?;
        let field = |name: &str| {
            fields.get(name).map(|value| value.trim_matches('"')).filter(|value| !value.is_empty())
        };
        let iterations = field("iterations").map_or(Some(ITERATIONS), |number| number.parse().ok());
        let iterations = iterations.filter(|number| scram::ITERATIONS.contains(&number.get()))?;
        let bytes = |text: &str| BASE64.decode(text).ok();
        let credential = match (field("password"), field("salt"), field("saltedpassword")) {
            (Some(password), None, None) => ScramCredential::new(mechanism, password, iterations).ok()?,
            (Some(password), Some(salt), None) => {
                ScramCredential::of_password(mechanism, password, &bytes(salt)?, iterations)
            }
            (None, Some(salt), Some(salted)) => ScramCredential::of_salted_password(
                mechanism,
                &bytes(salted)?,
                &bytes(salt)?,
                iterations.get(),
            ),
            _ => return None,
        };
        Some(Self { name: field("name")?.to_owned(), credentials: vec![(mechanism, credential)] })
    }

    fn of_listener(config: &NodeConfig, listener: &str) -> Option<Self> {
        let logins = ScramMechanism::ALL.into_iter().filter_map(|mechanism| {
            let mut options = config.login_module(listener, SaslMechanism::Scram(mechanism)).ok()??.options;
            let credential = ScramCredential::new(mechanism, options.get("password")?, ITERATIONS).ok()?;
            Some((options.remove("username")?, (mechanism, credential)))
        });
        let logins: Vec<_> = logins.collect();
        let name = logins.first()?.0.clone();
        let credentials =
            logins.into_iter().filter_map(|(user, credential)| (user == name).then_some(credential));
        Some(Self { credentials: credentials.collect(), name })
    }

    /// Creates the users if the cluster has none. Brokers that start together may all do it: they set the same
    /// passwords.
    pub(crate) async fn create(users: &[Self], broker: &Broker) {
        let image = broker.metadata().image();
        if has_user(&image) {
            return;
        }
        let user = users.iter().map(|user| user.name.as_str()).collect::<Vec<_>>().join(",");
        match broker.controller().submit(Self::change(users), TIMEOUT).await {
            Ok(_) => tracing::info!(user, "created the first SCRAM user"),
            Err(error) => tracing::error!(%error, user, "cannot create the first SCRAM user"),
        }
    }

    pub(super) fn change(users: &[Self]) -> Change {
        let resources = users.iter().map(Self::resource).collect();
        Change::AlterConfigs(AlterConfigs { resources, validate_only: false })
    }

    fn resource(&self) -> AlterResource {
        let operations = self.credentials.iter().map(|(mechanism, credential)| ConfigOperation {
            kind: Kind::Set.into(),
            key: mechanism.name().to_owned(),
            value: Some(credential.to_stored()),
        });
        AlterResource {
            resource_type: ResourceType::User.into(),
            resource_name: self.name.clone(),
            operations: operations.collect(),
            replace_all: false,
        }
    }
}

pub(crate) fn has_user(image: &MetadataImage) -> bool {
    image.configs.resources().any(|(resource, _)| matches!(resource, ConfigResource::User(_)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_form_of_the_storage_tool_is_read() {
        let user = FirstUser::of_storage_tool("SCRAM-SHA-512=[name=admin,password=\"a=b\",iterations=8192]")
            .unwrap();
        assert_eq!((user.name.as_str(), user.credentials[0].1.iterations), ("admin", 8_192));
        let stored = |text: &str| FirstUser::of_storage_tool(text).unwrap().credentials[0].1.to_stored();
        let salted = scram::salted_password(
            ScramMechanism::Sha256,
            &klamm_security::Secret::new("a=b"),
            b"salt",
            ITERATIONS,
        );
        assert_eq!(
            stored("SCRAM-SHA-256=[name=a,salt=c2FsdA==,password=\"a=b\"]"),
            stored(&format!("SCRAM-SHA-256=[name=a,salt=c2FsdA==,saltedpassword={}]", BASE64.encode(salted)))
        );
        for bad in [
            "admin",
            "SCRAM-SHA-1=[name=a,password=b]",
            "SCRAM-SHA-256=[name=a]",
            "SCRAM-SHA-256=name=a",
            "SCRAM-SHA-256=[name=a,password=b,c]",
            "SCRAM-SHA-256=[name=a,password=b,iterations=1]",
        ] {
            assert!(FirstUser::of_storage_tool(bad).is_none(), "{bad}");
        }
    }
}
