//! Feature levels that all nodes support and use (KIP-584).

use std::collections::BTreeSet;

use klamm_metadata::{
    ConfigResource, Goal, KLAMM_VERSION, METADATA_VERSION, MIGRATED_LEVELS, MetadataImage, MetadataRecord,
    is_irreversible, shown_level,
};
use klamm_types::{BrokerId, ErrorCode, QuorumId};

use crate::decision::draft::Draft;
use crate::partitions::settings::MIN_INSYNC_REPLICAS;
use crate::{ControlConfig, ControlResult, HasErrorCode, configuration_control};

/// A requested level of one feature.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FeatureUpdate {
    pub name: String,
    /// The level; 0 disables the feature.
    pub level: u16,
    /// Which direction of change the administrator allows.
    pub kind: FeatureUpdateKind,
}

/// The allowed direction of an update.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FeatureUpdateKind {
    /// A higher level.
    Upgrade,
    /// A lower level, if no data is lost.
    SafeDowngrade,
    /// A lower level, even if data is lost.
    UnsafeDowngrade,
}

/// Why feature levels were not changed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum FeatureError {
    /// `INVALID_REQUEST`.
    #[error("feature {name} is named twice")]
    NamedTwice { name: String },
    /// `INVALID_UPDATE_VERSION`: a level below the finalized one needs a downgrade, one above it an upgrade.
    #[error("feature {name} is at level {}, so a change to {} is not of type {wanted:?}", shown_level(.name, *.current), shown_level(.name, *.level))]
    WrongDirection {
        name: String,
        /// The finalized level.
        current: u16,
        /// The requested level.
        level: u16,
        /// The direction that the administrator allowed.
        wanted: FeatureUpdateKind,
    },
    /// `INVALID_UPDATE_VERSION`: this controller's binary does not support the level.
    #[error("the controller does not support {name} at level {}", shown_level(.name, *.level))]
    UnsupportedByController {
        name: String,
        /// The requested level.
        level: u16,
    },
    /// `INVALID_UPDATE_VERSION`: a registered broker's binary does not support the level.
    #[error("broker {broker} does not support {name} at level {}", shown_level(.name, *.level))]
    UnsupportedByBroker {
        /// The first such broker.
        broker: BrokerId,
        name: String,
        /// The requested level.
        level: u16,
    },
    /// `FEATURE_UPDATE_FAILED`: the new default of `min.insync.replicas` needs every broker's report on its file.
    #[error("the upgrade cannot be finalized while broker {broker} is down; start it, or remove it")]
    BrokerDown { broker: BrokerId },
    /// `FEATURE_UPDATE_FAILED`: the stored data may depend on the higher level.
    #[error("{name} cannot go back from {} to {}", shown_level(.name, *.current), shown_level(.name, *.level))]
    Irreversible {
        name: String,
        /// The finalized level.
        current: u16,
        /// The requested level.
        level: u16,
    },
}

impl HasErrorCode for FeatureError {
    fn error_code(&self) -> ErrorCode {
        match self {
            Self::NamedTwice { .. } => ErrorCode::InvalidRequest,
            Self::BrokerDown { .. } | Self::Irreversible { .. } => ErrorCode::FeatureUpdateFailed,
            Self::WrongDirection { .. }
            | Self::UnsupportedByController { .. }
            | Self::UnsupportedByBroker { .. } => ErrorCode::InvalidUpdateVersion,
        }
    }
}

/// Decisions about feature levels, on one image.
#[derive(Clone, Copy, Debug)]
pub struct FeatureControl<'a> {
    image: &'a MetadataImage,
    config: &'a ControlConfig,
}

impl<'a> FeatureControl<'a> {
    /// Decisions on `image`, which must be the newest one. `config` lists the features that this binary
    /// supports.
    pub fn new(image: &'a MetadataImage, config: &'a ControlConfig) -> Self {
        Self { image, config }
    }

