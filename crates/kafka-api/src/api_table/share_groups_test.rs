//! Who may use the members and offsets of share groups.

use klamm_broker_coordinators::ShareOffset;
use klamm_coordinator::group::{GroupRequest, GroupResponse, ShareRequest, ShareResponse};
use klamm_protocol::PrivateResource;
use klamm_types::{LeaderEpoch, Offset, PartitionId};

use super::*;
use crate::fixtures::groups::Asked;

/// A broker with share groups, where every user may do `on_group` to the group `g` and `on_topic` to the topic `t`.
async fn allowing(on_group: &[Operation], on_topic: &[Operation]) -> Whole {
    let mut records =
        vec![MetadataRecord::FeatureLevelSet { name: klamm_metadata::SHARE_VERSION.to_owned(), level: 1 }];
    records.extend(on_group.iter().map(|operation| allowed(ResourceType::Group, "g", *operation)));
    records.extend(on_topic.iter().map(|operation| allowed(ResourceType::Topic, "t", *operation)));
    guarded(&records).await
}

fn heartbeat(_: i16) -> ShareGroupHeartbeatRequest {
    let subscribed_topic_names = Some(vec!["t".to_owned()]);
    ShareGroupHeartbeatRequest { group_id: "g".to_owned(), subscribed_topic_names, ..Default::default() }
}

fn describe(_: i16) -> ShareGroupDescribeRequest {
    ShareGroupDescribeRequest { group_ids: vec!["g".to_owned()], include_authorized_operations: true }
}

fn describe_offsets(names_topic: bool) -> DescribeShareGroupOffsetsRequest {
    use describe_share_group_offsets_request::*;
    let topic = DescribeShareGroupOffsetsRequestTopic { topic_name: "t".to_owned(), partitions: vec![0] };
    let topics = names_topic.then(|| vec![topic]);
    DescribeShareGroupOffsetsRequest {
        groups: vec![DescribeShareGroupOffsetsRequestGroup { group_id: "g".to_owned(), topics }],
    }
}

fn alter_offsets(_: i16) -> AlterShareGroupOffsetsRequest {
    use alter_share_group_offsets_request::*;
    let partitions = vec![AlterShareGroupOffsetsRequestPartition::default()];
    let topics = vec![AlterShareGroupOffsetsRequestTopic { topic_name: "t".to_owned(), partitions }];
    AlterShareGroupOffsetsRequest { group_id: "g".to_owned(), topics }
}

fn delete_offsets(_: i16) -> DeleteShareGroupOffsetsRequest {
    let topic = delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic {
        topic_name: "t".to_owned(),
    };
    DeleteShareGroupOffsetsRequest { group_id: "g".to_owned(), topics: vec![topic] }
}

async fn all_get(whole: &Whole, code: i16) {
    whole.refuses(code, heartbeat).await;
    whole.refuses(code, describe).await;
    whole.refuses(code, |_| describe_offsets(true)).await;
    whole.refuses(code, alter_offsets).await;
    whole.refuses(code, delete_offsets).await;
}

#[tokio::test]
async fn share_groups_need_permissions_and_their_feature() {
    let whole = allowing(&[], &[Operation::All]).await;
    all_get(&whole, GROUP).await;
    assert_eq!(*whole.groups.asked.lock().unwrap(), []);
    allowing(&[Operation::Read], &[Operation::All]).await.refuses(GROUP, delete_offsets).await;
    allowing(&[Operation::Describe], &[Operation::All]).await.refuses(GROUP, alter_offsets).await;

    let whole = allowing(&[Operation::All], &[Operation::All]).await;
    all_get(&whole, ErrorCode::NotCoordinator.code()).await;
    let name = klamm_metadata::SHARE_VERSION.to_owned();
    whole.test.test.learn(&[MetadataRecord::FeatureLevelSet { name, level: 0 }]);
    all_get(&whole, ErrorCode::UnsupportedVersion.code()).await;
}

#[tokio::test]
async fn offsets_of_a_topic_are_changed_only_by_its_readers() {
    let whole = allowing(&[Operation::All], &[Operation::Describe]).await;
    whole.refuses(TOPIC, alter_offsets).await;
    whole.refuses(TOPIC, delete_offsets).await;
    let without_topics = [ShareRequest::AlterOffsets([].into()), ShareRequest::DeleteOffsets([].into())];
    let expected = without_topics
        .map(|request| Asked::Request("g".to_owned(), GroupRequest::Share("g".into(), request)));
    assert_eq!(*whole.groups.asked.lock().unwrap(), expected);
}

#[tokio::test]
async fn a_share_group_does_not_disclose_its_topics() {
    use share_group_describe_response::{DescribedGroup, Member};
    for (on_topic, is_visible) in [(&[][..], false), (&[Operation::Describe][..], true)] {
        let whole = allowing(&[Operation::Read], on_topic).await;
        whole.refuses(if is_visible { ErrorCode::NotCoordinator.code() } else { TOPIC }, heartbeat).await;

        let members = vec![Member { subscribed_topic_names: vec!["t".to_owned()], ..Member::default() }];
        let group = DescribedGroup { group_id: "g".to_owned(), members, ..DescribedGroup::default() };
        whole.groups.reply(Ok(GroupResponse::Share(ShareResponse::Describe(group))));
        let check = |_, response: ShareGroupDescribeResponse| {
            let group = &response.groups[0];
            let expected = if is_visible { (0, 1, 1 << 3 | 1 << 8) } else { (TOPIC, 0, i32::MIN) };
            assert_eq!((group.error_code, group.members.len(), group.authorized_operations), expected);
        };
        whole.sweep(describe, check).await;

        let offset = ShareOffset {
            start_offset: Some(Offset(4)),
            leader_epoch: LeaderEpoch(0),
            lag: None,
            progress: None,
        };
        let partition = (whole.test.partition(0).topic_id(), PartitionId(0));
        *whole.groups.share_offsets.lock().unwrap() = Some([(partition, offset)].into());
        for names_topic in [false, true] {
            let check = |_, response: DescribeShareGroupOffsetsResponse| {
                let partition = response.groups[0].topics.first().map(|topic| &topic.partitions[0]);
                let expected = if is_visible { Some((0, 4)) } else { names_topic.then_some((TOPIC, -1)) };
                assert_eq!(
                    partition.map(|partition| (partition.error_code, partition.start_offset)),
                    expected
                );
            };
            whole.sweep(|_| describe_offsets(names_topic), check).await;
        }
    }
}

#[tokio::test]
async fn records_in_flight_are_counted_only_for_users_who_may_describe_the_cluster() {
    let request = |_| DescribeConfigsRequest {
        resources: vec![describe_configs_request::DescribeConfigsResource {
            resource_type: PrivateResource::ShareRecords.code(),
            resource_name: "1".to_owned(),
            configuration_keys: Some(vec!["g".to_owned()]),
        }],
        ..Default::default()
    };
    allowing(&[Operation::All], &[Operation::All]).await.refuses(CLUSTER, request).await;
    let on_cluster = |operation| [allowed(ResourceType::Cluster, "kafka-cluster", operation)];
    guarded(&on_cluster(Operation::DescribeConfigs)).await.refuses(CLUSTER, request).await;
    guarded(&on_cluster(Operation::Describe)).await.refuses(0, request).await;
}
