//! Creates the first SCRAM user of a cluster, so that someone can log in and create the others.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::time::Duration;

use klamm_broker::broker::Broker;
use klamm_broker::controller_client::ControllerApi as _;
use klamm_config::ServerSettings;
use klamm_metadata::{ConfigResource, METADATA_VERSION, MetadataImage, SECURITY_LEVEL};
use klamm_pb::controller::v1::config_operation::Kind;
use klamm_pb::controller::v1::submit_request::Change;
use klamm_pb::controller::v1::{AlterConfigs, AlterResource, ConfigOperation};
use klamm_pb::metadata::v1::ResourceType;
use klamm_security::scram::{ScramCredential, ScramMechanism};
use klamm_security::{Secret, jaas};

const SETTING: &str = "klamm.bootstrap.scram";
const TIMEOUT: Duration = Duration::from_secs(30);
/// Kafka's number for credentials without one.
const ITERATIONS: NonZeroU32 = NonZeroU32::new(4_096).unwrap();

/// A user that does not exist yet.
#[derive(Debug)]
pub(crate) struct FirstUser {
    mechanisms: Vec<ScramMechanism>,
    name: String,
    password: Secret,
    iterations: NonZeroU32,
}

impl FirstUser {
    /// From `klamm.bootstrap.scram`, in the form of `kafka-storage --add-scram`, or else the user with which brokers log in
    /// to each other in Apache Kafka.
    ///
    /// # Errors
    /// What is wrong with the setting.
    pub(crate) fn read(settings: &ServerSettings, listeners: &[String]) -> Result<Option<Self>, String> {
        match settings.text(SETTING).filter(|text| !text.is_empty()) {
            Some(text) => Self::of_storage_tool(&text)
                .map(Some)
                .ok_or_else(|| "must have the form SCRAM-SHA-256=[name=admin,password=secret]".to_owned()),
            None => Ok(listeners.iter().find_map(|listener| Self::of_listener(settings, listener))),
        }
    }

    fn of_storage_tool(text: &str) -> Option<Self> {
        let (mechanism, rest) = text.trim().split_once('=')?;
        let fields = rest.trim().strip_prefix('[')?.strip_suffix(']')?;
        let fields: BTreeMap<&str, &str> =
            fields.split(',').filter_map(|field| field.trim().split_once('=')).collect();
        Some(Self {
            mechanisms: vec![ScramMechanism::from_name(mechanism.trim())?],
            name: fields.get("name").filter(|name| !name.is_empty())?.trim_matches('"').to_owned(),
            password: Secret::new(fields.get("password")?.trim_matches('"')),
            iterations: fields.get("iterations").map_or(Some(ITERATIONS), |number| number.parse().ok())?,
        })
    }

    fn of_listener(settings: &ServerSettings, listener: &str) -> Option<Self> {
        let mechanisms = ScramMechanism::ALL.into_iter().filter_map(|mechanism| {
            let text = settings.of_listener(listener, Some(mechanism.name()), "sasl.jaas.config")?.text();
            let module = jaas::parse(&text).ok()?.into_iter().next()?;
            let user = module.options.get("username")?.clone();
            Some((mechanism, user, module.options.get("password")?.clone()))
        });
        let mechanisms: Vec<_> = mechanisms.collect();
        let (_, name, password) = mechanisms.first()?.clone();
        Some(Self {
            mechanisms: mechanisms
                .iter()
                .filter(|(_, user, _)| *user == name)
                .map(|(mechanism, ..)| *mechanism)
                .collect(),
            name,
            password: Secret::new(password),
            iterations: ITERATIONS,
        })
    }

    /// Creates the user if the cluster has none. Brokers that start together may all do it: they set the same password.
    pub(crate) async fn create(self, broker: &Broker) {
        let image = broker.metadata().image();
        if has_user(&image) || image.features.level(METADATA_VERSION) < SECURITY_LEVEL {
            return;
        }
        let password = String::from_utf8_lossy(self.password.expose()).into_owned();
        let mut operations = Vec::new();
        for mechanism in &self.mechanisms {
            match ScramCredential::new(*mechanism, &password, self.iterations) {
                Ok(credential) => operations.push(ConfigOperation {
                    kind: Kind::Set.into(),
                    key: mechanism.name().to_owned(),
                    value: Some(credential.to_stored()),
                }),
                Err(error) => return tracing::error!(%error, "cannot create the first user"),
            }
        }
        let resource = AlterResource {
            resource_type: ResourceType::User.into(),
            resource_name: self.name.clone(),
            operations,
            replace_all: false,
        };
        let change = Change::AlterConfigs(AlterConfigs { resources: vec![resource], validate_only: false });
        match broker.controller().submit(change, TIMEOUT).await {
            Ok(_) => tracing::info!(user = self.name, "created the first SCRAM user"),
            Err(error) => tracing::error!(%error, user = self.name, "cannot create the first SCRAM user"),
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
        assert_eq!((user.name.as_str(), user.iterations.get()), ("admin", 8_192));
        assert!(user.password.is(b"a=b"));
        for bad in
            ["admin", "SCRAM-SHA-1=[name=a,password=b]", "SCRAM-SHA-256=[name=a]", "SCRAM-SHA-256=name=a"]
        {
            assert!(FirstUser::of_storage_tool(bad).is_none(), "{bad}");
        }
    }
}
