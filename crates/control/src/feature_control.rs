//! Feature levels that all nodes support and use (KIP-584).

use std::collections::BTreeSet;

use klamm_metadata::{
    ACL_VERSION, ConfigResource, DELETION_VERSION, Goal, KLAMM_VERSION, METADATA_VERSION, MetadataImage,
    MetadataRecord, PLANNER_LEVEL, QUORUM_ID_LEVEL, VALIDATION_VERSION, is_network_acl, shown_level,
    validation_switch,
};
use klamm_types::{BrokerId, ErrorCode, QuorumId, TopicName};

use crate::{ControlConfig, ControlResult, HasErrorCode};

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
    /// `FEATURE_UPDATE_FAILED`: the log may contain records of the higher level, which the lower one cannot
    /// read.
    #[error("{METADATA_VERSION} cannot go back from {} to {}", shown_level(METADATA_VERSION, *.current), shown_level(METADATA_VERSION, *.level))]
    MetadataDowngrade {
        /// The finalized level.
        current: u16,
        /// The requested level.
        level: u16,
    },
    /// `FEATURE_UPDATE_FAILED`: a node without the feature would stop at records that the log may contain.
    #[error("{name} cannot be lowered, since older releases cannot read the data that it allows")]
    Irreversible { name: String },
    /// `FEATURE_UPDATE_FAILED`: without the feature, brokers could join that ignore the topic's setting.
    #[error("{VALIDATION_VERSION} cannot be lowered while the topic {topic} has {setting}=true")]
    ValidationInUse { topic: TopicName, setting: &'static str },
    /// `FEATURE_UPDATE_FAILED`: without the feature, brokers could join that ignore the ACL.
    #[error("{ACL_VERSION} cannot be lowered while an ACL on {pattern} has a network as its host")]
    NetworkAclInUse { pattern: String },
}

impl HasErrorCode for FeatureError {
    fn error_code(&self) -> ErrorCode {
        match self {
            Self::NamedTwice { .. } => ErrorCode::InvalidRequest,
            Self::MetadataDowngrade { .. }
            | Self::Irreversible { .. }
            | Self::ValidationInUse { .. }
            | Self::NetworkAclInUse { .. } => ErrorCode::FeatureUpdateFailed,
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

    /// The first records of a new cluster: all features at the highest level of this binary, the planner's
    /// default, and `drawn` as the quorum id, which must never have been used. If a quorum without an id has
    /// reached level 3 of `metadata.version`, it gets one. Otherwise there are no records.
    pub fn bootstrap(&self, drawn: QuorumId) -> ControlResult<()> {
        let mut level = self.image.features.level(METADATA_VERSION);
        let mut records = Vec::new();
        if level == 0 {
            for range in &self.config.features {
                if range.name == METADATA_VERSION {
                    level = range.level_max;
                }
                records.push(MetadataRecord::FeatureLevelSet {
                    name: range.name.clone(),
                    level: range.level_max,
                });
            }
            if level >= PLANNER_LEVEL {
                records.push(crate::goals::store(Goal::AutomaticByDefault));
            }
        }
        if self.image.quorum_id.is_none() && level >= QUORUM_ID_LEVEL {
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
        let mut records = Vec::new();
        let mut changed = Vec::new();
        for update in updates {
            if !names.insert(&update.name) {
                return Err(FeatureError::NamedTwice { name: update.name.clone() });
            }
            self.validate(update)?;
            if update.level != self.image.features.level(&update.name) {
                changed.push(update.name.clone());
                records
                    .push(MetadataRecord::FeatureLevelSet { name: update.name.clone(), level: update.level });
            }
        }
        Ok(ControlResult::atomic(records, changed))
    }

    fn validate(&self, update: &FeatureUpdate) -> Result<(), FeatureError> {
        let FeatureUpdate { name, level, kind } = update.clone();
        let current = self.image.features.level(&name);
        let upgrade = kind == FeatureUpdateKind::Upgrade;
        if (upgrade && level < current) || (!upgrade && level > current) {
            return Err(FeatureError::WrongDirection { name, current, level, wanted: kind });
        }
        if name == METADATA_VERSION && level < current {
            return Err(FeatureError::MetadataDowngrade { current, level });
        }
        if (name == DELETION_VERSION || name == KLAMM_VERSION) && level < current {
            return Err(FeatureError::Irreversible { name });
        }
        if name == VALIDATION_VERSION && level < current {
            self.check_no_topic_validates()?;
        }
        if name == ACL_VERSION
            && level < current
            && let Some((_, pattern)) = self.image.configs.acls_from("").find(|(key, _)| is_network_acl(key))
        {
            return Err(FeatureError::NetworkAclInUse { pattern: pattern.to_owned() });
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

    fn check_no_topic_validates(&self) -> Result<(), FeatureError> {
        let live = self.image.configs.resources().filter_map(|(resource, settings)| match resource {
            ConfigResource::Topic(topic) => Some((topic, settings)),
            _ => None,
        });
        // A topic in the trash would come back with its settings.
        let trashed = self.image.trash.topics().map(|trashed| (&trashed.topic.name, &trashed.settings));
        for (topic, settings) in live.chain(trashed) {
            if let Some(setting) = validation_switch(settings) {
                return Err(FeatureError::ValidationInUse { topic: topic.clone(), setting });
            }
        }
        Ok(())
    }
}
