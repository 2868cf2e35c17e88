//! The features of the cluster, as clients see them (KIP-584).

use std::sync::Arc;

use klamm_metadata::{FeatureRange, shown_level};

use crate::handlers::cluster::Cluster;
use crate::handlers::cluster::api_versions::{FeatureSource, Features, FinalizedFeature, SupportedFeature};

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
        Self { cluster, supported: supported.collect() }
    }
}

impl FeatureSource for ClusterFeatures {
    fn features(&self) -> Features {
        let image = self.cluster.metadata.image();
        let finalized = image.features.levels();
        let finalized = finalized
            .map(|(name, level)| FinalizedFeature { name: name.to_owned(), level: shown_level(name, level) });
        Features {
            supported: self.supported.clone(),
            finalized: finalized.collect(),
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
        assert_eq!(features.finalized, [FinalizedFeature { name: METADATA_VERSION.to_owned(), level: 33 }]);
        assert_eq!(features.finalized_epoch, 1);
    }
}
