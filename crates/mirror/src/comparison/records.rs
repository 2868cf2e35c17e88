//! Says for each topic whether its records are copied or could be, and whether its producers' timestamps will
//! be accepted after the move.

use std::collections::BTreeMap;
use std::sync::Arc;

use klamm_client::mirror::MirrorState;
use klamm_client::{ApiError, ClientError};
use klamm_protocol::ErrorCode;
use klamm_record::{BatchError, BatchHeader};
use klamm_types::{Offset, TopicName};

use crate::catalog::{Catalog, Pair};
use crate::item::{ALL, Item, ItemState, with_fix};
use crate::mirror::{Mirror, MirrorError, now};
use crate::problem::{AFTER_CUTOVER, Problem, REPLACE};
use crate::status::PartitionStatus;
use crate::survey::peek::{self, Found};
use crate::survey::{Bounds, bounds};
use crate::topics;

const KIND: &str = "topic";

/// One item for each topic. A preview expects no copier to run.
pub(super) fn of_partitions(partitions: &[PartitionStatus], is_preview: bool) -> Vec<Item> {
    let of_partition = |row: &PartitionStatus| {
        let item = |state| Item::new(KIND, &row.partition.topic, state);
        let is_stopped = row.state == Some(MirrorState::Stopped);
        match &row.problem {
            Some(Problem::Missing | Problem::Stalled) if is_preview => item(ItemState::Pending),
            Some(Problem::Unavailable(error)) => {
                Item { is_problem: true, ..item(ItemState::Unknown).because(error) }
            }
            Some(problem) => item(ItemState::Failed).because(problem),
            None if is_stopped && is_preview => item(ItemState::Moved)
                .because(format!("its mirror is stopped; to copy it again, {REPLACE}; {AFTER_CUTOVER}")),
            None if is_stopped => item(ItemState::Moved),
            None => item(if row.lag == Some(0) { ItemState::Copied } else { ItemState::Pending }),
        }
    };
    let topics = partitions.chunk_by(|one, other| one.partition.topic == other.partition.topic);
    topics.filter_map(|rows| rows.iter().map(of_partition).max_by_key(|item| item.state)).collect()
}

/// Asks whether the missing copies could be created and their first batches read, and replaces the `items`
/// of those that could not.
pub(super) async fn try_new_copies(
    mirror: &Mirror,
    catalog: &Catalog,
    items: &mut Vec<Item>,
) -> Result<(), MirrorError> {
    let mut problems = BTreeMap::new();
    let mut new = catalog.pairs.clone();
    new.retain(|pair| pair.copy.is_none() && pair.problem.is_none());
    for (at, header) in sample(mirror, &new, |log| log.start).await {
        let failed = Item::new(KIND, &at.topic, ItemState::Failed);
        let item = match header {
            // Retention may delete the first batch at any time.
            Ok(_) | Err(ClientError::Api(ApiError { code: ErrorCode::OffsetOutOfRange, .. })) => continue,
            Err(ClientError::Batch { source: BatchError::Magic { magic: 0 | 1 }, .. }) => failed.because(format!(
                "{at} begins in a message format from before Kafka 0.11; begin its copy behind those records \
                 with `klamm mirror restart`, or add it to topics.exclude and copy it with MirrorMaker"
            )),
            Err(error) if error.is_denied() => {
                failed.because(with_fix(MirrorError::Source(error), "allow the mirror's user Read on it"))
            }
            Err(error) => {
                Item::unreadable(KIND, at.topic.as_str(), &MirrorError::Source(error), "check its first batch")
            }
        };
        problems.entry(item.name.clone()).or_insert(item);
    }
    for creation in topics::create(mirror, catalog, true).await? {
        let name = creation.name;
        if let Some(error) = creation.refused_settings {
            let reason = with_fix(error.text(), &mirror.selection.setting_fix(["NAME"]));
            items.push(Item::new("setting", format!("{name} {ALL}"), ItemState::Failed).because(reason));
        }
        if let Err(error) = creation.result {
            problems.insert(name.clone(), Item::new(KIND, name, ItemState::Failed).because(error.text()));
        }
    }
    for item in items.iter_mut().filter(|item| item.kind == KIND) {
        if let Some(problem) = problems.remove(&item.name) {
            *item = problem;
        }
    }
    Ok(())
}

/// Names the topics whose latest records are more milliseconds ahead than their entry in `limits` allows.
pub(super) async fn timestamps(
    mirror: &Mirror,
    pairs: &[Arc<Pair>],
    limits: &BTreeMap<TopicName, i64>,
) -> Vec<Item> {
    let mut pairs = pairs.to_vec();
    pairs.retain(|pair| limits.contains_key(&pair.name));
    let mut items = BTreeMap::new();
    // The last batch may be the marker of a transaction, which has the broker's time.
    for back in [1, 2] {
        for (at, header) in sample(mirror, &pairs, |log| Offset(log.end.0 - back).max(log.start)).await {
            let item = |state| Item::new("timestamp", &at.topic, state);
            let limit = limits.get(&at.topic).copied().unwrap_or(i64::MAX);
            match header.map(|it| it.map(|header| header.max_timestamp().millis_since(now()))) {
                Ok(Some(ahead)) if ahead > limit => {
                    let reason = format!(
                        "a record of {at} is {ahead} ms ahead, and after the move this cluster refuses more than \
                         {limit} ms; raise the topic's message.timestamp.after.max.ms here"
                    );
                    items.insert(at.topic.clone(), item(ItemState::Differs).because(reason));
                }
                Ok(_) => {}
                Err(error) => {
                    let unknown = item(ItemState::Unknown).because(MirrorError::Source(error));
                    items.entry(at.topic.clone()).or_insert(unknown);
                }
            }
        }
    }
    items.into_values().collect()
}

/// The header of one batch in each of the source's partitions that has records.
async fn sample(
    mirror: &Mirror,
    pairs: &[Arc<Pair>],
    offset: impl Fn(Bounds) -> Offset,
) -> Found<Option<BatchHeader>> {
    let subjects = pairs.iter().flat_map(|pair| pair.subjects(pair.partition_count()));
    let partitions: Vec<_> = subjects.map(|(at, _)| at).collect();
    let mut found = Found::new();
    let mut wanted = Vec::new();
    for (at, result) in bounds(mirror.source.cluster(), &partitions).await {
        match result {
            Ok((_, log)) => wanted.extend((!log.is_empty()).then(|| (at, offset(log)))),
            Err(error) => _ = found.insert(at, Err(error)),
        }
    }
    found.extend(peek::headers(mirror.source.cluster(), &wanted).await);
    found
}
