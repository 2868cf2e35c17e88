//! The object store of a node, from its settings.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use klamm_config::{ServerSettings, keys};
use klamm_log::LogConfig;
use klamm_security::settings::{Writers, read_text};
use klamm_security::tls::{Store as TrustStore, client_config};
use klamm_tier::backup::BackupKey;
use klamm_tier::{Location, SettingProblem, Store, TierConfig, TierLimits};
use rustls::ClientConfig;

use crate::settings::error::ConfigError;
use crate::settings::node_config::Roles;
use crate::settings::sources::LoadedSettings;

/// Turns on `remote.log.storage.system.enable` if a store is configured and the setting is not given. The
/// controller and Kafka's tools know of tiered storage by it.
pub(crate) fn imply_switch(settings: &mut ServerSettings) {
    let switch = keys::REMOTE_LOG_STORAGE_SYSTEM_ENABLE;
    if url(settings).is_some() && settings.given(switch).is_none() {
        // The name and the value are valid.
        let _ = settings.set(switch.name(), "true");
    }
}

/// Checks the settings of tiered storage, without reading a file or calling the object store.
pub(crate) fn check(loaded: &LoadedSettings, roles: Roles) -> Result<(), ConfigError> {
    let settings = &loaded.settings;
    let properties = properties(settings);
    Location::from_properties(&properties).map_err(|error| loaded.unfit(error.name, error.problem))?;
    let switch = keys::REMOTE_LOG_STORAGE_SYSTEM_ENABLE;
    match (url(settings), settings.get(switch)) {
        (None, true) if roles.broker => Err(loaded.unfit(switch, "needs klamm.remote.url, the object store")),
        (None, _) => Ok(()),
        (Some(_), false) => {
            Err(loaded.unfit(switch, "is false, but klamm.remote.url is set; remove one of them"))
        }
        (Some(_), true) => {
            let (defaults, _) = LogConfig::from_kept_broker_properties(&properties);
            defaults.check_local_retention().map_err(|conflict| {
                let name =
                    klamm_config::topic_synonyms(conflict.name).first().map_or(conflict.name, |of| of.name);
                loaded.unfit(name, format!("cannot be {}: {}", conflict.value, conflict.rule))
            })
        }
    }
}

/// Opens the store and reads the files that its settings name. It sends no request to the store.
pub(crate) fn open(settings: &ServerSettings) -> Result<Option<TierConfig>, SettingProblem> {
    let location = Location::from_properties(&properties(settings))?;
    location.map(|location| open_at(&location, settings)).transpose()
}

/// Like [`open`], for the store at `location`.
pub(crate) fn open_at(location: &Location, settings: &ServerSettings) -> Result<TierConfig, SettingProblem> {
    let tls = location.needs_tls().then(|| tls(settings)).transpose()?;
    let store = Store::open(location, tls)?;
    Ok(TierConfig {
        limits: TierLimits::default().with_properties(&properties(settings)),
        backup_key: backup_key(settings)?,
        ..TierConfig::new(store)
    })
}

/// Logs whether the store works. This runs beside the node's start, which does not wait for the store.
pub(crate) async fn log_probe(store: Store) {
    match store.probe().await {
        Ok(()) => tracing::info!(%store, "the object store works"),
        Err(error) => {
            tracing::error!(%error, "cannot use the object store; records stay on local disks until it works");
        }
    }
}

fn url(settings: &ServerSettings) -> Option<String> {
    settings.get(keys::KLAMM_REMOTE_URL).filter(|url| !url.is_empty())
}

pub(crate) fn properties(settings: &ServerSettings) -> BTreeMap<String, String> {
    settings.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

fn tls(settings: &ServerSettings) -> Result<Arc<ClientConfig>, SettingProblem> {
    let key = keys::KLAMM_REMOTE_CA_FILE;
    let unfit = |problem| SettingProblem { name: key.name(), problem };
    let given = settings.get(key).filter(|path| !path.is_empty()).map(PathBuf::from);
    let path = given.or_else(|| openssl_probe::probe().cert_file).or_else(klamm_os::unusual_trust_store);
    let path = path
        .ok_or_else(|| unfit("is needed, since this system has no certificates of authorities".to_owned()))?;
    let trusted = TrustStore::File { path, password: None };
    client_config(&trusted, None, None, true).map_err(|error| unfit(format!("cannot be used: {error}")))
}

fn backup_key(settings: &ServerSettings) -> Result<Option<BackupKey>, SettingProblem> {
    let key = keys::KLAMM_REMOTE_BACKUP_KEY_FILE;
    let Some(path) = settings.get(key).filter(|path| !path.is_empty()) else { return Ok(None) };
    let unfit =
        |reason: String| SettingProblem { name: key.name(), problem: format!("cannot be used: {reason}") };
    let text = read_text(Path::new(&path), Writers::Restricted).map_err(|error| unfit(error.to_string()))?;
    BackupKey::parse(&text).map(Some).map_err(|error| unfit(error.to_string()))
}
