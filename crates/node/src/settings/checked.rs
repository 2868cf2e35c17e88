//! Checks all settings of a node before it starts.

use klamm_broker::metadata::ImageFile;
use klamm_config::keys;
use klamm_log::fs::RealFs;
use klamm_metadata::MetadataImage;
use klamm_tier::{Claimant, Ownership, OwnershipError, TierConfig};

use crate::error::NodeError;
use crate::monitoring::telemetry::Levels;
use crate::registry::RegistrySettings;
use crate::security::authorizer::authorizer;
use crate::security::first_user::FirstUser;
use crate::security::listener_security::Renewal;
use crate::security::node_links::NodeLinks;
use crate::security::open_listeners;
use crate::settings::derived::DerivedSettings;
use crate::settings::listener_settings::ListenerSettings;
use crate::settings::memory::fit_defaults;
use crate::settings::node_config::{InitialControllers, NodeConfig};
use crate::settings::origin::Origin;
use crate::settings::sources::{LoadedSettings, Sources};
use crate::settings::{tier, unread};
use crate::storage::check_default_dir;

/// Valid settings, as far as this can be checked without access to disks and sockets.
#[derive(Clone, Debug)]
pub struct CheckedSettings {
    pub loaded: LoadedSettings,
    pub config: NodeConfig,
    /// The settings of the node's parts.
    pub derived: DerivedSettings,
    pub(crate) levels: Levels,
}

impl CheckedSettings {
    /// Reads and checks all settings.
    ///
    /// # Errors
    /// All errors that were found.
    pub fn read(sources: &Sources) -> Result<Self, NodeError> {
        let mut loaded = sources.load()?;
        tier::imply_switch(&mut loaded.settings);
        fit_defaults(&mut loaded.settings);
        let mut config = NodeConfig::new(&loaded)?;
        InitialControllers::apply_stored(&mut config)?;
        tier::check(&loaded, config.roles)?;
        for notice in unread::of_missing_role(&config, loaded.notices.iter().map(|(_, notice)| notice)) {
            match loaded.origin(&notice.name) {
                Origin::Default => {}
                origin => loaded.unknown.push((origin, notice)),
            }
        }
        let derived = DerivedSettings::new(&loaded)?;
        let levels = Levels::read(&config.log_level)
            .map_err(|error| loaded.unfit(keys::KLAMM_LOG_LEVEL, format!("cannot be used: {error}")))?;
        Ok(Self { loaded, config, derived, levels })
    }

    /// Also checks key stores, logins and open listeners, which reads files. May bind listeners to loopback.
    /// Returns warnings about certificates that expire.
    ///
    /// # Errors
    /// The first error that was found.
    pub fn check_security(&mut self) -> Result<Vec<String>, NodeError> {
        let links = self.secure()?;
        let renewal = Renewal::from_disk(&self.config, self.stored_image(), links)?;
        renewal.start()?;
        Ok(renewal.expiry_warnings())
    }

    /// Fails if this is a new node without `log.dirs`. Reads files, but creates none.
    pub fn check_directories(&self) -> Result<(), NodeError> {
        Ok(check_default_dir(&RealFs, &self.config)?)
    }

    /// The newest metadata that the broker has stored, which is empty before its first start.
    fn stored_image(&self) -> MetadataImage {
        let files =
            self.config.log_dirs.iter().map(|dir| ImageFile::read(&RealFs, &dir.join(ImageFile::NAME)));
        let stored = files.flatten().map(|file| file.image).max_by_key(|image| image.provenance.last_offset);
        stored.unwrap_or_else(MetadataImage::empty)
    }

    /// Opens the object store, if there is one. Reads files, but makes no call.
    pub fn open_tier(&self) -> Result<Option<TierConfig>, NodeError> {
        Ok(tier::open(&self.config.settings).map_err(|error| self.loaded.unfit(error.name, error.problem))?)
    }

    /// Writes, reads, lists and deletes an object in the store of a broker, or only lists. Returns the name of the
    /// store. If the cluster has uploaded records, a store without an owner is the wrong one, and fails the check.
    pub fn check_store(&self, is_read_only: bool) -> Result<Option<String>, NodeError> {
        let tier = if self.config.roles.broker { self.open_tier()? } else { None };
        let Some(TierConfig { store, .. }) = tier else { return Ok(None) };
        let runtime = tokio::runtime::Builder::new_current_thread().build();
        let runtime = runtime.map_err(|source| NodeError::System { what: "start a runtime", source })?;
        let probed = if is_read_only {
            runtime.block_on(store.probe_listing())
        } else {
            runtime.block_on(store.probe())
        };
        probed.map_err(|error| self.loaded.unfit(error.name, error.problem))?;
        let name = store.to_string();
        if Claimant::of(&self.stored_image()).is_some_and(|claimant| claimant.has_objects) {
            let owner = runtime.block_on(Ownership::new(store).owner()).map_err(OwnershipError::from);
            if let Err(error) = owner.and_then(|owner| owner.ok_or(OwnershipError::Unknown)) {
                let problem = format!("does not work: {error}");
                return Err(self.loaded.unfit(keys::KLAMM_REMOTE_URL, problem).into());
            }
        }
        Ok(Some(name))
    }

    /// The part of [`Self::check_security`] that needs no key store, secret or file of a client.
    pub fn check_access(&self) -> Result<(), NodeError> {
        let Self { loaded, config, .. } = self;
        authorizer(&config.settings).map_err(|problem| loaded.unfit(keys::AUTHORIZER_CLASS_NAME, problem))?;
        FirstUser::read(config).map_err(|problem| loaded.unfit(keys::KLAMM_BOOTSTRAP_SCRAM, problem))?;
        for listener in &config.listeners.clients {
            let listener = ListenerSettings::new(config, &listener.name);
            if let (_, true) = listener.layers() {
                listener.mechanisms()?;
            }
        }
        Ok(())
    }

    pub(crate) fn secure(&mut self) -> Result<NodeLinks, NodeError> {
        self.check_access()?;
        let Self { loaded, config, derived, .. } = self;
        for listener in &config.listeners.clients {
            ListenerSettings::new(config, &listener.name).check()?;
        }
        let links = NodeLinks::read(loaded, config)?;
        if config.settings.get(open_listeners::SETTING) != "allow" {
            let notices = open_listeners::close(loaded, config, &links)?;
            derived.notices.extend(notices.into_iter().map(|notice| (loaded.origin("listeners"), notice)));
        }
        RegistrySettings::read(config)?;
        Ok(links)
    }

    /// Settings without effect, or with another effect than written, one line each.
    pub fn notices(&self) -> Vec<String> {
        let all = self.loaded.unknown.iter().chain(&self.derived.notices).chain(&self.loaded.notices);
        all.map(|(origin, notice)| format!("{origin}: {}: {}", notice.name, notice.reason)).collect()
    }
}
