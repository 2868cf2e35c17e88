//! Members of groups without a client library: hundreds of them run in one process, and record who owns what at the
//! moment when it changes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf as _, BufMut as _, Bytes};
use klamm_client::{ClientError, Cluster as Client, Connection};
use klamm_protocol::messages::*;
use klamm_protocol::{ApiRequest, ErrorCode, Uuid};
use klamm_types::BrokerId;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;

use crate::cluster::HarnessError;

/// How long a response may take: a JoinGroup waits for all other members.
const PATIENCE: Duration = Duration::from_secs(90);
/// The pause after an error, such as a coordinator that has died.
const BACKOFF: Duration = Duration::from_millis(50);
const SESSION_MS: i32 = 30_000;
/// OffsetCommit and OffsetFetch name topics by their ids in later versions.
const BY_NAME: i16 = 9;
/// Member epochs with a meaning of their own.
const JOIN_EPOCH: i32 = 0;
const LEAVE_EPOCH: i32 = -1;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Protocol {
    Classic,
    Consumer,
}

/// Who owns the partitions of a group, and what was committed.
#[derive(Clone, Debug, Default)]
pub struct View {
    pub owners: BTreeMap<i32, usize>,
    last_owners: BTreeMap<i32, usize>,
    /// How often a partition went to another member than it had before.
    pub moves: usize,
    acknowledged: BTreeMap<i32, i64>,
    pub commits: usize,
    /// How often members have compared the coordinator's offsets with the acknowledged ones.
    pub checks: usize,
    pub faults: Vec<String>,
}

impl View {
    fn acquire(&mut self, partition: i32, member: usize) {
        if let Some(other) = self.owners.insert(partition, member) {
            self.faults
                .push(format!("partition {partition} belongs to {other}, and now to {member} as well"));
        }
        let last = self.last_owners.insert(partition, member);
        self.moves += usize::from(last.is_some_and(|last| last != member));
    }

    fn release(&mut self, partition: i32, member: usize) {
        // Otherwise two members had it, which is noted already.
        if self.owners.get(&partition) == Some(&member) {
            self.owners.remove(&partition);
        }
    }

    /// Whether every partition has an owner, and the shares of this many members differ by one at most.
    pub fn is_shared(&self, partitions: usize, members: usize) -> bool {
        let mut shares = BTreeMap::<usize, usize>::new();
        self.owners.values().for_each(|owner| *shares.entry(*owner).or_default() += 1);
        let most = partitions.div_ceil(members);
        self.owners.len() == partitions
            && shares.values().all(|share| (partitions / members..=most).contains(share))
            && shares.len() == members.min(partitions)
    }
}

/// A group whose members are tasks of this process.
#[derive(Debug)]
pub struct LightGroup {
    pub id: String,
    pub topic: String,
    pub topic_id: Uuid,
    pub protocol: Protocol,
    pub client: Client,
    pub heartbeat: Duration,
    /// The session and rebalance time-out of classic members, and the rebalance time-out of the others.
    pub session_ms: i32,
    /// Whether members commit an offset for each partition with each heartbeat.
    pub commits: bool,
    pub view: watch::Sender<View>,
}

/// A running member.
#[derive(Debug)]
pub struct Running {
    stop: oneshot::Sender<()>,
    task: JoinHandle<()>,
}

impl Running {
    /// Has it leave the group.
    pub async fn leave(self) {
        leave_all(vec![self]).await;
    }
}

/// Has members leave their groups, all at once.
///
/// # Panics
/// If the task of a member has panicked.
pub async fn leave_all(members: Vec<Running>) {
    let stop = |member: Running| {
        // If the task has panicked, this fails, and the task reports it below.
        let _ = member.stop.send(());
        member.task
    };
    for task in members.into_iter().map(stop).collect::<Vec<_>>() {
        task.await.expect("the member's task");
    }
}

impl LightGroup {
    /// A group on a topic that exists.
    pub async fn new(
        client: Client,
        id: String,
        topic: &str,
        protocol: Protocol,
    ) -> Result<Self, HarnessError> {
        let topic_id = client.topic(topic).await?.topic_id;
        let (heartbeat, view) = (Duration::from_secs(1), watch::Sender::default());
        let (topic, session_ms) = (topic.to_owned(), SESSION_MS);
        Ok(Self { id, topic, topic_id, protocol, client, heartbeat, session_ms, commits: false, view })
    }