    /// The first records of an active controller, as one entry. A new cluster gets the highest levels of this binary
    /// and the planner's default. Older metadata is migrated to the levels of a finalized 0.6.0. A quorum without an id
    /// gets `drawn`, which must never have been used.
    pub fn bootstrap(&self, drawn: QuorumId) -> ControlResult<()> {
        let features = &self.image.features;
        let set = |name: &str, level| MetadataRecord::FeatureLevelSet { name: name.to_owned(), level };
        let mut records = Vec::new();
        if features.level(METADATA_VERSION) == 0 {
            records.extend(self.config.features.iter().map(|range| set(&range.name, range.level_max)));
            records.push(crate::goals::store(Goal::AutomaticByDefault));
        } else if features.needs_migration() {
            let raised = MIGRATED_LEVELS.into_iter().filter(|(name, level)| features.level(name) < *level);
            records.extend(raised.map(|(name, level)| set(name, level)));
        }
        if self.image.quorum_id.is_none() {
            records.push(MetadataRecord::QuorumFounded { id: drawn });
        }
        ControlResult::atomic(records, ())
    }

    /// Sets levels, all or none. Returns the features whose level changes.
    pub fn update_features(
        &self,
        updates: &[FeatureUpdate],
    ) -> Result<ControlResult<Vec<String>>, FeatureError> {
        let mut names = BTreeSet::new();
        let mut draft = Draft::new(self.image);
        let mut changed = Vec::new();
        for update in updates {
            if !names.insert(&update.name) {
                return Err(FeatureError::NamedTwice { name: update.name.clone() });
            }
            self.validate(update)?;
            if update.level != self.image.features.level(&update.name) {
                changed.push(update.name.clone());
                draft
                    .push(MetadataRecord::FeatureLevelSet { name: update.name.clone(), level: update.level });
            }
        }
        if changed.iter().any(|name| name == KLAMM_VERSION) && !self.image.features.is_finalized_for_0_7() {
            self.prepare_default_minimum(&mut draft)?;
        }
        Ok(ControlResult::atomic(draft.records, changed))
    }

    /// Registries have stored a minimum of 1 for their topic in a small cluster, which would hide the new default.
    fn prepare_default_minimum(&self, draft: &mut Draft) -> Result<(), FeatureError> {
        if let Some(down) = self.image.cluster.brokers().find(|broker| broker.fenced) {
            return Err(FeatureError::BrokerDown { broker: down.id });
        }
        for topic in self.image.schema_topics() {
            let resource = ConfigResource::Topic(topic.name.clone());
            if self.image.configs.value(&resource, MIN_INSYNC_REPLICAS) == Some("1") {
                let removed = [(MIN_INSYNC_REPLICAS.to_owned(), None)].into();
                configuration_control::apply(draft, &resource, removed, self.config);
            }
        }
        Ok(())
    }

    fn validate(&self, update: &FeatureUpdate) -> Result<(), FeatureError> {
        let FeatureUpdate { name, level, kind } = update.clone();
        let current = self.image.features.level(&name);
        let upgrade = kind == FeatureUpdateKind::Upgrade;
        if (upgrade && level < current) || (!upgrade && level > current) {
            return Err(FeatureError::WrongDirection { name, current, level, wanted: kind });
        }
        if level < current && is_irreversible(&name) {
            return Err(FeatureError::Irreversible { name, current, level });
        }
        let own = self.config.features.iter().find(|range| range.name == name);
        if own.is_none_or(|range| !range.supports(level)) {
            return Err(FeatureError::UnsupportedByController { name, level });
        }
        let supports = |range: Option<&klamm_metadata::FeatureRange>| match range {
            Some(range) => range.supports(level),
            None => level == 0,
        };
        match self.image.cluster.brokers().find(|broker| !supports(broker.feature(&name))) {
            Some(broker) => Err(FeatureError::UnsupportedByBroker { broker: broker.id, name, level }),
            None => Ok(()),
        }
    }
}
