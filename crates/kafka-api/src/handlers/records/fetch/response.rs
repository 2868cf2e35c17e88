//! Builds the response to a fetch request from what was read.

use std::sync::Arc;

use klamm_protocol::messages::FetchResponse;
use klamm_protocol::messages::fetch_response::{
    FetchableTopicResponse, LeaderIdAndEpoch, NodeEndpoint, PartitionData,
};
use klamm_protocol::{ErrorCode, Uuid};
use tokio::time::Instant;

use super::read::{Found, Search};
use crate::connection::file_payload::FilePayloads;
use crate::dispatch::context::RequestContext;
use crate::dispatch::table::Response;
use crate::handlers::records::data_plane::DataPlane;
use crate::handlers::records::fetch::sessions::{Fetched, PartitionKey, TopicKey};
use crate::handlers::records::leader_hints::LeaderHints;

/// First version whose responses name the current leader (KIP-951).
const HINTS_SINCE: i16 = 16;
/// First version whose clients know KAFKA_STORAGE_ERROR. As in Kafka, older ones get NOT_LEADER_OR_FOLLOWER, so that
/// they look for another leader.
const STORAGE_ERRORS_SINCE: i16 = 6;

pub(super) struct FetchResponder {
    pub(super) plane: Arc<DataPlane>,
    pub(super) context: RequestContext,
}

impl FetchResponder {
    /// The response. Its records are not copied: they are slices of the log files, or of the cache of remote ones.
    pub(super) fn answer(&self, search: Search, found: Found) -> Response<FetchResponse> {
        search.count_bytes_out(&found);
        search.log_empty(&found);
        let mut files = FilePayloads::default();
        let fetched = found.partitions.into_iter().map(|(data, slice)| match slice {
            Some(slice) => PartitionData { records: Some(files.add(slice)), ..data },
            None => data,
        });
        let fetched = fetched.collect();
        Response::WithFiles(self.response(search, fetched), files)
    }

    fn response(&self, search: Search, mut fetched: Vec<PartitionData>) -> FetchResponse {
        let image = self.plane.image();
        let mut hints = LeaderHints::new(&image, &self.context.listener);
        if self.context.version < STORAGE_ERRORS_SINCE {
            let failed = |data: &&mut PartitionData| data.error_code == ErrorCode::KafkaStorageError.code();
            let failed = fetched.iter_mut().filter(failed);
            failed.for_each(|data| data.error_code = ErrorCode::NotLeaderOrFollower.code());
        }
        if self.context.version >= HINTS_SINCE {
            for (data, target) in fetched.iter_mut().zip(&search.targets) {
                let code = ErrorCode::from_code(data.error_code);
                let hinted = target.topic.filter(|_| code.is_some_and(LeaderHints::apply_to));
                let leader = hinted.and_then(|topic| hints.leader(topic, data.partition_index));
                if let Some(leader) = leader {
                    data.current_leader =
                        LeaderIdAndEpoch { leader_id: leader.id, leader_epoch: leader.epoch };
                }
            }
        }
        let keys = search.selections.iter().map(|(key, _)| key.clone());
        let fetched = keys.zip(fetched).collect();
        let finished =
            self.plane.sessions.finish(&search.session, &search.selections, fetched, Instant::now());
        search.finish();
        let (session_id, fetched) = match finished {
            Ok(finished) => finished,
            Err(code) => return top_level_error(code),
        };
        let node_endpoints = hints.into_endpoints().map(|endpoint| NodeEndpoint {
            node_id: endpoint.id,
            host: endpoint.host,
            port: endpoint.port,
            rack: endpoint.rack,
        });
        FetchResponse {
            throttle_time_ms: 0,
            error_code: ErrorCode::None as i16,
            session_id,
            responses: by_topic(fetched),
            node_endpoints: node_endpoints.collect(),
        }
    }
}

/// The response if the whole request fails.
pub(super) fn top_level_error(code: ErrorCode) -> FetchResponse {
    FetchResponse { error_code: code as i16, ..FetchResponse::default() }
}

/// Consecutive partitions of the same topic share one entry.
pub(super) fn by_topic(fetched: Vec<Fetched>) -> Vec<FetchableTopicResponse> {
    let mut topics: Vec<FetchableTopicResponse> = Vec::new();
    let mut current: Option<TopicKey> = None;
    for (PartitionKey { topic, .. }, data) in fetched {
        if current.as_ref() != Some(&topic) {
            let (name, topic_id) = match &topic {
                TopicKey::Name(name) => (name.to_string(), Uuid::ZERO),
                TopicKey::Id(id) => (String::new(), Uuid::from(*id)),
            };
            topics.push(FetchableTopicResponse { topic: name, topic_id, partitions: Vec::new() });
            current = Some(topic);
        }
        if let Some(topic) = topics.last_mut() {
            topic.partitions.push(data);
        }
    }
    topics
}
