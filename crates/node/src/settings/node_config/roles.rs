//! `process.roles`.

use klamm_config::keys;

use crate::settings::error::ConfigError;
use crate::settings::sources::LoadedSettings;

/// The roles of a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Roles {
    /// Hosts partitions and serves clients.
    pub broker: bool,
    /// Votes in the metadata quorum.
    pub controller: bool,
}

pub(super) fn roles(loaded: &LoadedSettings) -> Result<Roles, ConfigError> {
    let names = loaded.settings.get(keys::PROCESS_ROLES);
    let has = |role: &str| names.iter().any(|name| name == role);
    let roles = Roles { broker: has("broker"), controller: has("controller") };
    if roles.broker || roles.controller {
        Ok(roles)
    } else {
        Err(loaded.unfit(keys::PROCESS_ROLES, "is empty; it must be broker, controller or broker,controller"))
    }
}
