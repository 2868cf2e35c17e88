//! The keys of [`ConfigResource::Planner`](crate::ConfigResource::Planner), and which of them survive a restore
//! from a backup.
//!
//! That resource holds all small state that has no record of its own, because Kafka's tools neither list nor
//! replace it, and nodes keep the keys that they do not know. A restore drops a key that is not listed here.
//! New state gets a protobuf record instead of a key.

use std::fmt::Display;

macro_rules! cluster_state_keys {
    ($($(#[$doc:meta])+ $kind:ident = $text:literal,)+) => {
        /// A kind of cluster state that is stored as a key and a string.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum ClusterStateKey {
            $($(#[$doc])+ $kind,)+
        }

        impl ClusterStateKey {
            const ALL: &[Self] = &[$(Self::$kind),+];

            /// The stored key, or the prefix of the stored keys if it ends with a slash.
            pub const fn text(self) -> &'static str {
                match self { $(Self::$kind => $text,)+ }
            }
        }
    };
}

cluster_state_keys! {
    /// The goal to drain, remove or replace a node.
    NodeGoal = "node/",
    /// The goal to balance the cluster once.
    BalanceGoal = "balance",
    /// The goal to give a topic another replication factor.
    ReplicasGoal = "replicas/",
    /// The default of `klamm.planner.enable`, which a new cluster stores.
    Automatic = "automatic",
    /// The [defaults that delete](crate::DeletionDefaults) of one owner.
    Defaults = "defaults/",
    /// The cluster's own values of those defaults.
    ClusterDefaults = "cluster-defaults",
    /// Present until the cluster has its first topic. Meanwhile its defaults follow most brokers' files.
    ProvisionalDefaults = "provisional-defaults",
    /// The values that all brokers' files have had without the cluster adopting them.
    DeclinedDefaults = "declined-defaults",
    /// The lowest `min.insync.replicas` in the brokers' files.
    LowestMinIsr = "lowest-min-isr",
    /// What the nodes' files say about unclean elections.
    UncleanDefault = "unclean-default",
    /// The public id of a topic that has come back from the trash under another name.
    Renamed = "renamed/",
    /// The last [return](crate::Undeletion) of a topic from the trash.
    Undeleted = "undeleted/",
    /// A topic that takes no records until it is put aside.
    WritePause = "write-pause/",
    /// A recent [change](crate::AclChange) of a topic's ACL.
    AclChange = "acl-change/",
    /// A topic that holds schemas.
    SchemaTopic = "schemas/topic/",
    /// The highest schema id of a topic and context.
    SchemaId = "schemas/id/",
    /// The highest schema id that a lost cluster may have given.
    SchemaFloor = "schemas/floor",
    /// A broker that cannot read the object store.
    WithoutStore = "without-store/",
    /// A location of the object store that the cluster has used.
    UsedStore = "store/",
    /// An entry of the [record of mirrors](klamm_types::MirrorKey).
    Mirror = "mirror/",
}

impl ClusterStateKey {
    /// Splits a stored key into its kind and the name after the prefix.
    pub fn parse(key: &str) -> Option<(Self, &str)> {
        Self::ALL.iter().find_map(|kind| Some((*kind, kind.name_in(key)?)))
    }

    /// The name after the prefix, if `key` is of this kind.
    pub(crate) fn name_in(self, key: &str) -> Option<&str> {
        key.strip_prefix(self.text()).filter(|name| name.is_empty() || self.text().ends_with('/'))
    }

    /// The stored key with this name after the prefix.
    pub(crate) fn with(self, name: impl Display) -> String {
        format!("{}{name}", self.text())
    }

    /// Whether a cluster that is restored from a backup begins with the backup's keys of this kind.
    pub const fn survives_restore(self) -> bool {
        match self {
            // Records and clients still have the ids. The restore then raises the numbers further.
            Self::SchemaTopic | Self::SchemaId | Self::SchemaFloor => true,
            // Goals concern the brokers of the lost cluster.
            Self::NodeGoal | Self::BalanceGoal | Self::ReplicasGoal => false,
            // A restored cluster moves replicas by itself only with `klamm.planner.enable=true`.
            Self::Automatic => false,
            // The files of the new brokers must not change what is deleted.
            Self::ClusterDefaults => true,
            // These concern the files of the lost brokers, whose ids the new ones may have.
            Self::Defaults | Self::ProvisionalDefaults | Self::DeclinedDefaults => false,
            // The controller derives these again from the reports of the new brokers.
            Self::LowestMinIsr | Self::UncleanDefault | Self::WithoutStore => false,
            // The restored cluster has the topics and the trash that these describe.
            Self::Renamed | Self::Undeleted | Self::AclChange | Self::Mirror => true,
            // The command that has asked for it has ended with the lost cluster.
            Self::WritePause => false,
            // The restored cluster makes a claim of its own, perhaps at another location.
            Self::UsedStore => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_key_is_of_two_kinds() {
        for kind in ClusterStateKey::ALL {
            let kinds = ClusterStateKey::ALL.iter().filter(|other| other.name_in(kind.text()).is_some());
            assert_eq!(Vec::from_iter(kinds), [kind]);
        }
        assert_eq!(ClusterStateKey::parse("store/s3://a/b"), Some((ClusterStateKey::UsedStore, "s3://a/b")));
        assert_eq!(ClusterStateKey::parse("balanced"), None);
    }
}
