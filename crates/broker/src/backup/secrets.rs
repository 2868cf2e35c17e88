//! Removes the secrets from the metadata of a backup that is not encrypted, and lists them for a restore.
//!
//! Each secret leaves a *stub* with its name in [`ConfigResource::Planner`]. Every release reads such a backup,
//! and every restore drops the stubs, since it keeps only the keys that it knows there. So a stub never
//! reaches the metadata of a running cluster.

use klamm_config::{Setting, server_setting};
use klamm_metadata::{ConfigResource, MetadataDelta, MetadataImage, MetadataRecord, ReplayError};

const USER_STUB: &str = "omitted/user/";
const TOKEN_STUB: &str = "omitted/token/";
const SETTING_STUB: &str = "omitted/setting/";

/// The secrets that a backup lacks because it is not encrypted.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct OmittedSecrets {
    /// The names of the SCRAM users.
    pub users: Vec<String>,
    pub delegation_tokens: usize,
    /// The dynamic settings of the type `password`, each as `RESOURCE NAME`.
    pub settings: Vec<String>,
}

impl OmittedSecrets {
    pub fn of(backup: &MetadataImage) -> Self {
        let names = |stub: &str| -> Vec<String> {
            let state = backup.configs.resource(&ConfigResource::Planner);
            let keys = state.into_iter().flat_map(|state| state.keys());
            keys.filter_map(|key| key.strip_prefix(stub)).map(str::to_owned).collect()
        };
        Self {
            users: names(USER_STUB),
            delegation_tokens: names(TOKEN_STUB).len(),
            settings: names(SETTING_STUB),
        }
    }
}

/// Returns `image` with stubs in place of its secrets, or `None` if it has no secret.
pub(super) fn without_secrets(image: &MetadataImage) -> Result<Option<MetadataImage>, ReplayError> {
    let mut delta = MetadataDelta::new(image.clone());
    let mut has_secret = false;
    for (position, (resource, settings)) in image.configs.resources().enumerate() {
        for key in settings.keys() {
            let Some(stub) = stub(resource, position, key) else { continue };
            has_secret = true;
            delta.replay(&MetadataRecord::ConfigChanged {
                resource: resource.clone(),
                key: key.clone(),
                value: None,
            })?;
            delta.replay(&MetadataRecord::ConfigChanged {
                resource: ConfigResource::Planner,
                key: stub,
                value: Some(String::new()),
            })?;
        }
    }
    // The replay has also advanced the history, which must stay at the position in the backup's name.
    Ok(has_secret.then(|| MetadataImage { configs: delta.image().configs.clone(), ..image.clone() }))
}

/// The key of the stub, if this setting is a secret. `position` is that of the resource among all.
fn stub(resource: &ConfigResource, position: usize, key: &str) -> Option<String> {
    match resource {
        ConfigResource::User(name) => Some(format!("{USER_STUB}{name}")),
        // A token's password is derived from its id, so the stub must not have that id.
        ConfigResource::DelegationToken(_) => Some(format!("{TOKEN_STUB}{position}")),
        ConfigResource::Broker(id) => is_password(key).then(|| format!("{SETTING_STUB}broker/{id} {key}")),
        ConfigResource::BrokerDefault => is_password(key).then(|| format!("{SETTING_STUB}brokers {key}")),
        ConfigResource::Topic(_)
        | ConfigResource::Group(_)
        | ConfigResource::ClientMetrics(_)
        | ConfigResource::Acls(_)
        | ConfigResource::Quota(_)
        | ConfigResource::Planner => None,
    }
}

/// A broker setting that this release does not know counts as a password, as in Kafka.
fn is_password(key: &str) -> bool {
    server_setting(key).is_none_or(Setting::is_sensitive)
}

#[cfg(test)]
mod tests {
    use klamm_config::Table;
    use klamm_metadata::{ClusterStateKey, Timeline};
    use klamm_types::BrokerId;

    use super::*;
    use crate::metadata::ImageFile;

    fn image(settings: &[(ConfigResource, &str, &str)]) -> MetadataImage {
        let mut delta = MetadataDelta::new(MetadataImage::empty());
        delta.replay(&MetadataRecord::TimelineStarted(Timeline::default())).unwrap();
        for (resource, key, value) in settings.iter().cloned() {
            let value = Some(value.to_owned());
            delta.replay(&MetadataRecord::ConfigChanged { resource, key: key.to_owned(), value }).unwrap();
        }
        delta.image().clone()
    }

    #[test]
    fn a_backup_keeps_only_the_names_of_secrets() {
        let broker = ConfigResource::Broker(BrokerId(1));
        let alice = ConfigResource::User("alice".to_owned());
        let token = |id: &str| ConfigResource::DelegationToken(id.to_owned());
        let location = "listener.name.ssl.ssl.keystore.location";
        let original = image(&[
            (alice.clone(), "SCRAM-SHA-256", "SECRET"),
            (alice, "SCRAM-SHA-512", "SECRET"),
            (token("SECRET-1"), "terms", "SECRET"),
            (token("SECRET-1"), "expiry.ms", "1"),
            (token("SECRET-2"), "terms", "SECRET"),
            (broker.clone(), "listener.name.ssl.ssl.keystore.key", "SECRET"),
            (broker.clone(), location, "/keys"),
            (ConfigResource::BrokerDefault, "of.a.later.release", "SECRET"),
            (ConfigResource::BrokerDefault, "log.retention.ms", "5"),
        ]);
        let stripped = without_secrets(&original).unwrap().unwrap();
        assert_eq!(stripped.history, original.history);
        let bytes = ImageFile { cluster_id: "c".to_owned(), image: stripped }.to_bytes();
        assert!(!bytes.windows(6).any(|window| window == b"SECRET"));

        let backup = ImageFile::from_bytes(&bytes.into()).unwrap().image;
        let settings = ["broker/1 listener.name.ssl.ssl.keystore.key", "brokers of.a.later.release"];
        let omitted = OmittedSecrets {
            users: vec!["alice".to_owned()],
            delegation_tokens: 2,
            settings: settings.map(str::to_owned).into(),
        };
        assert_eq!(OmittedSecrets::of(&backup), omitted);
        assert_eq!(backup.configs.value(&broker, location), Some("/keys"));
        assert_eq!(backup.configs.value(&ConfigResource::BrokerDefault, "log.retention.ms"), Some("5"));
        let stubs = backup.configs.resource(&ConfigResource::Planner).unwrap();
        assert!(stubs.keys().all(|stub| ClusterStateKey::parse(stub).is_none()), "a restore must drop them");
        assert_eq!(without_secrets(&backup), Ok(None));
    }

    #[test]
    fn only_brokers_have_passwords_among_their_settings() {
        for table in [Table::Topic, Table::Group, Table::ClientMetrics] {
            assert!(!table.settings().iter().any(Setting::is_sensitive), "{table:?}");
        }
    }
}