    /// Starts a member; `number` must be unique in its group.
    pub fn join(self: &Arc<Self>, number: usize) -> Running {
        let member = Member {
            group: Arc::clone(self),
            number,
            connection: None,
            id: match self.protocol {
                Protocol::Classic => String::new(),
                Protocol::Consumer => format!("member-{number}"),
            },
            epoch: JOIN_EPOCH,
            owned: BTreeSet::new(),
            is_full: true,
            is_checked: false,
        };
        let (stop, stopped) = oneshot::channel();
        Running { stop, task: tokio::spawn(member.run(stopped)) }
    }

    /// Waits until this many members share the partitions.
    pub async fn shared(&self, partitions: usize, members: usize) -> Result<(), HarnessError> {
        let mut views = self.view.subscribe();
        let shared = views.wait_for(|view| view.is_shared(partitions, members));
        let found = tokio::time::timeout(PATIENCE, shared).await.map(drop);
        found.map_err(|_| HarnessError::Late {
            what: format!("{}: {members} members share", self.id),
            limit: PATIENCE,
            last: format!("{:?}", self.view.borrow().owners),
        })
    }
}

struct Member {
    group: Arc<LightGroup>,
    number: usize,
    connection: Option<Connection>,
    id: String,
    /// The generation or member epoch; 0 before it has joined.
    epoch: i32,
    owned: BTreeSet<i32>,
    /// Whether the next heartbeat reports everything, because the last response may be lost.
    is_full: bool,
    /// Whether this coordinator has shown the offsets of all owned partitions. A commit before that would hide a loss.
    is_checked: bool,
}

/// Why a step must be repeated.
#[derive(Debug)]
enum Interruption {
    /// The coordinator has died or moved.
    Coordinator,
    /// The member is not in the group, or not in this generation.
    Membership(ErrorCode),
}

impl From<ClientError> for Interruption {
    fn from(_: ClientError) -> Self {
        Self::Coordinator
    }
}

fn check(code: i16) -> Result<(), Interruption> {
    match ErrorCode::from_code(code).unwrap_or(ErrorCode::UnknownServerError) {
        ErrorCode::None => Ok(()),
        ErrorCode::NotCoordinator
        | ErrorCode::CoordinatorNotAvailable
        | ErrorCode::CoordinatorLoadInProgress => Err(Interruption::Coordinator),
        other => Err(Interruption::Membership(other)),
    }
}

impl Member {
    async fn run(mut self, mut stopped: oneshot::Receiver<()>) {
        loop {
            let step = async {
                match self.group.protocol {
                    Protocol::Classic => self.classic_step().await,
                    Protocol::Consumer => self.consumer_step().await,
                }
            };
            let ended = tokio::select! {
                biased;
                _ = &mut stopped => break,
                ended = step => ended,
            };
            if let Err(interruption) = ended {
                self.recover(interruption).await;
            }
        }
        self.own(&BTreeSet::new());
        // The coordinator may still hold back the response to the last request.
        self.connection = None;
        while let Err(Interruption::Coordinator) = self.leave().await {
            self.recover(Interruption::Coordinator).await;
        }
    }

    async fn recover(&mut self, interruption: Interruption) {
        self.is_full = true;
        let Interruption::Membership(code) = interruption else {
            (self.connection, self.is_checked) = (None, false);
            return tokio::time::sleep(BACKOFF).await;
        };
        match code {
            ErrorCode::RebalanceInProgress | ErrorCode::IllegalGeneration => {}
            ErrorCode::UnknownMemberId | ErrorCode::FencedMemberEpoch => {
                if self.group.protocol == Protocol::Classic {
                    self.id.clear();
                }
            }
            // The next heartbeat has the new epoch.
            ErrorCode::StaleMemberEpoch => return,
            other => {
                let fault = format!("{} got {other:?}", self.number);
                self.group.view.send_modify(|view| view.faults.push(fault));
            }
        }
        self.own(&BTreeSet::new());
        self.epoch = JOIN_EPOCH;
    }

    async fn ask<R: ApiRequest>(&mut self, version: i16, request: &R) -> Result<R::Response, Interruption> {
        if self.connection.is_none() {
            let endpoint = coordinator(&self.group.client, &self.group.id).await?;
            self.connection = Some(endpoint);
        }
        let connection = self.connection.as_ref().expect("it was opened above");
        Ok(connection.start(request, version, PATIENCE).await?.wait().await?)
    }

    /// Owns exactly these partitions from now on.
    fn own(&mut self, partitions: &BTreeSet<i32>) {
        if *partitions == self.owned {
            return;
        }
        self.group.view.send_modify(|view| {
            self.owned.difference(partitions).for_each(|partition| view.release(*partition, self.number));
            partitions.difference(&self.owned).for_each(|partition| view.acquire(*partition, self.number));
        });
        self.owned.clone_from(partitions);
        self.is_checked = false;
    }

