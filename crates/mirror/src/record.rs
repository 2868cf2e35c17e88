//! The writes to the cluster's record of its mirrors that several commands share.

use klamm_client::mirror::{MirrorAdmin, MirrorRecord, MirrorState, MirrorStop, MirrorTopic};
use klamm_client::{Admin, ClientError, Isolation, OffsetSpec};
use klamm_protocol::ErrorCode;
use klamm_types::{PartitionId, TopicPartition};

use crate::mirror::{Mirror, MirrorError, api_error};
use crate::survey::peek::take;

/// Applies `change`, which may be called several times, to the record.
pub(crate) async fn update(
    mirror: &Mirror,
    change: &mut dyn FnMut(&mut MirrorRecord),
) -> Result<(), MirrorError> {
    let is_kept = mirror.copies().update_record(change).await.map_err(MirrorError::Target)?;
    let reason =
        "it shows no record of its mirrors; upgrade all nodes, and allow the user Alter on the cluster";
    if is_kept { Ok(()) } else { Err(MirrorError::Target(api_error(ErrorCode::UnsupportedVersion, reason))) }
}

/// Records where the copies end. They must be `stopping`; the controller ignores those that are further.
pub(crate) async fn note_stops(target: &Admin, topics: &[MirrorTopic]) -> Result<(), ClientError> {
    let copies = MirrorAdmin::new(target.clone());
    let ends = copies.confirm(topics, MirrorState::Stopping).await?;
    let queries: Vec<_> = ends.keys().map(|at| (at.clone(), OffsetSpec::Latest)).collect();
    let mut stable = target.cluster().offsets(&queries, Isolation::ReadCommitted).await;
    let mut stops = Vec::new();
    for topic in topics {
        for number in (0..).take(topic.partition_count).map(PartitionId) {
            let at = TopicPartition::new(topic.name.clone(), number);
            let Some(&end) = ends.get(&at) else { continue };
            let aborted_from = take(&mut stable, &at)?.offset.filter(|stable| *stable < end);
            stops.push((topic.id, number, MirrorStop { end, aborted_from }));
        }
    }
    let written = copies.update_record(|record| {
        for &(copy, number, stop) in &stops {
            // Another stop may have reopened the copy, and recorded a later end.
            let known = &mut record.partition_mut(copy, number).stop;
            *known = known.filter(|known| known.end > stop.end).or(Some(stop));
        }
    });
    written.await.map(drop)
}
