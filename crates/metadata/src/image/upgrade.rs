//! Decides which older nodes this release can run beside. A rolling upgrade starts from a finalized 0.6.0. Anything
//! older needs a full stop, after which the first active controller migrates the metadata.

use klamm_types::{BrokerId, Release};

use crate::{BrokerRegistration, FeatureRange, KLAMM_VERSION, MetadataImage};

/// Why this node cannot join a cluster that runs an older release.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum MissingUpgradeStep {
    #[error(
        "a rolling upgrade must start from 0.6.0, but node {node} has an older release; first upgrade all nodes to \
         0.6.0 and run `klamm cluster upgrade`, or stop all nodes before you start this release"
    )]
    OlderRelease { node: BrokerId },
    #[error(
        "a rolling upgrade must start from a finalized cluster; first run `klamm cluster upgrade` with 0.6.0 on all \
         nodes, or stop all nodes before you start this release"
    )]
    NotFinalized,
}

/// Releases before 0.6.0 do not name themselves.
fn is_too_old(release: Option<Release>) -> bool {
    release.is_none_or(|release| release < Release::V0_6)
}

fn release_of(features: &[FeatureRange]) -> Option<Release> {
    Release::from_features(features.iter().map(|feature| feature.name.as_str()))
}

impl BrokerRegistration {
    /// The release with which the broker has registered.
    pub fn release(&self) -> Option<Release> {
        release_of(&self.features)
    }
}

impl MetadataImage {
    /// Whether a broker whose binary has these `features` is recent enough for this cluster.
    pub fn admits_release(&self, features: &[FeatureRange]) -> bool {
        match self.features.is_finalized_for_0_7() {
            true => features.iter().any(|feature| feature.name == KLAMM_VERSION),
            false => !is_too_old(release_of(features)),
        }
    }

    /// Whether this release has joined the cluster before. From then on, an outdated node is refused instead.
    pub fn has_begun_upgrade(&self) -> bool {
        self.features.is_finalized_for_0_7()
            || self.cluster.brokers().any(|broker| broker.release() >= Some(Release::V0_7))
    }

    /// Checks whether the node `own` may join the running `controllers`, whose committed metadata this is.
    pub fn check_rolling_upgrade(
        &self,
        own: BrokerId,
        controllers: &[(BrokerId, Option<Release>)],
    ) -> Result<(), MissingUpgradeStep> {
        if self.has_begun_upgrade() || controllers.iter().all(|(_, release)| *release >= Some(Release::V0_7))
        {
            return Ok(());
        }
        let brokers = self.cluster.brokers().map(|broker| (broker.id, broker.release()));
        let mut nodes = controllers.iter().copied().chain(brokers);
        match nodes.find(|(node, release)| *node != own && is_too_old(*release)) {
            Some((node, _)) => Err(MissingUpgradeStep::OlderRelease { node }),
            None if self.features.needs_migration() => Err(MissingUpgradeStep::NotFinalized),
            None => Ok(()),
        }
    }

    /// Checks whether a controller of this release may take over while `broker` still runs.
    pub fn check_running_broker(&self, broker: &BrokerRegistration) -> Result<(), MissingUpgradeStep> {
        if self.has_begun_upgrade() {
            Ok(())
        } else if is_too_old(broker.release()) {
            Err(MissingUpgradeStep::OlderRelease { node: broker.id })
        } else if self.features.needs_migration() {
            Err(MissingUpgradeStep::NotFinalized)
        } else {
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use klamm_types::BrokerEpoch;

    use super::*;
    use crate::{
        DirectoryId, IncarnationId, MIGRATED_LEVELS, MetadataDelta, MetadataProvenance, MetadataRecord,
    };

    fn features(release: Option<&str>) -> Vec<FeatureRange> {
        let named =
            |release| FeatureRange { name: format!("klamm.release.{release}"), level_min: 0, level_max: 0 };
        release.into_iter().map(named).collect()
    }

    /// The brokers count from 1.
    fn image(levels: &[(&str, u16)], brokers: &[Option<&str>]) -> MetadataImage {
        let mut delta = MetadataDelta::new(MetadataImage::empty());
        for &(name, level) in levels {
            delta.replay(&MetadataRecord::FeatureLevelSet { name: name.to_owned(), level }).unwrap();
        }
        for (id, release) in (1..).zip(brokers) {
            let broker = BrokerRegistration {
                id: BrokerId(id),
                epoch: BrokerEpoch(id.into()),
                incarnation: IncarnationId([1; 16]),
                directory: DirectoryId([1; 16]),
                endpoints: Vec::new(),
                rack: None,
                features: features(*release),
                fenced: true,
                shutting_down: false,
                cordoned: false,
                heard_in: None,
            };
            delta.replay(&MetadataRecord::BrokerRegistered(broker)).unwrap();
        }
        delta.apply(MetadataProvenance::EMPTY)
    }

    #[test]
    fn only_a_finalized_0_6_is_joined_while_it_runs() {
        use MissingUpgradeStep::{NotFinalized, OlderRelease};
        let finalized = &MIGRATED_LEVELS[..];
        let unfinalized = &MIGRATED_LEVELS[..1];
        let v6 = Some("0.6.0");
        let v7 = Some("0.7.0");
        for (levels, brokers, controller, expected) in [
            (finalized, [v6, v6], v6, Ok(())),
            (finalized, [None, v6], v6, Ok(())),
            (finalized, [v6, None], v6, Err(OlderRelease { node: BrokerId(2) })),
            (finalized, [v6, v6], None, Err(OlderRelease { node: BrokerId(9) })),
            (unfinalized, [v6, v6], v6, Err(NotFinalized)),
            // After a full stop, the registrations are those of the old processes.
            (unfinalized, [None, None], v7, Ok(())),
            // One outdated node must not stop those that are upgraded.
            (finalized, [v6, v7], None, Ok(())),
        ] {
            let controllers = [(BrokerId(9), controller.and_then(Release::parse))];
            let checked = image(levels, &brokers).check_rolling_upgrade(BrokerId(1), &controllers);
            assert_eq!(checked, expected, "{levels:?} {brokers:?} {controller:?}");
        }
    }

    #[test]
    fn a_running_broker_prevents_a_takeover_unless_it_is_a_finalized_0_6() {
        for (levels, release, is_allowed) in [
            (&MIGRATED_LEVELS[..], Some("0.6.0"), true),
            (&MIGRATED_LEVELS[..], None, false),
            (&MIGRATED_LEVELS[..1], Some("0.6.0"), false),
        ] {
            let image = image(levels, &[release]);
            let broker = image.cluster.broker(BrokerId(1)).unwrap();
            assert_eq!(image.check_running_broker(broker).is_ok(), is_allowed, "{levels:?} {release:?}");
        }
    }

    #[test]
    fn a_broker_of_0_6_is_admitted_until_the_upgrade_is_finalized() {
        let own = [crate::supported_features(), vec![FeatureRange::own_release()]].concat();
        let admitted = |image: MetadataImage| {
            [features(None), features(Some("0.6.0")), own.clone()]
                .map(|features| image.admits_release(&features))
        };
        assert_eq!(admitted(image(&MIGRATED_LEVELS, &[])), [false, true, true]);
        assert_eq!(admitted(image(&[(KLAMM_VERSION, 1)], &[])), [false, false, true]);
    }
}
