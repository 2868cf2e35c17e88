//! The features of the cluster, as clients see them (KIP-584).

use std::sync::Arc;

use klamm_metadata::{FeatureRange, shown_level};

use crate::handlers::cluster::Cluster;
use crate::handlers::cluster::api_versions::{FeatureSource, Features, FinalizedFeature, SupportedFeature};

/// A feature of Kafka that is always at level 1 here. It has no record, and brokers do not register it.
pub(super) struct FixedFeature {
    pub(super) name: &'static str,
    /// Why it cannot be disabled.
    pub(super) reason: &'static str,
}

impl FixedFeature {
    pub(super) const LEVEL: i16 = 1;

    const ALL: [Self; 2] = [
        Self { name: "eligible.leader.replicas.version", reason: "eligible leader replicas are always on" },
        Self { name: "kraft.version", reason: "the voters of the metadata quorum can always be changed" },
    ];

    pub(super) fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|feature| feature.name == name)
    }
}

/// Reads the features from the newest metadata image.
pub(crate) struct ClusterFeatures {
    cluster: Arc<Cluster>,
    supported: Vec<SupportedFeature>,
}

impl ClusterFeatures {
    pub(crate) fn new(cluster: Arc<Cluster>, supported: Vec<FeatureRange>) -> Self {
        let supported = supported.into_iter().map(|range| SupportedFeature {
            level_min: shown_level(&range.name, range.level_min),
            level_max: shown_level(&range.name, range.level_max),
            name: range.name,
        });
        // Kafka advertises these features with the range 0 to 1. Clients that cannot read a range from 0 do
        // not get them.
        let fixed = FixedFeature::ALL.map(|feature| SupportedFeature {
            name: feature.name.to_owned(),
            level_min: 0,
            level_max: FixedFeature::LEVEL,
        });
        Self { cluster, supported: supported.chain(fixed).collect() }
    }
}

impl FeatureSource for ClusterFeatures {
    fn features(&self) -> Features {
        let image = self.cluster.metadata.image();
        let finalized = image.features.levels();
        let finalized = finalized
            .map(|(name, level)| FinalizedFeature { name: name.to_owned(), level: shown_level(name, level) });
        let fixed = FixedFeature::ALL
            .map(|feature| FinalizedFeature { name: feature.name.to_owned(), level: FixedFeature::LEVEL });
        Features {
            supported: self.supported.clone(),
            finalized: finalized.chain(fixed).collect(),
            finalized_epoch: image.provenance.last_offset.0,
        }
    }

    fn is_node(&self, cluster_id: &str, node_id: i32) -> bool {
        *cluster_id == *self.cluster.cluster_id && node_id == self.cluster.broker.0
    }
}

#[cfg(test)]
mod tests {
    use klamm_metadata::{METADATA_VERSION, MetadataRecord, supported_features};

    use super::*;
    use crate::fixtures::cluster::TestCluster;

    #[test]
    fn the_newest_level_is_that_of_kafka_4_4() {
        let test = TestCluster::with_brokers(&[(1, false)]);
        test.learn(&[MetadataRecord::FeatureLevelSet { name: METADATA_VERSION.to_owned(), level: 8 }]);
        let features = ClusterFeatures::new(test.cluster(), supported_features()).features();
        let metadata = features.supported.iter().find(|feature| feature.name == METADATA_VERSION).unwrap();
        assert_eq!(metadata.level_max, 33, "a new level needs its place among Kafka's names");
        let levels: Vec<_> = features.finalized.iter().map(|one| (one.name.as_str(), one.level)).collect();
        assert_eq!(
            levels,
            [(METADATA_VERSION, 33), ("eligible.leader.replicas.version", 1), ("kraft.version", 1)]
        );
        assert_eq!(features.finalized_epoch, 1);
    }
}
