//! Closes the gaps that turning tiering off leaves. A *gap* is a range of offsets that a replica has removed
//! by local retention because the object store had them, and that the store has then discarded. Each replica
//! applies local retention by itself, so another one may still have these offsets.
//!
//! This task asks the other replicas what they have, and [`DiscardedGap`] decides. Either the repair task
//! copies the records back (`Refill`), or the leader moves the log start past them (`Skip`).

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use klamm_log::RangeRead;
use klamm_record::BatchHeader;
use klamm_replica::tier::{DiscardedGap, GapRemedy, Holding};
use klamm_types::BrokerId;

use super::{Shared, key};
use crate::blocking::run_blocking;
use crate::deletion_log;
use crate::partition::PartitionHandle;

/// The pause after a round that has found gaps. A round is costly: each check of another replica reads up to
/// a mebibyte of its batches.
const PAUSE: Duration = Duration::from_secs(2);

/// Runs until the broker stops.
pub(super) async fn run(shared: Arc<Shared>) {
    while shared.tick().await {
        // No gap can exist unless the store has discarded records of some partition.
        if shared.replicas.image().tiers.pointers().all(|(.., pointer)| pointer.discarded_end.0 == 0) {
            continue;
        }
        let mut has_gaps = false;
        for partition in shared.replicas.partitions() {
            let Some(gap) = partition.discarded_gap() else { continue };
            has_gaps = true;
            shared.replicas.idleness.note_work();
            let Some(remedy) = shared.stop.run_until_cancelled(remedy(&shared, &partition, &gap)).await
            else {
                return;
            };
            if let Err(error) = run_blocking(move || apply(&partition, &gap, remedy)).await {
                tracing::error!(%error, "closing the gap of a log panicked");
            }
        }
        if has_gaps {
            shared.stop.run_until_cancelled(tokio::time::sleep(PAUSE)).await;
        }
    }
}

async fn remedy(shared: &Shared, partition: &PartitionHandle, gap: &DiscardedGap) -> GapRemedy {
    let role = partition.role();
    if !role.is_leader {
        let Some(leader) = role.leader else { return GapRemedy::Wait };
        return gap.remedy_of_follower(holding(shared, leader, partition, gap).await);
    }
    let image = shared.replicas.image();
    let (topic, number) = key(partition);
    let Some(registration) = image.topics.partition(topic, number) else { return GapRemedy::Wait };
    let others = registration.replicas.iter().filter(|broker| **broker != shared.replicas.node_id());
    let holdings = join_all(others.map(|broker| holding(shared, *broker, partition, gap))).await;
    match partition.role().leader_epoch == role.leader_epoch {
        true => gap.remedy_of_leader(&holdings),
        false => GapRemedy::Wait,
    }
}

/// Asks `broker` which part of the gap it has, by reading the gap's last offset and then its first.
async fn holding(
    shared: &Shared,
    broker: BrokerId,
    partition: &PartitionHandle,
    gap: &DiscardedGap,
) -> Holding {
    if !shared.replicas.image().cluster.is_active(broker) {
        return Holding::Unknown;
    }
    match shared.calls.read(broker, partition, gap.offsets.end.plus(-1)).await {
        Some(RangeRead::Batches(_)) => {}
        Some(RangeRead::Lacks { .. }) => return Holding::Nothing,
        Some(RangeRead::Unavailable) | None => return Holding::Unknown,
    }
    let start = gap.offsets.start;
    match shared.calls.read(broker, partition, start).await {
        Some(RangeRead::Batches(batches)) => BatchHeader::parse(&batches)
            .map_or(Holding::Unknown, |first| Holding::From(first.base_offset().min(start))),
        Some(RangeRead::Lacks { until }) => Holding::From(until),
        Some(RangeRead::Unavailable) | None => Holding::Unknown,
    }
}

/// Carries out `remedy`, unless the gap has changed since it was chosen. Waits for the disk.
fn apply(partition: &PartitionHandle, gap: &DiscardedGap, remedy: GapRemedy) {
    let name = partition.partition();
    let log = partition.log();
    let role = partition.role();
    if partition.discarded_gap().as_ref() != Some(gap) {
        return;
    }
    match remedy {
        GapRemedy::Refill(first) if log.log_dir().missing_room().is_none() => {
            match log.begin_refill(&gap.offsets, first) {
                Ok(true) => tracing::info!(
                    partition = %name, offsets = ?gap.offsets,
                    "copying records back from another replica: tiering was turned off, and they are not on this disk"
                ),
                Ok(false) => {}
                Err(error) => tracing::warn!(partition = %name, %error, "cannot begin to copy records back"),
            }
        }
        GapRemedy::Skip(offset) if role.is_leader && offset <= log.high_watermark() => {
            deletion_log::note(name, "tiering turned off", gap.offsets.start..offset, None);
            partition.advance_log_start(role.leader_epoch, offset);
        }
        GapRemedy::Refill(_) | GapRemedy::Skip(_) | GapRemedy::Wait => {}
    }
}