    async fn classic_step(&mut self) -> Result<(), Interruption> {
        if self.epoch == JOIN_EPOCH {
            let assigned = self.join_and_sync().await?;
            self.own(&assigned);
        }
        self.commit().await?;
        tokio::time::sleep(self.group.heartbeat).await;
        let request = HeartbeatRequest {
            group_id: self.group.id.clone(),
            generation_id: self.epoch,
            member_id: self.id.clone(),
            group_instance_id: None,
        };
        check(self.ask(4, &request).await?.error_code)
    }

    async fn join_and_sync(&mut self) -> Result<BTreeSet<i32>, Interruption> {
        let protocol = join_group_request::JoinGroupRequestProtocol {
            name: "range".to_owned(),
            metadata: subscription(&self.group.topic),
        };
        let mut request = JoinGroupRequest {
            group_id: self.group.id.clone(),
            session_timeout_ms: self.group.session_ms,
            rebalance_timeout_ms: self.group.session_ms,
            member_id: self.id.clone(),
            protocol_type: "consumer".to_owned(),
            protocols: vec![protocol],
            ..JoinGroupRequest::default()
        };
        let mut joined = self.ask(9, &request).await?;
        if joined.error_code == ErrorCode::MemberIdRequired.code() {
            (request.member_id, self.id) = (joined.member_id.clone(), joined.member_id);
            joined = self.ask(9, &request).await?;
        }
        check(joined.error_code)?;
        let partitions = self.group.client.topic(&self.group.topic).await?.partitions.len();
        let count = joined.members.len();
        let assignments = joined.members.into_iter().enumerate().map(|(place, member)| {
            let mut assignment = Vec::new();
            (place..partitions).step_by(count).for_each(|partition| assignment.put_u64(partition as u64));
            sync_group_request::SyncGroupRequestAssignment {
                member_id: member.member_id,
                assignment: assignment.into(),
            }
        });
        let request = SyncGroupRequest {
            group_id: self.group.id.clone(),
            generation_id: joined.generation_id,
            member_id: self.id.clone(),
            protocol_type: Some("consumer".to_owned()),
            protocol_name: Some("range".to_owned()),
            assignments: assignments.collect(),
            ..SyncGroupRequest::default()
        };
        let synced = self.ask(5, &request).await?;
        check(synced.error_code)?;
        // Only now: a member that has lost the response with its assignment must join again.
        self.epoch = joined.generation_id;
        let mut assignment = synced.assignment;
        Ok((0..assignment.len() / 8).filter_map(|_| i32::try_from(assignment.get_u64()).ok()).collect())
    }

    async fn consumer_step(&mut self) -> Result<(), Interruption> {
        let answer = self.consumer_heartbeat(self.epoch).await?;
        check(answer.error_code)?;
        let is_changed = answer.assignment.is_some();
        self.epoch = answer.member_epoch;
        self.is_full = false;
        if let Some(assignment) = answer.assignment {
            let assigned =
                assignment.topic_partitions.into_iter().flat_map(|topic| topic.partitions).collect();
            if assigned != self.owned {
                self.own(&assigned);
                // What was revoked is reported at once, so that others get it.
                self.is_full = true;
                return Ok(());
            }
        }
        self.commit().await?;
        if !is_changed {
            tokio::time::sleep(self.group.heartbeat).await;
        }
        Ok(())
    }

    async fn consumer_heartbeat(
        &mut self,
        epoch: i32,
    ) -> Result<ConsumerGroupHeartbeatResponse, Interruption> {
        let is_full = self.is_full || epoch == JOIN_EPOCH;
        let owned = consumer_group_heartbeat_request::TopicPartitions {
            topic_id: self.group.topic_id,
            partitions: self.owned.iter().copied().collect(),
        };
        let owned = if self.owned.is_empty() { Vec::new() } else { vec![owned] };
        let request = ConsumerGroupHeartbeatRequest {
            group_id: self.group.id.clone(),
            member_id: self.id.clone(),
            member_epoch: epoch,
            rebalance_timeout_ms: if is_full { self.group.session_ms } else { -1 },
            subscribed_topic_names: is_full.then(|| vec![self.group.topic.clone()]),
            topic_partitions: is_full.then_some(owned),
            ..ConsumerGroupHeartbeatRequest::default()
        };
        self.ask(1, &request).await
    }

