//! Lasting faults that only this broker can see.
//!
//! Alarms are derived from the state of the broker's parts on each request, so an alarm ends when its cause does.
//! `klamm cluster health` lists them, and the metric `klamm_broker_active_alarms` counts them by code.

use klamm_types::Timestamp;

use crate::broker::Broker;
use crate::partition::PartitionHandle;
use crate::replica_manager::ReplicaManager;
use crate::tier::TierService;

/// The kind of an alarm. Its name is stable, and has a section in `docs/operate/findings.md`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum AlarmCode {
    /// A listener has never loaded the keys of its OAuth issuer.
    IssuerKeysMissing,
    /// The certificate of a listener has expired, or expires soon.
    CertificateExpired,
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
    /// The directory of a partition without another replica was gone at the start.
    OnlyCopyMissing,
    /// Calls to an active broker fail.
    PeerUnreachable,
    /// No replication stream from a leader can be opened.
    FetchFailing,
    /// The compaction of a log ends in a panic.
    CleanerPanicked,
    /// The dead letters of a share group cannot be written.
    DeadLettersFailing,
    /// Uploads, remote retention or deletions of objects keep failing.
    TieringFails,
    /// Records have waited much longer for their upload than the settings say.
    UploadsLate,
    /// Some offsets are neither on a leader nor among its remote records.
    TieredGap,
    /// An object with records is missing from the store, or altered.
    ObjectDamaged,
    /// The newest backup of the metadata is much older than the settings say.
    BackupLate,
}

impl AlarmCode {
    pub const ALL: &[Self] = &[
        Self::IssuerKeysMissing,
        Self::CertificateExpired,
        Self::ReplicaOffline,
        Self::DiskHung,
        Self::DiskDemoted,
        Self::LeaderLacksRecords,
        Self::LeaderAwaitsStore,
        Self::LogDamaged,
        Self::NoSoundCopy,
        Self::OnlyCopyMissing,
        Self::PeerUnreachable,
        Self::FetchFailing,
        Self::CleanerPanicked,
        Self::DeadLettersFailing,
        Self::TieringFails,
        Self::UploadsLate,
        Self::TieredGap,
        Self::ObjectDamaged,
        Self::BackupLate,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::IssuerKeysMissing => "issuer-keys-missing",
            Self::CertificateExpired => "certificate-expired",
            Self::ReplicaOffline => "replica-offline",
            Self::DiskHung => "disk-hung",
            Self::DiskDemoted => "disk-demoted",
            Self::LeaderLacksRecords => "leader-lacks-records",
            Self::LeaderAwaitsStore => "leader-awaits-store",
            Self::LogDamaged => "log-damaged",
            Self::NoSoundCopy => "no-sound-copy",
            Self::OnlyCopyMissing => "only-copy-missing",
            Self::PeerUnreachable => "peer-unreachable",
            Self::FetchFailing => "fetch-failing",
            Self::CleanerPanicked => "cleaner-panicked",
            Self::DeadLettersFailing => "dead-letters-failing",
            Self::TieringFails => "tiering-fails",
            Self::UploadsLate => "uploads-late",
            Self::TieredGap => "tiered-gap",
            Self::ObjectDamaged => "object-damaged",
            Self::BackupLate => "backup-late",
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

/// A part of the node outside of the broker, such as a listener.
pub(crate) type AlarmSource = Box<dyn Fn() -> Option<Alarm> + Send + Sync>;

impl Broker {
    /// Adds the alarm of a part that the broker does not know. `source` must not block.
    pub fn add_alarm_source(&self, source: impl Fn() -> Option<Alarm> + Send + Sync + 'static) {
        self.alarm_sources.lock().push(Box::new(source));
    }

    /// The alarms that are active now. This reads memory only and takes no lock that a hung disk may hold.
    pub fn alarms(&self) -> Vec<Alarm> {
        let mut alarms: Vec<_> = self.alarm_sources.lock().iter().filter_map(|source| source()).collect();
        alarms.extend(self.replicas().offline_alarms());
        alarms.extend(self.replicas().log_dirs().disk_alarms());
        alarms.extend(self.replicas().partitions().iter().filter_map(halted_follower));
        alarms.extend(missing_only_copies(self.replicas()));
        alarms.extend(self.repairs.alarms());
        alarms.extend(self.replicas().log_cleaner().alarms());
        alarms.extend(self.link_alarms());
        alarms.extend(self.tier_service().into_iter().flat_map(TierService::alarms));
        alarms.extend(self.backup_alarm());
        alarms.extend(missing_store(self.replicas()));
        let mut starts = self.alarm_starts.lock();
        let now = self.clock().wall();
        starts.retain(|code, _| alarms.iter().any(|alarm| alarm.code == *code));
        alarms.iter().for_each(|alarm| _ = starts.entry(alarm.code).or_insert(now));
        alarms
    }

    /// The first of the calls of [`alarms`](Self::alarms) since which all had this code.
    pub fn alarm_since(&self, code: AlarmCode) -> Option<Timestamp> {
        self.alarm_starts.lock().get(&code).copied()
    }
}

fn missing_only_copies(replicas: &ReplicaManager) -> impl Iterator<Item = Alarm> {
    replicas.log_dirs().missing.iter().filter_map(|partition| {
        let replica = replicas.partition_by_name(&partition.topic, partition.partition).ok()?;
        (replica.role().replicas == 1).then(|| Alarm {
            code: AlarmCode::OnlyCopyMissing,
            message: format!(
                "the directory of {partition}, which has no other replica, was gone at the start, and its offsets \
                 begin again at 0; stop the node and put the directory back, or restart it to accept the loss"
            ),
        })
    })
}

fn missing_store(replicas: &ReplicaManager) -> Option<Alarm> {
    if replicas.tier().is_some() {
        return None;
    }
    let tiered =
        replicas.partitions().into_iter().filter(|replica| replica.log().config().remote.storage_enable);
    let partition = tiered.map(|replica| replica.partition().clone()).min()?;
    let message = format!(
        "has a replica of the tiered partition {partition} and no object store; set klamm.remote.url as on the other \
         brokers, and restart it"
    );
    Some(Alarm { code: AlarmCode::TieringFails, message })
}

fn halted_follower(replica: &PartitionHandle) -> Option<Alarm> {
    let role = replica.role();
    // A damaged log may have wrong leader epochs, and the advice would then remove a sound copy.
    let leader = role.leader.filter(|_| role.is_halted && replica.log().damage().is_empty())?;
    let partition = replica.partition();
    let message = format!(
        "broker {leader} leads {partition} and lacks committed records that this replica has; if its disk was \
         restored from a copy, stop it, remove its directory {partition} and start it"
    );
    Some(Alarm { code: AlarmCode::LeaderLacksRecords, message })
}
