//! The coordinator of a group whose offset the producer commits in its transactions: the real state machine.

use std::sync::Arc;

use klamm_coordinator::group::{Caller, GroupQuery, GroupRequest, GroupResponse, GroupShard};
use klamm_coordinator::{Context, Effects, RequestId, Shard as _};
use klamm_metadata::MetadataImage;
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::TxnOffsetCommitRequest;
use klamm_protocol::messages::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use klamm_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use klamm_types::{Offset, ProducerId, Timestamp};

use super::leader::Write;

const GROUP: &str = "copiers";
const SOURCE: &str = "source";

pub(crate) struct Group {
    shard: GroupShard,
    context: Context,
}

impl Group {
    pub(crate) fn new(now: Timestamp) -> Self {
        let image = Arc::new(MetadataImage::empty());
        let context =
            Context { now, wall: now, agreed: Some(now), random: 0, next_offset: Offset::ZERO, image };
        Self { shard: GroupShard::new(Arc::default()), context }
    }

    /// Commits the value of the record at `at` as the group's offset.
    pub(crate) fn on_write(&mut self, at: Offset, write: &Write) {
        let committed_offset = write.value.cast_signed();
        let partitions = vec![TxnOffsetCommitRequestPartition { committed_offset, ..Default::default() }];
        let request = TxnOffsetCommitRequest {
            group_id: GROUP.into(),
            producer_id: write.producer.id.0,
            producer_epoch: write.producer.epoch,
            topics: vec![TxnOffsetCommitRequestTopic {
                name: SOURCE.into(),
                partitions,
                ..Default::default()
            }],
            ..TxnOffsetCommitRequest::default()
        };
        self.context.next_offset = at;
        self.ask(GroupRequest::CommitTransactionalOffsets(Caller::default(), request));
    }

    pub(crate) fn on_marker(&mut self, at: Offset, producer: ProducerId, committed: bool) {
        self.shard.replay_end_transaction(at, producer, committed);
    }

    /// Checks that the offset is the last committed value, and that it is unstable while a transaction is
    /// open.
    pub(crate) fn check(&mut self, committed: Option<u64>, is_stable: bool) {
        let topic = OffsetFetchRequestTopics {
            name: SOURCE.into(),
            partition_indexes: vec![0],
            ..Default::default()
        };
        let fetch = OffsetFetchRequestGroup {
            group_id: GROUP.into(),
            topics: Some(vec![topic]),
            ..Default::default()
        };
        let expected = (committed.map_or(-1, u64::cast_signed), 0);
        let plain =
            self.shard.query(&self.context, GroupQuery::FetchOffsets(Caller::default(), fetch.clone()));
        assert_eq!(offset_and_error(&plain), expected, "offsets-follow-commit");
        let stable = self.ask(GroupRequest::FetchStableOffsets(Caller::default(), fetch));
        let expected = if is_stable { expected } else { (-1, ErrorCode::UnstableOffsetCommit.code()) };
        assert_eq!(offset_and_error(&stable), expected, "stable-offsets-are-decided");
    }

    fn ask(&mut self, request: GroupRequest) -> GroupResponse {
        let mut effects = Effects::default();
        self.shard.on_request(&self.context, RequestId(1), request, &mut effects);
        effects.responses.remove(0).1
    }
}

fn offset_and_error(response: &GroupResponse) -> (i64, i16) {
    let GroupResponse::FetchOffsets(group) = response else { panic!("{response:?}") };
    let partition = &group.topics[0].partitions[0];
    (partition.committed_offset, partition.error_code)
}
