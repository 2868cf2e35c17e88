//! What ShareFetch (78) and ShareAcknowledge (79) have in common: share sessions, and the results of partitions.
//!
//! Both requests advance the epoch of their session and apply their acknowledgements on arrival, so that
//! these take effect in request order. The leader does not check that the member is in the group or is
//! assigned the partition.

mod sessions;
mod share_acknowledge;
mod share_fetch;

use std::collections::BTreeMap;
use std::sync::Arc;

use klamm_broker_coordinators::{
    PendingAcknowledgement, ShareError, ShareMember, SharePartitions, TopicIdPartition,
};
use klamm_config::keys;
use klamm_coordinator::share::partition::Acknowledgement;
use klamm_metadata::MetadataImage;
use klamm_protocol::{ErrorCode, Uuid};
use klamm_security::Operation;
use klamm_types::{Offset, PartitionId, TopicId};

use self::sessions::{SessionKey, ShareSessions};
use self::share_acknowledge::ShareAcknowledgeHandler;
use self::share_fetch::ShareFetchHandler;
use crate::dispatch::context::RequestContext;
use crate::dispatch::table::ApiTableBuilder;
use crate::handlers::cluster::Cluster;
use crate::handlers::cluster::controller_request::ApiError;
use crate::handlers::records::data_plane::DataPlane;
use crate::handlers::records::leader_hints::{Leader, LeaderHints};

/// The length of a UUID with dashes, which is Kafka's limit.
const MEMBER_ID_LEN_MAX: usize = 36;

pub(super) fn add_share_apis(
    table: ApiTableBuilder,
    plane: &DataPlane,
    partitions: SharePartitions,
) -> ApiTableBuilder {
    let shares = Shares::new(plane, partitions);
    table.handler(ShareFetchHandler(Arc::clone(&shares))).handler(ShareAcknowledgeHandler(shares))
}

/// The state that both handlers use.
struct Shares {
    cluster: Arc<Cluster>,
    sessions: Arc<ShareSessions>,
    /// `fetch.max.bytes`
    fetch_bytes_max: usize,
}

/// The partitions that a request names, each once, with their acknowledgements in request order.
type Named<'a> = BTreeMap<TopicIdPartition, Vec<Acknowledgement<'a>>>;

/// The acknowledgements of a request, once they are applied.
struct Acknowledged(Vec<(TopicIdPartition, Result<PendingAcknowledgement, ErrorCode>)>);

impl Shares {
    fn new(plane: &DataPlane, partitions: SharePartitions) -> Arc<Self> {
        let cluster = Arc::clone(&plane.cluster);
        let sessions_max = cluster.settings.unsigned(keys::GROUP_SHARE_MAX_SHARE_SESSIONS);
        let sessions = ShareSessions::new(partitions, usize::try_from(sessions_max).unwrap_or(usize::MAX));
        Arc::new(Self { cluster, sessions, fetch_bytes_max: plane.config.fetch_bytes_max })
    }

    /// Validates the group id and the member id of a request. Fails if share groups are disabled.
    fn session_key(&self, group: Option<String>, member: Option<String>) -> Result<SessionKey, ApiError> {
        if self.cluster.metadata.image().features.level(klamm_metadata::SHARE_VERSION) == 0 {
            return Err(ApiError::plain(ErrorCode::UnsupportedVersion));
        }
        let group =
            group.filter(|group| !group.is_empty()).ok_or_else(|| invalid("the group id is empty"))?;
        let member = member.filter(|member| (1..=MEMBER_ID_LEN_MAX).contains(&member.len()));
        Ok(SessionKey {
            group,
            member: member.ok_or_else(|| invalid("the member id must have 1 to 36 bytes"))?,
        })
    }
}

fn invalid(message: &str) -> ApiError {
    ApiError::new(ErrorCode::InvalidRequest, message)
}

fn partition_key(topic_id: Uuid, partition: i32) -> TopicIdPartition {
    (TopicId::from(topic_id), PartitionId(partition))
}

