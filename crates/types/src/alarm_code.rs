//! The table of alarm codes. Brokers, `klamm why` and `klamm cluster health` classify alarms only by it.

/// How bad an alarm is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AlarmSeverity {
    /// Consumers cannot read some records.
    Failing,
    /// One more fault would affect clients, or an operation is stuck.
    AtRisk,
    /// No record is at risk, and the remedy may be a rolling restart. Such a restart waits for
    /// `klamm cluster health` after each broker, so that command ignores the alarm.
    Warning,
}

/// What an alarm concerns.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AlarmScope {
    /// The whole broker, even if the message names one partition as an example.
    Broker,
    /// One log directory, whose disk may block requests.
    Disk,
    /// The link between two brokers. Both of them may raise the alarm.
    Link,
    /// The alarm's partition and no other. An alarm without a partition concerns them all.
    Partition,
    /// The alarm's group, in the whole topic of the alarm's partition.
    Group,
}

/// Work that a fault can hold up. An alarm then explains the symptoms of that.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StalledWork {
    /// Replicas stay out of sync.
    Replication,
    /// Records cannot move from the disks to the object store.
    Tiering,
    /// Records or objects stay although they are due for deletion.
    Deletion,
}

macro_rules! alarm_codes {
    ($($(#[$doc:meta])+ $code:ident =
        $name:literal, $severity:ident, $scope:ident, [$($work:ident),*], $metric:expr, $page:literal;)+) => {
        /// The kind of an alarm.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
        pub enum AlarmCode {
            $($(#[$doc])+ $code,)+
        }

        impl AlarmCode {
            pub const ALL: &[Self] = &[$(Self::$code),+];

            /// The stable name, which has a section in `docs/operate/findings.md`.
            pub const fn name(self) -> &'static str {
                match self { $(Self::$code => $name,)+ }
            }

            /// Returns `None` for a name that this release does not know.
            pub fn from_name(name: &str) -> Option<Self> {
                Self::ALL.iter().copied().find(|code| code.name() == name)
            }

            pub const fn severity(self) -> AlarmSeverity {
                match self { $(Self::$code => AlarmSeverity::$severity,)+ }
            }

            pub const fn scope(self) -> AlarmScope {
                match self { $(Self::$code => AlarmScope::$scope,)+ }
            }

            pub fn stalls(self, work: StalledWork) -> bool {
                match self { $(Self::$code => [$(StalledWork::$work),*].contains(&work),)+ }
            }

            /// The metric that measures the fault, if there is one besides `klamm_broker_active_alarms`.
            pub const fn metric(self) -> Option<&'static str> {
                match self { $(Self::$code => $metric,)+ }
            }

            /// The page of the manual about the part that has the fault.
            pub const fn page(self) -> &'static str {
                match self { $(Self::$code => concat!("docs/", $page, ".md"),)+ }
            }
        }
    };
}

impl AlarmCode {
    /// Whether nothing has failed, and it may be what the operator intends. It is shown, but fails no command.
    pub fn is_notice(self) -> bool {
        matches!(self, Self::ClientThrottled | Self::CertificateExpiring | Self::DnsSlow)
    }
}

