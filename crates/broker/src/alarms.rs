//! Lasting faults that only this broker can see.
//!
//! Each part of the broker derives its alarms from its state, and `Broker::alarms` collects them.
//! `klamm cluster health` lists them, and the metric `klamm_broker_active_alarms` counts them by code.

/// The kind of an alarm. Its name is stable, and has a section in `docs/operate/findings.md`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum AlarmCode {
    /// A listener has never loaded the keys of its OAuth issuer.
    IssuerKeysMissing,
    /// The certificate of a listener has expired, or expires soon.
    CertificateExpired,
    /// The clocks of the nodes differ by more than a minute.
    ClockDisagrees,
    /// A default of this broker would delete more than the cluster's, which holds instead.
    DefaultsDiffer,
    /// A log on this broker cannot be opened or has failed.
    ReplicaOffline,
    /// Writes or syncs in a log directory do not end, and its disk is not demoted.
    DiskHung,
    /// The replicas of a hung or slow disk stay out of their in-sync sets.
    DiskDemoted,
    /// A follower on this broker has committed records that its leader lacks.
    LeaderLacksRecords,
    /// An elected replica on this broker lacks tiered records, and cannot get them from the object store.
    LeaderAwaitsStore,
    /// A log on this broker has damaged offsets that await repair.
    LogDamaged,
    /// No replica can read some offsets of a log.
    NoSoundCopy,
    /// The directory of a partition was gone at a start, and no other replica is known to have all its records.
    OnlyCopyMissing,
    /// Logs that belong to no replica were set aside, and are still in the log directories.
    StrayLogs,
    /// This broker cannot read the object store, and others can.
    BrokerLacksStore,
    /// Calls to an active broker fail.
    PeerUnreachable,
    /// No replication stream from a leader can be opened.
    FetchFailing,
    /// The compaction of a log ends in a panic.
    CleanerPanicked,
    /// A replica of a compacted topic cannot be compacted, for another reason.
    CompactionFails,
    /// The dead letters of a share group cannot be written.
    DeadLettersFailing,
    /// Batches are refused, because the schemas for their validation cannot be read.
    SchemasUnreadable,
    /// Uploads, remote retention or deletions of objects keep failing.
    TieringFails,
    /// Records have waited much longer for their upload than the settings say.
    UploadsLate,
    /// Some offsets are neither on a leader nor among its remote records.
    TieredGap,
    /// An object with records is missing from the store, or altered.
    ObjectDamaged,
    /// Reads from the object store keep failing.
    StoreUnreadable,
    /// Deletions in the object store keep failing.
    StoreUndeletable,
    /// The newest backup of the metadata is much older than the settings say.
    BackupLate,
    /// Another history of this cluster has written to the object store.
    StoreContested,
}

impl AlarmCode {
    pub const ALL: &[Self] = &[
        Self::IssuerKeysMissing,
        Self::CertificateExpired,
        Self::ClockDisagrees,
        Self::DefaultsDiffer,
        Self::ReplicaOffline,
        Self::DiskHung,
        Self::DiskDemoted,
        Self::LeaderLacksRecords,
        Self::LeaderAwaitsStore,
        Self::LogDamaged,
        Self::NoSoundCopy,
        Self::OnlyCopyMissing,
        Self::StrayLogs,
        Self::BrokerLacksStore,
        Self::PeerUnreachable,
        Self::FetchFailing,
        Self::CleanerPanicked,
        Self::CompactionFails,
        Self::DeadLettersFailing,
        Self::SchemasUnreadable,
        Self::TieringFails,
        Self::UploadsLate,
        Self::TieredGap,
        Self::ObjectDamaged,
        Self::StoreUnreadable,
        Self::StoreUndeletable,
        Self::BackupLate,
        Self::StoreContested,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::IssuerKeysMissing => "issuer-keys-missing",
            Self::CertificateExpired => "certificate-expired",
            Self::ClockDisagrees => "clock-disagrees",
            Self::DefaultsDiffer => "defaults-differ",
            Self::ReplicaOffline => "replica-offline",
            Self::DiskHung => "disk-hung",
            Self::DiskDemoted => "disk-demoted",
            Self::LeaderLacksRecords => "leader-lacks-records",
            Self::LeaderAwaitsStore => "leader-awaits-store",
            Self::LogDamaged => "log-damaged",
            Self::NoSoundCopy => "no-sound-copy",
            Self::OnlyCopyMissing => "only-copy-missing",
            Self::StrayLogs => "stray-logs",
            Self::BrokerLacksStore => "broker-lacks-store",
            Self::PeerUnreachable => "peer-unreachable",
            Self::FetchFailing => "fetch-failing",
            Self::CleanerPanicked => "cleaner-panicked",
            Self::CompactionFails => "compaction-fails",
            Self::DeadLettersFailing => "dead-letters-failing",
            Self::SchemasUnreadable => "schemas-unreadable",
            Self::TieringFails => "tiering-fails",
            Self::UploadsLate => "uploads-late",
            Self::TieredGap => "tiered-gap",
            Self::ObjectDamaged => "object-damaged",
            Self::StoreUnreadable => "store-unreadable",
            Self::StoreUndeletable => "store-undeletable",
            Self::BackupLate => "backup-late",
            Self::StoreContested => "store-contested",
        }
    }
}

/// A fault that lasts.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Alarm {
    pub code: AlarmCode,
    /// The object and the cause, and what to do if anything. It is printed after `broker N: `.
    pub message: String,
}
