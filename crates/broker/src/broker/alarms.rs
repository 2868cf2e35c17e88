//! Collects the alarms of all parts of a broker, for `klamm cluster health` and the metrics.
//!
//! Alarms are derived from the state of the parts on each request, so an alarm ends when its cause does.

use klamm_types::{Alarm, AlarmCode, Timestamp};

use super::Broker;
use super::defaults_alarm::differing_defaults;
use super::message_limits::unreachable_limits;
use crate::partition::PartitionHandle;
use crate::replica_manager::ReplicaManager;
use crate::tier::TierService;

/// A part of the node outside of the broker, such as a listener.
pub(super) type AlarmSource = Box<dyn Fn() -> Vec<Alarm> + Send + Sync>;

impl Broker {
    /// Adds the alarms of a part that the broker does not know. `source` must not block.
    pub fn add_alarm_source<A: IntoIterator<Item = Alarm>>(
        &self,
        source: impl Fn() -> A + Send + Sync + 'static,
    ) {
        self.alarm_sources.lock().push(Box::new(move || source().into_iter().collect()));
    }

    /// The alarms that are active now. This reads memory only and takes no lock that a hung disk may hold.
    pub fn alarms(&self) -> Vec<Alarm> {
        let mut alarms: Vec<_> = self.alarm_sources.lock().iter().flat_map(|source| source()).collect();
        alarms.extend(self.clock().alarm());
        let config = &self.replicas().config;
        alarms.extend(differing_defaults(
            &self.replicas().image(),
            config.node_id,
            config.deletion_defaults(),
        ));
        // Many clusters have a huge limit that no message reaches, and `klamm why` must not fail for them.
        if self.replicas().metrics().oversized_batches.get() > 0 {
            alarms.extend(unreachable_limits(&self.replicas().image(), config));
        }
        alarms.extend(self.replicas().offline_alarms());
        alarms.extend(self.replicas().log_dirs().disk_alarms());
        alarms.extend(self.replicas().partitions().iter().filter_map(halted_follower));
        alarms.extend(self.replicas().missing_copy_alarm());
        alarms.extend(self.replicas().stray_alarm());
        alarms.extend(self.replicas().store_watch.alarm());
        alarms.extend(self.repairs.alarms());
        alarms.extend(self.replicas().log_cleaner().alarms());
        alarms.extend(self.peers.links.alarms());
        alarms.extend(self.fetchers.alarms());
        alarms.extend(self.tier_service().into_iter().flat_map(TierService::alarms));
        alarms.extend(self.backup_alarm());
        alarms.extend(self.replicas().overdue_alarm.lock().clone());
        alarms.extend(missing_store(self.replicas()));
        let mut starts = self.alarm_starts.lock();
        let now = self.clock().wall();
        starts.retain(|code, _| alarms.iter().any(|alarm| alarm.code == *code));
        alarms.iter().for_each(|alarm| _ = starts.entry(alarm.code).or_insert(now));
        alarms
    }

    /// The time since which every call of [`alarms`](Self::alarms) has found an alarm with this code.
    pub fn alarm_since(&self, code: AlarmCode) -> Option<Timestamp> {
        self.alarm_starts.lock().get(&code).copied()
    }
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
    Some(Alarm::new(AlarmCode::TieringFails, message))
}

fn halted_follower(replica: &PartitionHandle) -> Option<Alarm> {
    let role = replica.role();
    // A damaged log may have wrong leader epochs, and the advice would then remove a sound copy.
    let leader = role.leader.filter(|_| role.is_halted && replica.log().damage().is_empty())?;
    let partition = replica.partition();
    let message = format!(
        "broker {leader} leads {partition} and lacks committed records that this replica has; if its disk was \
         restored from a copy, stop it, move its directory {partition} out of log.dirs and start it"
    );
    Some(Alarm::new(AlarmCode::LeaderLacksRecords, message).with_partition(partition.clone()))
}