// A row has the name, the severity, the scope, the work that stalls, the metric and the page.
alarm_codes! {
    /// A listener has never loaded the keys of its OAuth issuer.
    IssuerKeysMissing = "issuer-keys-missing", AtRisk, Broker, [], None, "operate/tls-and-logins";
    /// The certificate of a listener has expired.
    CertificateExpired = "certificate-expired", AtRisk, Broker, [], None, "operate/tls-and-logins";
    /// A controller that the settings name as a voter runs without a vote.
    VoterMissing = "voter-missing", AtRisk, Broker, [], None, "operate/changing-nodes";
    /// The clocks of the nodes differ by more than a minute.
    ClockDisagrees = "clock-disagrees", AtRisk, Broker, [Deletion], None, "operate/retention";
    /// A default of this broker differs from the cluster's, which holds instead.
    DefaultsDiffer = "defaults-differ", Warning, Broker, [], None, "operate/retention";
    /// This broker sets a default, and the cluster applies a value that no broker has.
    DefaultsNotApplied = "defaults-not-applied", AtRisk, Broker, [], None, "operate/retention";
    /// A log on this broker cannot be opened or has failed.
    ReplicaOffline = "replica-offline", AtRisk, Partition, [Replication],
        Some("klamm_broker_offline_replicas"), "operate/recovery";
    /// Writes or syncs in a log directory do not end, and its disk is not demoted.
    DiskHung = "disk-hung", AtRisk, Disk, [Replication],
        Some("klamm_broker_disk_hung"), "operate/disk-failures";
    /// The replicas of a hung or slow disk stay out of their in-sync sets.
    DiskDemoted = "disk-demoted", AtRisk, Disk, [Replication],
        Some("klamm_broker_disk_demoted"), "operate/disk-failures";
    /// Work on this node is waiting and does not advance.
    NodeStuck = "node-stuck", AtRisk, Broker, [Replication], None, "operate/findings";
    /// A follower on this broker has committed records that its leader lacks.
    LeaderLacksRecords = "leader-lacks-records", AtRisk, Partition, [Replication],
        None, "operate/disk-failures";
    /// An elected replica on this broker lacks tiered records, and cannot get them from the object store.
    LeaderAwaitsStore = "leader-awaits-store", AtRisk, Partition, [Replication],
        None, "operate/tiered-storage";
    /// A log on this broker has damaged offsets that await repair.
    LogDamaged = "log-damaged", AtRisk, Partition, [Replication],
        Some("klamm_broker_damaged_ranges_total"), "operate/disk-failures";
    /// No replica can read some offsets of a log.
    NoSoundCopy = "no-sound-copy", Failing, Partition, [Deletion],
        Some("klamm_broker_damaged_ranges_total"), "operate/disk-failures";
    /// The directory of a partition was gone at a start, and no other replica is known to have all its records.
    OnlyCopyMissing = "only-copy-missing", AtRisk, Broker, [Replication],
        None, "operate/disk-failures";
    /// Logs that belong to no replica were set aside, and are still in the log directories.
    StrayLogs = "stray-logs", AtRisk, Broker, [], None, "operate/findings";
    /// This broker cannot read the object store, and others can.
    BrokerLacksStore = "broker-lacks-store", AtRisk, Broker, [Replication, Tiering],
        None, "operate/tiered-storage";
    /// Calls to an active broker fail.
    PeerUnreachable = "peer-unreachable", AtRisk, Link, [Replication], None, "operate/findings";
    /// No replication stream from a leader can be opened.
    FetchFailing = "fetch-failing", AtRisk, Link, [Replication], None, "operate/findings";
    /// The compaction of a log ends in a panic.
    CleanerPanicked = "cleaner-panicked", AtRisk, Partition, [Deletion],
        Some("klamm_broker_uncleanable_partitions"), "operate/findings";
    /// A replica of a compacted topic cannot be compacted, for another reason.
    CompactionFails = "compaction-fails", AtRisk, Partition, [Deletion],
        Some("klamm_broker_uncleanable_partitions"), "operate/findings";
    /// The dead letters of a share group cannot be written.
    DeadLettersFailing = "dead-letters-failing", AtRisk, Group, [],
        Some("klamm_share_records"), "develop/queues";
    /// Batches are refused, because the schemas for their validation cannot be read.
    SchemasUnreadable = "schemas-unreadable", AtRisk, Broker, [], None, "develop/schema-validation";
    /// Uploads, remote retention or deletions of objects keep failing.
    TieringFails = "tiering-fails", AtRisk, Broker, [Tiering],
        Some("klamm_remote_failing_replicas"), "operate/tiered-storage";
    /// Records have waited much longer for their upload than the settings say.
    UploadsLate = "uploads-late", AtRisk, Broker, [Tiering],
        Some("klamm_remote_upload_overdue_seconds"), "operate/tiered-storage";
    /// Some offsets are neither on a leader nor among its remote records.
    TieredGap = "tiered-gap", AtRisk, Partition, [Tiering], None, "operate/tiered-storage";
    /// An object with records is missing from the store, or altered.
    ObjectDamaged = "object-damaged", Failing, Partition, [],
        Some("klamm_remote_failed_loads_total"), "operate/tiered-storage";
    /// Reads from the object store keep failing.
    StoreUnreadable = "store-unreadable", Failing, Broker, [Tiering],
        Some("klamm_remote_failed_calls_total"), "operate/tiered-storage";
    /// Deletions in the object store keep failing.
    StoreUndeletable = "store-undeletable", AtRisk, Broker, [Deletion],
        Some("klamm_remote_failed_calls_total"), "operate/tiered-storage";
    /// The newest backup of the metadata is much older than the settings say.
    BackupLate = "backup-late", AtRisk, Broker, [Deletion],
        Some("klamm_remote_backup_age_seconds"), "operate/restore";
    /// Another history of this cluster has written to the object store.
    StoreContested = "store-contested", AtRisk, Broker, [Deletion], None, "operate/tiered-storage";
    /// Records, files or objects stay for longer than their settings allow.
    DeletionOverdue = "deletion-overdue", AtRisk, Broker, [], None, "operate/erasing";
    /// `message.max.bytes` or a topic's `max.message.bytes` exceeds the largest request that this broker accepts.
    MessageLimitTooHigh = "message-limit-too-high", Warning, Broker, [], None, "operate/overload";
    /// Clients ask more of this broker than it can serve.
    Overloaded = "overloaded", Warning, Broker, [], Some("klamm_overloaded"), "operate/overload";
    /// The certificate of a listener expires soon.
    CertificateExpiring = "certificate-expiring", Warning, Broker, [],
        Some("klamm_certificate_expiry_timestamp_seconds"), "operate/tls-and-logins";
    /// A quota keeps delaying a client.
    ClientThrottled = "client-throttled", Warning, Broker, [],
        Some("klamm_quota_throttle_seconds_total"), "operate/acls-and-quotas";
    /// Lookups of other nodes' names are slow or fail, so their last addresses are used.
    DnsSlow = "dns-slow", Warning, Broker, [], None, "operate/findings";
}
