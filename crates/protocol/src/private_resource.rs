//! The table of Klamm's own resource types in DescribeConfigs and IncrementalAlterConfigs.
//!
//! They carry the calls for which Kafka has no API, and other clients never see them. Kafka's own types are
//! powers of two. Below, *pairs* are `NAME=VALUE` with spaces between them.

/// Followed by a topic id, as the only state in a ListGroups request, this selects the groups with positions in
/// that topic. The topic may be in the trash. Other brokers know no such state, and list no group.
pub const POSITIONS_FILTER: &str = "klamm.positions:";

/// What a client needs to describe or to alter a resource.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ResourcePermission {
    /// `DescribeConfigs` or `AlterConfigs` on the cluster, as for an unknown type.
    ClusterConfigs,
    DescribeCluster,
    AlterCluster,
    /// `Describe` on the topic that the resource names.
    DescribeTopic,
    /// `Describe` on the group that the resource names.
    DescribeGroup,
    /// Nothing. The entries are named after topics, and the client gets those that it may describe.
    VisibleEntries,
    /// `DescribeTopic` if the resource has a name, and otherwise `VisibleEntries`.
    TopicOrVisibleEntries,
    /// Nothing. The keys name topics or the broker, and only those count that the client may describe.
    VisibleKeys,
    /// `Write` on the topic that the resource names, and `ClusterConfigs` unless it holds schemas already.
    WriteSchemas,
    /// `Delete` on the topic that the resource names, and what it takes to create the topic that comes back.
    DeleteTopic,
    /// `Read` and `Delete` on the topic that the resource names, and `Read` and `Create` on that in its first key.
    CopyTopic,
}

macro_rules! private_resources {
    ($($(#[$doc:meta])+ $name:ident = $code:literal, $describe:ident, $alter:ident;)+) => {
        /// A resource type that Kafka lacks. Its number and its encoding never change.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        #[repr(i8)]
        pub enum PrivateResource {
            $($(#[$doc])+ $name = $code,)+
        }

        impl PrivateResource {
            pub const fn code(self) -> i8 {
                self as i8
            }

            pub const fn from_code(code: i8) -> Option<Self> {
                match code {
                    $($code => Some(Self::$name),)+
                    _ => None,
                }
            }

            pub const fn describe_permission(self) -> ResourcePermission {
                match self { $(Self::$name => ResourcePermission::$describe,)+ }
            }

            pub const fn alter_permission(self) -> ResourcePermission {
                match self { $(Self::$name => ResourcePermission::$alter,)+ }
            }
        }
    };
}

// A row has the encoding, the number, the permission to describe, and the permission to alter.
private_resources! {
    /// The [alarms](crate::alarms) of the broker whose id is the name.
    Alarms = 107, DescribeCluster, ClusterConfigs;
    /// The unfinished records of share partitions. The name is a broker's id, and the keys are groups. A value
    /// has a partition and three counts.
    ShareRecords = 108, DescribeCluster, ClusterConfigs;
    /// The planner's plan, as protobuf in base64. The name is the most moves to list, and the keys are changes
    /// of goals to assume: `KEY=VALUE`, or `KEY` for a deletion. Altering it changes the goals, which needs the
    /// same permission as a reassignment.
    Plan = 109, DescribeCluster, AlterCluster;
    /// Pairs for each tiered partition of the named topic that the broker leads. They reveal little more than
    /// ListOffsets does.
    TierStatus = 110, DescribeTopic, ClusterConfigs;
    /// Checks the next objects of a partition of the named topic, and returns pairs. The keys are the
    /// partition's number and the first offset. No quota limits its reads from the object store.
    TierVerify = 111, AlterCluster, AlterCluster;
    /// Without a name, an entry for each topic that holds schemas. With such a topic's name, the highest
    /// schema ids as numbers. Altering it reserves ids.
    RegistryFacts = 112, TopicOrVisibleEntries, WriteSchemas;
    /// Pairs for each deleted topic. Altering it under a topic's name erases that topic or brings it back.
    Trash = 115, VisibleEntries, DeleteTopic;
    /// Lists the object store, and returns as pairs what a claim would change. Altering it makes the claim,
    /// which lets this cluster delete objects that another one has written.
    StoreClaim = 117, AlterCluster, AlterCluster;
    /// Pairs for each topic that is or was a mirror. The documentation of an entry names the source.
    MirrorTopics = 118, VisibleEntries, ClusterConfigs;
    /// Pairs for each mirrored partition that the broker leads. If copying fails, the documentation of the
    /// entry has the reason.
    MirrorLag = 119, VisibleEntries, ClusterConfigs;
    /// The entries of the mirrors' record whose keys begin with the name. Altering it sets or deletes entries.
    MirrorRecord = 120, DescribeCluster, AlterCluster;
    /// Pairs with counters and latencies for each key, which is a topic or `@broker`. The name is ignored.
    Traffic = 121, VisibleKeys, ClusterConfigs;
    /// Pairs for each stray log of the broker whose id is the name. Deleting an entry erases that log.
    StrayLogs = 122, DescribeCluster, AlterCluster;
    /// An entry for each node of the cluster, with a `NodeVersion` as protobuf in base64. The name is ignored.
    NodeVersions = 123, DescribeCluster, ClusterConfigs;
    /// Plans the recovery of deleted records of the named topic, or copies the next ones, and returns pairs.
    TierRecovery = 125, CopyTopic, ClusterConfigs;
    /// Pairs for each key, which is a topic, on the broker's room for it in the trash. The name is ignored.
    TrashRoom = 126, VisibleKeys, ClusterConfigs;
    /// The last rebalances of the named group, from its coordinator. Each entry has a `GroupRebalance` as protobuf in
    /// base64, the newest first.
    Rebalances = 127, DescribeGroup, ClusterConfigs;
}
