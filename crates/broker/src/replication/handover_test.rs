//! A complete broker leads, and is replaced without a transfer. The test plays the controller and the successor.

use klamm_log::fs::MemoryFs;
use klamm_metadata::{BrokerRegistration, MetadataRecord, PartitionChanged, PartitionRegistration};
use klamm_record::{BatchBuilder, Compression, NewRecord};
use klamm_replica::{Acks, FollowerFetch};
use klamm_types::{BrokerEpoch, Offset, PartitionId};
use tokio::time::Instant;

use super::*;
use crate::controller::client::fake::{FakeController, PATIENCE};
use crate::controller::offline_reporter::tests::{TOPIC, controller, registration, start};
use crate::partition::{AppendOptions, AppendOrigin};
use crate::{Broker, Clock};

const LEADER: BrokerId = BrokerId(1);
const SUCCESSOR: BrokerId = BrokerId(2);
const PARTITION: PartitionId = PartitionId(0);

struct Leader {
    controller: FakeController,
    broker: Broker,
    replica: PartitionHandle,
}

fn first_registration() -> PartitionRegistration {
    PartitionRegistration::new(vec![LEADER, SUCCESSOR], vec![LEADER, SUCCESSOR])
}

impl Leader {
    /// The leader has one record with `acks=1` that the successor lacks.
    async fn new() -> Self {
        let controller = controller(0).await;
        // A broker that shuts down is not pinged, so its link never counts as dead.
        let successor = BrokerRegistration {
            id: SUCCESSOR,
            epoch: BrokerEpoch(2),
            endpoints: Vec::new(),
            shutting_down: true,
            ..registration(0)
        };
        let created = MetadataRecord::PartitionCreated {
            topic: TOPIC,
            partition: PARTITION,
            registration: first_registration(),
        };
        controller.update(|script| script.commit(&[MetadataRecord::BrokerRegistered(successor), created]));
        let broker = start(&controller, &MemoryFs::new()).await;
        let replica = until(async || {
            let replica = broker.replicas().partition(TOPIC, PARTITION).ok()?;
            append(&replica).await.then_some(replica)
        })
        .await;
        Self { controller, broker, replica }
    }

    /// Reassigns the partition to the successor, and returns when it did.
    fn reassign(&self) -> Instant {
        let old = first_registration();
        let mut new = PartitionRegistration::new(vec![SUCCESSOR], vec![SUCCESSOR]);
        new.leader_epoch = old.leader_epoch.next().unwrap();
        new.partition_epoch = old.partition_epoch.next().unwrap();
        let change =
            MetadataRecord::PartitionChanged(PartitionChanged::between(TOPIC, PARTITION, &old, &new));
        let began = Instant::now();
        self.controller.update(|script| script.commit(&[change]));
        began
    }

    /// Returns whether the replica still serves the successor.
    fn fetch(&self, offset: Offset) -> bool {
        let fetch = FollowerFetch {
            broker: SUCCESSOR,
            broker_epoch: BrokerEpoch(2),
            leader_epoch: LeaderEpoch(0),
            offset,
            flushed_offset: offset,
            last_epoch: LeaderEpoch(if offset == Offset(0) { -1 } else { 0 }),
            log_start_offset: Offset(0),
            flushed_start_offset: Offset(0),
            high_watermark: Offset(0),
            lacks_until: Offset(0),
        };
        self.replica.on_follower_fetch(&fetch).is_ok()
    }

    async fn until_removed(&self) {
        until(async || self.broker.replicas().partitions().is_empty().then_some(())).await;
    }
}

async fn append(replica: &PartitionHandle) -> bool {
    let mut batch = BatchBuilder::new(Compression::NONE);
    batch.append(&NewRecord::new(Clock::start().wall(), None, Some(b"a"))).unwrap();
    let options = AppendOptions {
        acks: Acks::Leader,
        timeout: PATIENCE,
        leader_epoch: None,
        origin: AppendOrigin::Client,
        first_sequence: None,
    };
    replica.append(batch.build().unwrap().into(), &options).done().await.is_ok()
}

async fn until<T>(condition: impl AsyncFn() -> Option<T>) -> T {
    let began = Instant::now();
    loop {
        if let Some(found) = condition().await {
            return found;
        }
        assert!(began.elapsed() < PATIENCE);
        sleep(CHECK_INTERVAL).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_replica_serves_its_successor_until_that_has_all_records() {
    let leader = Leader::new().await;
    let began = leader.reassign();
    until(async || (!append(&leader.replica).await).then_some(())).await;
    assert!(leader.fetch(Offset(0)));
    assert!(leader.fetch(leader.replica.log().log_end_offset()));
    leader.until_removed().await;
    assert!(began.elapsed() < TIMEOUT);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_successor_that_does_not_fetch_is_awaited_only_for_a_while() {
    let leader = Leader::new().await;
    let began = leader.reassign();
    leader.until_removed().await;
    assert!(began.elapsed() >= TIMEOUT);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_stops_without_a_transfer_waits_for_its_follower() {
    let leader = Leader::new().await;
    let began = Instant::now();
    let mut drained = Box::pin(leader.broker.drain_replicas(Deadline::after(PATIENCE)));
    assert!(timeout(20 * CHECK_INTERVAL, &mut drained).await.is_err());
    assert!(append(&leader.replica).await, "the partition is still served");
    assert!(leader.fetch(leader.replica.log().log_end_offset()));
    drained.await;
    assert!(began.elapsed() < TIMEOUT);
}