    async fn leave(&mut self) -> Result<(), Interruption> {
        if self.group.protocol == Protocol::Consumer {
            self.is_full = false;
            return check(self.consumer_heartbeat(LEAVE_EPOCH).await?.error_code);
        }
        let member = leave_group_request::MemberIdentity { member_id: self.id.clone(), ..Default::default() };
        let request = LeaveGroupRequest {
            group_id: self.group.id.clone(),
            members: vec![member],
            ..LeaveGroupRequest::default()
        };
        check(self.ask(5, &request).await?.error_code)
    }

    /// Commits the offset after the last acknowledged one for each of its partitions.
    async fn commit(&mut self) -> Result<(), Interruption> {
        if !self.group.commits || self.owned.is_empty() {
            return Ok(());
        }
        if !self.is_checked {
            self.check_offsets().await?;
        }
        let next: Vec<_> = {
            let view = self.group.view.borrow();
            let next = |partition: &i32| view.acknowledged.get(partition).copied().unwrap_or(0) + 1;
            self.owned.iter().map(|partition| (*partition, next(partition))).collect()
        };
        let partitions =
            next.iter().map(|(partition, offset)| offset_commit_request::OffsetCommitRequestPartition {
                partition_index: *partition,
                committed_offset: *offset,
                committed_metadata: Some(String::new()),
                ..Default::default()
            });
        let topic = offset_commit_request::OffsetCommitRequestTopic {
            name: self.group.topic.clone(),
            partitions: partitions.collect(),
            ..Default::default()
        };
        let request = OffsetCommitRequest {
            group_id: self.group.id.clone(),
            generation_id_or_member_epoch: self.epoch,
            member_id: self.id.clone(),
            topics: vec![topic],
            ..OffsetCommitRequest::default()
        };
        let answer = self.ask(BY_NAME, &request).await?;
        for partition in answer.topics.iter().flat_map(|topic| &topic.partitions) {
            check(partition.error_code)?;
        }
        self.group.view.send_modify(|view| {
            view.commits += 1;
            view.acknowledged.extend(next);
        });
        Ok(())
    }

    /// What was acknowledged before, by any coordinator and to any owner of a partition, must be there.
    async fn check_offsets(&mut self) -> Result<(), Interruption> {
        let topic = offset_fetch_request::OffsetFetchRequestTopics {
            name: self.group.topic.clone(),
            partition_indexes: self.owned.iter().copied().collect(),
            ..Default::default()
        };
        let group = offset_fetch_request::OffsetFetchRequestGroup {
            group_id: self.group.id.clone(),
            topics: Some(vec![topic]),
            ..Default::default()
        };
        let request = OffsetFetchRequest { groups: vec![group], ..OffsetFetchRequest::default() };
        let acknowledged = self.group.view.borrow().acknowledged.clone();
        let answer = self.ask(BY_NAME, &request).await?;
        answer.groups.iter().try_for_each(|group| check(group.error_code))?;
        let topics = answer.groups.iter().flat_map(|group| &group.topics);
        for found in topics.flat_map(|topic| &topic.partitions) {
            let expected = acknowledged.get(&found.partition_index).copied().unwrap_or(-1);
            if found.committed_offset < expected {
                let fault = format!("{expected} was acknowledged, and now it is {found:?}");
                self.group.view.send_modify(|view| view.faults.push(fault));
            }
        }
        self.group.view.send_modify(|view| view.checks += 1);
        self.is_checked = true;
        Ok(())
    }
}

/// A new connection to the group's coordinator.
pub async fn coordinator(client: &Client, group: &str) -> Result<Connection, ClientError> {
    let request = FindCoordinatorRequest { coordinator_keys: vec![group.to_owned()], ..Default::default() };
    let answer = client.ask_any(&request, Duration::from_secs(10)).await?;
    let id = BrokerId(answer.coordinators.first().map_or(-1, |found| found.node_id));
    let at = client.brokers().into_iter().find(|(broker, _)| *broker == id).map(|(_, endpoint)| endpoint);
    match at {
        Some(endpoint) => Connection::open(endpoint, client.options()).await,
        // There is none at the moment: this fails, too.
        None => client.broker(id).await,
    }
}

/// The subscription of a consumer, as version 0 of its protocol has it.
fn subscription(topic: &str) -> Bytes {
    let mut subscription = Vec::new();
    subscription.put_i16(0);
    subscription.put_i32(1);
    subscription.put_u16(topic.len() as u16);
    subscription.put(topic.as_bytes());
    subscription.put_i32(-1);
    subscription.into()
}
