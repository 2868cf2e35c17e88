//! Compares the settings and the replicas of topics with those that their copies have or would get.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use klamm_client::{ClientError, ConfigOperation, ConfigResource};
use klamm_protocol::ErrorCode;
use klamm_types::TopicName;

use crate::catalog::{Pair, TOPICS_PER_REQUEST};
use crate::item::{ALL, Item, ItemState, with_fix};
use crate::mirror::{Mirror, MirrorError};
use crate::settings::{Settings, read};
use crate::topics::replica_count;

const KIND: &str = "setting";
const FUTURE_LIMIT: &str = "message.timestamp.after.max.ms";

/// Also returns how many milliseconds a timestamp may be ahead in each topic after its move, if this cluster
/// decides that. `default_limit` is its default.
pub(super) async fn settings(
    mirror: &Mirror,
    pairs: &[Arc<Pair>],
    default_limit: Option<i64>,
) -> Result<(Vec<Item>, BTreeMap<TopicName, i64>), MirrorError> {
    let mut items = Vec::new();
    let mut limits = BTreeMap::new();
    for pairs in pairs.chunks(TOPICS_PER_REQUEST) {
        let names: Vec<&str> = pairs.iter().map(|pair| pair.name.as_str()).collect();
        let sources = read(&mirror.source, &names).await.map_err(MirrorError::Source)?;
        let copies = read(&mirror.target, &names).await.map_err(MirrorError::Target)?;
        for (pair, topic) in pairs.iter().zip(names) {
            let copy = copies.get(topic);
            let Some(source) = sources.get(topic).filter(|_| copy.is_some() || pair.copy.is_none()) else {
                let reason = "the mirror's user needs DescribeConfigs on the topic in both clusters";
                let unknown = Item::new(KIND, format!("{topic} {ALL}"), ItemState::Unknown).because(reason);
                items.push(Item { is_problem: true, ..unknown });
                continue;
            };
            items.extend(
                source.invalid(&mirror.selection).iter().map(|(name, cause)| failed(topic, name, cause)),
            );
            items.extend(source.redpanda_only(&mirror.selection).map(|(name, value)| {
                let reason = format!("it is {value} at the source, and only Redpanda has this config");
                Item::new(KIND, format!("{topic} {name}"), ItemState::Differs).because(reason)
            }));
            if let Some(copy) = copy {
                let changes = source.changes(copy, &BTreeSet::new(), &mirror.selection);
                items.extend(pending(mirror, topic, &changes).await);
            }
            items.extend(excluded(mirror, topic, source, copy.unwrap_or(&Settings::default())));
            let is_copied =
                source.value(FUTURE_LIMIT).is_some() && mirror.selection.has_setting(FUTURE_LIMIT);
            if !is_copied && source.value("message.timestamp.type") != Some("LogAppendTime") {
                let own = copy.and_then(|copy| copy.value(FUTURE_LIMIT)?.parse().ok());
                limits.extend(own.or(default_limit).map(|limit| (pair.name.clone(), limit)));
            }
        }
    }
    add_fix(mirror, &mut items);
    Ok((items, limits))
}

fn failed(topic: &str, name: &str, cause: &str) -> Item {
    Item::new(KIND, format!("{topic} {name}"), ItemState::Failed).because(cause)
}

/// All failed items suggest the same line, so one edit of the file covers them all.
fn add_fix(mirror: &Mirror, items: &mut [Item]) {
    let failed: Vec<_> = items.iter_mut().filter(|item| item.state == ItemState::Failed).collect();
    let names: BTreeSet<_> = failed.iter().filter_map(|item| Some(item.name.split_once(' ')?.1)).collect();
    let fix = mirror.selection.setting_fix(names);
    for item in failed {
        item.reason = item.reason.take().map(|cause| with_fix(cause, &fix));
    }
}

/// The default exclusion of this setting changes what an acknowledgement means, so it is named.
fn excluded(mirror: &Mirror, topic: &str, source: &Settings, copy: &Settings) -> Option<Item> {
    const NAME: &str = "min.insync.replicas";
    let value =
        source.value(NAME).filter(|_| !mirror.selection.has_setting(NAME) && copy.value(NAME).is_none())?;
    let reason =
        format!("it is {value} at the source, and topic.properties.exclude leaves it to the default here");
    Some(Item::new(KIND, format!("{topic} {NAME}"), ItemState::Differs).because(reason))
}

async fn pending(mirror: &Mirror, topic: &str, changes: &[(String, ConfigOperation)]) -> Vec<Item> {
    let resource = ConfigResource::Topic(topic.to_owned());
    // Settings may depend on each other, so they are first tried together.
    let is_accepted = changes.is_empty() || mirror.target.check_configs(&resource, changes).await.is_ok();
    let mut items = Vec::new();
    for change in changes {
        let alone = std::slice::from_ref(change);
        let result = if is_accepted { Ok(()) } else { mirror.target.check_configs(&resource, alone).await };
        let item = |state| Item::new(KIND, format!("{topic} {}", change.0), state);
        items.push(match result {
            Ok(()) => item(ItemState::Pending),
            Err(ClientError::Api(error)) if error.code == ErrorCode::InvalidConfig => {
                failed(topic, &change.0, error.text())
            }
            Err(error) => {
                let fix = "it differs, and only a user with AlterConfigs on the topic can copy it";
                Item::unreadable(KIND, &format!("{topic} {}", change.0), &MirrorError::Target(error), fix)
            }
        });
    }
    items
}

/// Names the topics that have fewer replicas here, or would get fewer.
pub(super) async fn replicas(mirror: &Mirror, pairs: &[Arc<Pair>]) -> Result<Vec<Item>, MirrorError> {
    let brokers = mirror.target.describe_cluster().await.map_err(MirrorError::Target)?.brokers.len();
    let copied = pairs.iter().filter(|pair| pair.copy.is_some()).map(|pair| pair.name.clone()).collect();
    let views = mirror.target.cluster().topics(&copied).await;
    let fewer = pairs.iter().filter_map(|pair| {
        let source = pair.source.as_ref()?.replica_count;
        let here = match views.get(&pair.name) {
            Some(view) => view.as_ref().ok()?.partitions.iter().map(|it| it.replicas.len()).min()?,
            None => usize::try_from(replica_count(mirror, source, brokers)?).ok()?,
        };
        let reason = format!("it has {source} replicas at the source, and only {here} here");
        (here < source).then(|| Item::new("replication", &pair.name, ItemState::Differs).because(reason))
    });
    Ok(fewer.collect())
}
