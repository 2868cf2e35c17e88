//! Describes, lists and deletes groups of any type.

use std::sync::Arc;

use klamm_protocol::ErrorCode;
use klamm_protocol::messages::describe_groups_response::{DescribedGroup, DescribedGroupMember};
use klamm_protocol::messages::list_groups_response::ListedGroup;
use klamm_types::TopicId;

use super::classic::{ClassicGroup, State};
use super::offsets::OffsetStep;
use super::shard::{GroupShard, Membership, Step};
use super::share::ShareStep;
use super::timer::TimerKey;
use super::{Caller, GroupId, GroupRecord, GroupResponse};
use crate::RequestId;

/// From this version on, DescribeGroups returns an error for a missing group.
const VERSION_WITH_NOT_FOUND: i16 = 6;
/// The state that is reported for a missing group.
const DEAD: &str = "Dead";

impl Membership {
    /// Kafka's name for the group type.
    fn type_name(&self) -> &'static str {
        match self {
            Self::Simple | Self::Classic(_) => "classic",
            Self::Consumer(_) => "consumer",
            Self::Share(_) => "share",
            Self::Streams(_) => "streams",
        }
    }

    pub(super) fn state_name(&self) -> &'static str {
        match self {
            Self::Simple => State::Empty.name(),
            Self::Classic(group) => group.state().name(),
            Self::Consumer(group) => group.state_name(),
            Self::Share(group) => group.state_name(),
            Self::Streams(group) => group.state_name(),
        }
    }

    fn protocol_type(&self) -> &str {
        match self {
            Self::Simple => "",
            Self::Classic(group) => group.protocol_type(),
            Self::Consumer(_) => "consumer",
            Self::Share(_) => "share",
            Self::Streams(_) => "streams",
        }
    }

    fn listed(&self, id: &str) -> ListedGroup {
        ListedGroup {
            group_id: id.to_owned(),
            protocol_type: self.protocol_type().to_owned(),
            group_state: self.state_name().to_owned(),
            group_type: self.type_name().to_owned(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        match self {
            Self::Simple => true,
            Self::Classic(group) => group.state() == State::Empty,
            Self::Consumer(group) => group.is_empty(),
            Self::Share(group) => group.is_empty(),
            Self::Streams(group) => group.is_empty(),
        }
    }
}

impl GroupShard {
    /// Handles one group of a DescribeGroups request.
    pub(super) fn describe_group(&self, caller: &Caller, id: &GroupId) -> DescribedGroup {
        let group_id = id.to_string();
        match self.group(id).map(|group| &group.membership) {
            Some(Membership::Classic(group)) => group.describe(group_id),
            Some(simple @ Membership::Simple) => {
                DescribedGroup { group_id, group_state: simple.state_name().to_owned(), ..Default::default() }
            }
            other => {
                let is_error = caller.version >= VERSION_WITH_NOT_FOUND;
                let problem = if other.is_some() { "is not a classic group" } else { "not found" };
                DescribedGroup {
                    error_code: if is_error { ErrorCode::GroupIdNotFound.code() } else { 0 },
                    error_message: is_error.then(|| format!("Group {id} {problem}.")),
                    group_id,
                    group_state: DEAD.to_owned(),
                    ..Default::default()
                }
            }
        }
    }

    /// Handles ListGroups. `states` and `types` are in lower case; an empty list matches all groups.
    pub(super) fn list_groups(&self, states: &[String], types: &[String]) -> Vec<ListedGroup> {
        let selects = |filter: &[String], name: &str| {
            filter.is_empty() || filter.iter().any(|selected| selected.eq_ignore_ascii_case(name))
        };
        let groups = self.groups.iter().map(|(id, group)| (id, &group.membership));
        let selected = groups.filter(|(_, membership)| {
            selects(states, membership.state_name()) && selects(types, membership.type_name())
        });
        selected.map(|(id, membership)| membership.listed(id)).collect()
    }

    pub(super) fn list_with_positions(&self, topic: TopicId) -> Vec<ListedGroup> {
        let selected = self.groups.iter().filter(|(_, group)| match &group.membership {
            Membership::Share(share) => share.has_topic(topic),
            _ => group.offsets.has_topic(topic),
        });
        selected.map(|(id, group)| group.membership.listed(id)).collect()
    }

    /// Handles one group of a DeleteGroups request. A group with many offsets takes several steps.
    pub(super) fn delete_group(&mut self, step: &mut Step<'_>, request: RequestId, id: &GroupId) {
        if self.is_share_group(id) {
            return ShareStep::new(self, step, id).delete_group(request);
        }
        let error = match self.group(id).map(|group| group.membership.is_empty()) {
            None => ErrorCode::GroupIdNotFound,
            Some(false) => ErrorCode::NonEmptyGroup,
            Some(true) => {
                if !OffsetStep::new(self, step).delete_all_offsets(id) {
                    let next = TimerKey::GroupDeletion(Arc::clone(id), request);
                    return self.timers.set(next, step.context.now);
                }
                self.delete_membership(step, id);
                ErrorCode::None
            }
        };
        step.respond(request, GroupResponse::DeleteGroup(error));
    }

    /// Writes the tombstones for an empty group without offsets.
    pub(super) fn delete_membership(&mut self, step: &mut Step<'_>, id: &GroupId) {
        let tombstones = match self.group(id).map(|group| &group.membership) {
            Some(Membership::Classic(_)) => {
                vec![GroupRecord::ClassicGroup { group: Arc::clone(id), value: None }]
            }
            Some(Membership::Consumer(group)) => group.tombstones(id),
            Some(Membership::Streams(group)) => group.tombstones(id),
            Some(Membership::Simple | Membership::Share(_)) | None => Vec::new(),
        };
        for tombstone in tombstones {
            self.write(step, tombstone);
        }
    }
}

impl ClassicGroup {
    /// The group in a DescribeGroups response. Protocol, subscriptions and assignments are omitted unless the
    /// group is stable, since they may belong to different generations.
    fn describe(&self, group_id: String) -> DescribedGroup {
        let is_stable = self.state() == State::Stable;
        let protocol = self.protocol().filter(|_| is_stable);
        let members = self.members().iter().map(|(id, member)| DescribedGroupMember {
            member_id: id.to_string(),
            group_instance_id: member.instance.as_deref().map(str::to_owned),
            client_id: member.client_id.to_string(),
            client_host: member.client_host.to_string(),
            member_metadata: member.subscription(protocol),
            member_assignment: if is_stable { member.assignment.clone() } else { Default::default() },
            is_awaited: member.is_awaited(self.state()),
        });
        DescribedGroup {
            group_id,
            group_state: self.state().name().to_owned(),
            protocol_type: self.protocol_type().to_owned(),
            protocol_data: protocol.unwrap_or_default().to_owned(),
            members: members.collect(),
            ..Default::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use klamm_protocol::messages::offset_commit_request::{
        OffsetCommitRequestPartition, OffsetCommitRequestTopic,
    };
    use klamm_protocol::messages::{JoinGroupRequest, OffsetCommitRequest, join_group_request};

    use super::super::test_shard::{TestShard, caller};
    use super::super::{GroupConfig, GroupRequest};
    use super::*;

    /// A classic group `c` with a waiting member, and a simple group `s`.
    fn groups() -> TestShard {
        let mut test = TestShard::new(GroupConfig::default());
        let protocol =
            join_group_request::JoinGroupRequestProtocol { name: "range".into(), metadata: "blob".into() };
        let join = JoinGroupRequest {
            group_id: "c".into(),
            session_timeout_ms: 10_000,
            protocol_type: "consumer".into(),
            protocols: vec![protocol],
            ..JoinGroupRequest::default()
        };
        test.send(GroupRequest::Join(caller(3), join));
        let topic = OffsetCommitRequestTopic {
            name: "t".into(),
            partitions: vec![OffsetCommitRequestPartition::default()],
            ..OffsetCommitRequestTopic::default()
        };
        let commit = OffsetCommitRequest {
            group_id: "s".into(),
            topics: vec![topic],
            ..OffsetCommitRequest::default()
        };
        test.call(GroupRequest::CommitOffsets(caller(9), commit));
        test
    }

    #[test]
    fn groups_are_listed_by_state_and_type() {
        let test = groups();
        let list = |states: &[&str], types: &[&str]| {
            let [states, types] =
                [states, types].map(|names| names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>());
            let listed = test.shard.list_groups(&states, &types).into_iter();
            listed.map(|group| (group.group_id, group.group_state, group.protocol_type)).collect::<Vec<_>>()
        };
        let classic = ("c".to_owned(), "PreparingRebalance".to_owned(), "consumer".to_owned());
        let simple = ("s".to_owned(), "Empty".to_owned(), String::new());
        assert_eq!(list(&[], &[]), [classic.clone(), simple.clone()]);
        assert_eq!(list(&["preparingrebalance"], &[]), std::slice::from_ref(&classic));
        assert_eq!(list(&["empty", "stable"], &["classic"]), [simple]);
        assert_eq!(list(&[], &["consumer"]), []);
        assert_eq!(list(&[], &["nonsense"]), []);
    }

    #[test]
    fn groups_are_described() {
        let mut test = groups();
        let describe =
            |test: &TestShard, version, id: &str| test.shard.describe_group(&caller(version), &id.into());
        let simple = describe(&test, 6, "s");
        assert_eq!((simple.error_code, simple.group_state.as_str(), simple.members.len()), (0, "Empty", 0));

        let preparing = describe(&test, 6, "c");
        assert_eq!((preparing.protocol_type.as_str(), preparing.protocol_data.as_str()), ("consumer", ""));
        assert_eq!(preparing.members[0].client_host, "/127.0.0.1");
        assert_eq!(preparing.members[0].member_metadata, "", "it may belong to another generation");

        test.advance(3_000);
        let member = test.classic("c").members().iter().next().map(|(id, _)| id.to_string()).unwrap();
        let sync = klamm_protocol::messages::SyncGroupRequest {
            group_id: "c".into(),
            generation_id: 1,
            member_id: member,
            ..Default::default()
        };
        test.call(GroupRequest::Sync(caller(3), sync));
        let stable = describe(&test, 6, "c");
        assert_eq!((stable.group_state.as_str(), stable.protocol_data.as_str()), ("Stable", "range"));
        assert_eq!(stable.members[0].member_metadata, "blob");

        let absent = describe(&test, 6, "absent");
        assert_eq!(
            (absent.error_code, absent.group_state.as_str()),
            (ErrorCode::GroupIdNotFound.code(), "Dead")
        );
        assert_eq!(absent.error_message.as_deref(), Some("Group absent not found."));
        let absent = describe(&test, 5, "absent");
        assert_eq!((absent.error_code, absent.error_message), (0, None));
    }
}
