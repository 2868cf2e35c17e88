//! The finalized features of the cluster.

use std::collections::BTreeMap;

use crate::{FeatureRange, PersistentMap};

/// The feature whose level determines which types and versions of records may be written.
pub const METADATA_VERSION: &str = "metadata.version";

/// The levels of [`METADATA_VERSION`] that this code reads; both ends inclusive. It writes only the highest.
pub const METADATA_VERSION_LEVELS: (u16, u16) = (1, 8);

/// Klamm's own feature. A release that changes stored data, or a rule that all nodes must share, adds one level.
pub const KLAMM_VERSION: &str = "klamm.version";

/// The level of [`KLAMM_VERSION`] that enables all that release 0.7.0 adds.
pub const RELEASE_0_7_LEVEL: u16 = 1;

/// The feature whose level determines which group protocols are allowed: 1 allows that of KIP-848.
pub const GROUP_VERSION: &str = "group.version";

/// The feature whose level 1 enables share groups (KIP-932).
pub const SHARE_VERSION: &str = "share.version";

/// The level of `share.version` from which share groups write dead letters (KIP-1191).
pub const DEAD_LETTERS_LEVEL: u16 = 2;

/// The feature whose level 1 enables Streams groups (KIP-1071).
pub const STREAMS_VERSION: &str = "streams.version";

/// The feature whose level determines the transaction protocol: 2 is that of KIP-890.
pub const TRANSACTION_VERSION: &str = "transaction.version";

/// Features that gate nothing, since every cluster has their highest levels. Nodes of 0.6.0 still check them.
const ACL_VERSION: &str = "klamm.acl.version";
const DELETION_VERSION: &str = "klamm.deletion.version";
const VALIDATION_VERSION: &str = "klamm.validation.version";

/// The levels of a finalized 0.6.0, to which the first active controller raises older metadata.
pub const MIGRATED_LEVELS: [(&str, u16); 8] = [
    (METADATA_VERSION, 8),
    (ACL_VERSION, 1),
    (DELETION_VERSION, 2),
    (VALIDATION_VERSION, 1),
    (GROUP_VERSION, 1),
    (SHARE_VERSION, 2),
    (STREAMS_VERSION, 1),
    (TRANSACTION_VERSION, 2),
];

/// Whether the level of `feature` can never be lowered. An operator may turn off Kafka's other features.
pub fn is_irreversible(feature: &str) -> bool {
    feature == METADATA_VERSION || feature.starts_with("klamm.")
}

/// The features that this binary supports, for its registration, ordered by name.
pub fn supported_features() -> Vec<FeatureRange> {
    let range =
        |name: &str, (level_min, level_max)| FeatureRange { name: name.to_owned(), level_min, level_max };
    vec![
        range(GROUP_VERSION, (0, 1)),
        range(ACL_VERSION, (0, 1)),
        range(DELETION_VERSION, (0, 2)),
        range(VALIDATION_VERSION, (0, 1)),
        range(KLAMM_VERSION, (0, RELEASE_0_7_LEVEL)),
        range(METADATA_VERSION, METADATA_VERSION_LEVELS),
        range(SHARE_VERSION, (0, DEAD_LETTERS_LEVEL)),
        range(STREAMS_VERSION, (0, 1)),
        range(TRANSACTION_VERSION, (0, 2)),
    ]
}

/// The first of a topic's `settings` that turns on schema validation.
pub fn validation_switch(settings: &BTreeMap<String, String>) -> Option<&'static str> {
    ["confluent.key.schema.validation", "confluent.value.schema.validation", "klamm.value.schema.decoding"]
        .into_iter()
        .find(|name| settings.get(*name).is_some_and(|value| value.trim().eq_ignore_ascii_case("true")))
}

/// Finalized feature levels (KIP-584).
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct FeaturesImage {
    levels: PersistentMap<String, u16>,
}

impl FeaturesImage {
    /// The level of `feature`; 0 if it is disabled.
    pub fn level(&self, feature: &str) -> u16 {
        self.levels.get(feature).copied().unwrap_or(0)
    }

    /// Whether these are the levels of a cluster that has not finalized 0.6.0. A new cluster has none yet.
    pub fn needs_migration(&self) -> bool {
        self.level(METADATA_VERSION) > 0
            && MIGRATED_LEVELS.iter().any(|&(name, level)| is_irreversible(name) && self.level(name) < level)
    }

    /// Whether the upgrade to 0.7.0 or later is finalized, so that no node of 0.6.0 can join.
    pub fn is_finalized_for_0_7(&self) -> bool {
        self.level(KLAMM_VERSION) >= RELEASE_0_7_LEVEL
    }

    /// All features that are on, ordered by name.
    pub fn levels(&self) -> impl Iterator<Item = (&str, u16)> {
        self.levels.iter().map(|(name, level)| (name.as_str(), *level))
    }

    pub(crate) fn set(&mut self, name: &str, level: u16) {
        if level == 0 {
            self.levels.remove(name);
        } else {
            self.levels.insert(name.to_owned(), level);
        }
    }
}
