//! Finds out whether the brokers' disks have room to keep deleted topics, so that no command promises an undo
//! that a full disk takes away.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use klamm_protocol::PrivateResource;
use klamm_protocol::messages::DescribeConfigsRequest;
use klamm_protocol::messages::describe_configs_request::DescribeConfigsResource;
use klamm_types::BrokerId;

use super::{Admin, Trash, pair_value};

/// How long a broker may take to respond.
const TIMEOUT: Duration = Duration::from_secs(3);
/// A disk that is at least this full is worth a warning.
const WARNING_PERCENT: u64 = 80;
const RULE: &str = "a broker erases deleted topics while its disk is over 85% full";
/// The number of topics that a warning names.
const NAMED_MAX: usize = 10;

/// What the disks mean for the undoing of a deletion.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TrashOutlook {
    /// The topics with a partition whose complete logs would all be erased at once.
    pub unkept: Vec<String>,
    /// Sentences for the operator. There are none if all disks have room.
    pub warnings: Vec<String>,
}

/// The response of one broker.
#[derive(Default)]
struct Room {
    used_percent: u64,
    erased_at_once: BTreeSet<String>,
}

/// `None` stands for a broker that has not said.
type Rooms = BTreeMap<BrokerId, Option<Room>>;

impl TrashOutlook {
    /// The outlook if the topics `names` were deleted together.
    pub fn before_deletion<'a>(admin: &'a Admin, names: &'a [String]) -> BoxFuture<'a, Self> {
        Box::pin(async move {
            let Ok(described) = admin.describe_topics(names).await else {
                let warning = format!("the room on the disks is unknown, and {RULE}");
                return Self { unkept: Vec::new(), warnings: vec![warning] };
            };
            let mut partitions = Vec::new();
            for topic in described.into_iter().filter_map(|(_, topic)| topic.ok()) {
                for partition in topic.partitions {
                    let mut complete = partition.view.in_sync_replicas;
                    complete.extend(partition.eligible_leader_replicas.unwrap_or_default());
                    partitions.push((topic.name.clone(), complete));
                }
            }
            let brokers = partitions.iter().flat_map(|(_, complete)| complete).copied().collect();
            Self::new(&ask_all(admin, brokers, names).await, &partitions)
        })
    }

    /// The outlook for the topics that are in the trash.
    pub fn of_deleted<'a>(admin: &'a Admin, trash: &Trash) -> BoxFuture<'a, Self> {
        let names: Vec<_> = trash.topics.iter().map(|topic| topic.name.clone()).collect();
        let brokers = trash.topics.iter().flat_map(|topic| &topic.fewest_copies).map(|(id, _)| *id).collect();
        Box::pin(async move { Self::new(&ask_all(admin, brokers, &names).await, &[]) })
    }

    /// `partitions` has the topic and the complete replicas of each partition to delete.
    fn new(rooms: &Rooms, partitions: &[(String, Vec<BrokerId>)]) -> Self {
        let erases = |broker: &BrokerId, topic: &String| {
            rooms.get(broker).and_then(Option::as_ref).is_some_and(|room| room.erased_at_once.contains(topic))
        };
        let lost = partitions
            .iter()
            .filter(|(topic, complete)| !complete.is_empty() && complete.iter().all(|id| erases(id, topic)));
        let mut unkept: Vec<_> = lost.map(|(topic, _)| topic.clone()).collect();
        unkept.dedup();
        let mut warnings = Vec::new();
        if !unkept.is_empty() {
            let named = unkept[..unkept.len().min(NAMED_MAX)].join(", ");
            let more = if unkept.len() > NAMED_MAX { " and others" } else { "" };
            warnings.push(format!(
                "this cannot be undone for {named}{more}: the disks have no room for the trash, so records that are not \
                 in an object store are erased at once"
            ));
        }
        let disks = rooms.iter().filter_map(|(id, room)| match room {
            Some(Room { used_percent, .. }) => {
                (*used_percent >= WARNING_PERCENT).then(|| format!("{used_percent}% on broker {id}"))
            }
            None => Some(format!("unknown on broker {id}")),
        });
        let disks: Vec<_> = disks.collect();
        if !disks.is_empty() {
            warnings.push(format!("{RULE}, and the use is {}", disks.join(", ")));
        }
        Self { unkept, warnings }
    }
}

async fn ask_all(admin: &Admin, brokers: BTreeSet<BrokerId>, names: &[String]) -> Rooms {
    let resource = DescribeConfigsResource {
        resource_type: PrivateResource::TrashRoom.code(),
        resource_name: String::new(),
        configuration_keys: Some(names.to_vec()),
    };
    let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
    let mut asked = Vec::new();
    for broker in &brokers {
        asked.push(tokio::time::timeout(TIMEOUT, ask(admin, *broker, &request)));
    }
    let responses = join_all(asked).await;
    brokers.into_iter().zip(responses.into_iter().map(Result::unwrap_or_default)).collect()
}

async fn ask(admin: &Admin, broker: BrokerId, request: &DescribeConfigsRequest) -> Option<Room> {
    let response = admin.cluster.broker(broker).await.ok()?.call(request).await.ok()?;
    let mut room = Room::default();
    for entry in &response.results.first().filter(|result| result.error_code == 0)?.configs {
        room.used_percent = room.used_percent.max(pair_value(entry, "used_percent")?);
        if pair_value::<bool>(entry, "erases_at_once")? {
            room.erased_at_once.insert(entry.name.clone());
        }
    }
    Some(room)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_is_kept_while_each_partition_has_a_replica_with_room() {
        let full = Room { used_percent: 87, erased_at_once: ["a", "b"].map(str::to_owned).into() };
        let rooms =
            [(BrokerId(1), Some(full)), (BrokerId(2), Some(Room::default())), (BrokerId(3), None)].into();
        let on =
            |topic: &str, ids: &[i32]| (topic.to_owned(), Vec::from_iter(ids.iter().copied().map(BrokerId)));
        let outlook =
            TrashOutlook::new(&rooms, &[on("a", &[1, 2]), on("b", &[2]), on("b", &[1]), on("c", &[1])]);
        assert_eq!(outlook.unkept, ["b"]);
        assert!(outlook.warnings[1].ends_with("87% on broker 1, unknown on broker 3"), "{outlook:?}");
    }
}