fn acknowledgement(first: i64, last: i64, types: &[i8]) -> Acknowledgement<'_> {
    Acknowledgement { first: Offset(first), last: Offset(last), types }
}

/// Checks that partitions exist and that the client may read them.
struct PartitionCheck<'a> {
    image: Arc<MetadataImage>,
    context: &'a RequestContext,
    /// The last topic whose ACLs were checked, and whether they allow it.
    last: Option<(TopicId, bool)>,
}

impl<'a> PartitionCheck<'a> {
    fn new(cluster: &Cluster, context: &'a RequestContext) -> Self {
        Self { image: cluster.metadata.image(), context, last: None }
    }

    /// Takes the partition by its public id, as sessions and responses do, and returns it by its stored id.
    fn check(&mut self, (topic_id, partition): TopicIdPartition) -> Result<TopicIdPartition, ErrorCode> {
        let topic = self.image.topic_by_public_id(topic_id).ok_or(ErrorCode::UnknownTopicId)?;
        self.last.take_if(|(last, _)| *last != topic_id);
        let access = self.context.access.as_ref();
        let allows = || access.is_none_or(|access| access.topic(Operation::Read, topic.name.as_str()));
        if !self.last.get_or_insert_with(|| (topic_id, allows())).1 {
            return Err(ErrorCode::TopicAuthorizationFailed);
        }
        topic.partition(partition).map(|_| (topic.id, partition)).ok_or(ErrorCode::UnknownTopicOrPartition)
    }
}

impl Acknowledged {
    /// Applies the acknowledgements of the partitions that have any.
    fn apply(
        member: &ShareMember,
        named: &Named<'_>,
        may_renew: bool,
        check: &mut PartitionCheck<'_>,
    ) -> Self {
        let applied = named.iter().filter(|(_, ranges)| !ranges.is_empty()).map(|(&partition, ranges)| {
            (partition, check.check(partition).map(|stored| member.acknowledge(stored, ranges, may_renew)))
        });
        Self(applied.collect())
    }

    /// Waits until all are stored or have failed, and returns the failures.
    async fn failures(self) -> Vec<(TopicIdPartition, ApiError)> {
        let mut failures = Vec::new();
        for (partition, pending) in self.0 {
            let outcome = match pending {
                Ok(pending) => pending.await.map_err(api_error),
                Err(code) => Err(ApiError::plain(code)),
            };
            failures.extend(outcome.err().map(|error| (partition, error)));
        }
        failures
    }
}

fn api_error(error: ShareError) -> ApiError {
    ApiError::new(error.code(), error.to_string())
}

/// The leader to name in the response for a partition with the error `code`; `None` if that error has no
/// leader hint. The leader's id and epoch are -1 if it is unknown.
fn hinted_leader(
    hints: &mut LeaderHints<'_>,
    (topic_id, partition): TopicIdPartition,
    code: ErrorCode,
) -> Option<Leader> {
    LeaderHints::apply_to(code)
        .then(|| hints.leader(topic_id, partition.0).unwrap_or(Leader { id: -1, epoch: -1 }))
}

/// Groups the results of partitions by their topic.
fn by_topic<T>(partitions: BTreeMap<TopicIdPartition, T>) -> impl Iterator<Item = (Uuid, Vec<T>)> {
    let mut topics: Vec<(TopicId, Vec<T>)> = Vec::new();
    for ((topic_id, _), result) in partitions {
        match topics.last_mut() {
            Some((last, results)) if *last == topic_id => results.push(result),
            _ => topics.push((topic_id, vec![result])),
        }
    }
    topics.into_iter().map(|(topic_id, results)| (topic_id.into(), results))
}

fn lock_timeout_ms(member: &ShareMember) -> i32 {
    i32::try_from(member.lock_duration_ms()).unwrap_or(i32::MAX)
}

#[cfg(test)]
#[path = "share/share_test.rs"]
mod tests;
