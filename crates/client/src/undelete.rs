//! Brings a deleted topic back while its applications run, for the command line and the console.
//!
//! A [`Plan`] says beforehand what will happen. If a new topic has the name, applying it pauses the writes to that
//! topic until its running groups have finished it (`drain`), and then swaps the two.

mod drain;
mod positions;
mod sentences;

use std::time::Duration;

use klamm_protocol::ErrorCode;
use klamm_types::{BrokerId, Timestamp, TopicId};
use tokio::time::{Instant, sleep};

use crate::admin::{
    Admin, ConfigResource, DeletedTopic, GroupSummary, TrashAdmin, UndeleteRequest, UndoFacts,
};
use crate::error::{ApiError, ClientError};
use crate::view::TopicView;
use crate::{Operation, Permission};
use drain::Readers;
pub use positions::SuspendedPositions;

/// How long writes pause at most by default, in seconds. aiokafka gives up a batch after 40.
pub const DRAIN_SECONDS: u64 = 20;
/// How much longer than the drain a pause lasts, so that it covers the swap.
const PAUSE_MARGIN: Duration = Duration::from_secs(10);
/// An election waits 15 seconds for replicas that are down, and large logs take a while to open.
const LEADERS_WAIT: Duration = Duration::from_secs(60);

/// An undelete, with all that is known about its effects.
#[derive(Clone, Debug)]
pub struct Plan {
    pub topic: DeletedTopic,
    pub request: UndeleteRequest,
    pub facts: UndoFacts,
    /// The groups whose positions come back; `None` if they cannot be listed.
    pub groups: Option<Vec<GroupSummary>>,
    /// The topic that has taken the name, and is put aside.
    pub interim: Option<TopicView>,
    /// The groups whose consumers may carry their positions from that topic into the one that comes back.
    pub memberless_groups: Vec<String>,
    /// The brokers that are down, if the request accepts the loss of what only they have.
    pub lost_brokers: Vec<BrokerId>,
}

/// A topic that is back.
#[derive(Debug)]
pub struct Outcome {
    /// The topic with a leader for each partition, or why it has none yet.
    pub view: Result<TopicView, ClientError>,
    /// When retention by time applies again.
    pub retention_pause: Option<Timestamp>,
    /// The groups that may not have finished the topic that was put aside; `None` if groups cannot be listed.
    pub unfinished_groups: Option<Vec<String>>,
}

impl Plan {
    /// Changes nothing. If `request` has no name for a topic that is in the way, this chooses one.
    pub async fn new(
        admin: &Admin,
        topic: DeletedTopic,
        mut request: UndeleteRequest,
    ) -> Result<Self, ClientError> {
        let facts = TrashAdmin::new(admin.clone()).facts(&topic.name, topic.id).await?;
        let groups = admin.groups_with_positions(topic.id).await.ok();
        let mut interim = None;
        if request.new_name == topic.name || request.aside_name.is_some() {
            let found = find(admin, &request.new_name).await?;
            interim = found.filter(|other| !topic.id.is_same_topic(other.topic_id.into()));
        }
        if interim.is_none() {
            request.aside_name = None;
        } else if request.aside_name.is_none() {
            request.aside_name = Some(free_name(admin, &topic.name).await?);
        }
        let mut memberless_groups = Vec::new();
        if let (Some(interim), Some(earlier)) = (&interim, &groups) {
            memberless_groups =
                positions::memberless_groups(admin, earlier, TopicId(interim.topic_id.0)).await;
        }
        let mut lost_brokers = Vec::new();
        if request.accept_loss {
            let running = admin.cluster().metadata(Some(&[])).await?.brokers;
            lost_brokers.extend(topic.fewest_copies.iter().map(|(broker, _)| *broker));
            lost_brokers.retain(|broker| running.iter().all(|one| one.node_id != broker.0));
        }
        Ok(Self { topic, request, facts, groups, interim, memberless_groups, lost_brokers })
    }

    /// Fails as [`apply`](Self::apply) would.
    pub async fn check(&self, admin: &Admin) -> Result<(), ClientError> {
        TrashAdmin::new(admin.clone()).undelete(&self.topic, &self.request, true).await
    }

    /// Whether a user gets a permission back that was removed, perhaps on purpose, or can read the topic for the
    /// first time.
    pub fn gives_access(&self) -> bool {
        let new_readers = self.facts.added_acls.iter().filter(|acl| {
            matches!(acl.entry.operation, Operation::Read | Operation::All)
                && acl.pattern.matches(&self.request.new_name)
        });
        let restored = self.facts.removed_acls.iter().filter(|_| !self.request.keeps_acls);
        restored.chain(new_readers).any(|acl| acl.entry.permission == Permission::Allow)
    }

    /// Whether the topic may be open to more users than before, unless its removed ACLs come back.
    pub async fn needs_removed_acls(&self, admin: &Admin) -> bool {
        let has_denial = self.facts.removed_acls.iter().any(|acl| acl.entry.permission != Permission::Allow);
        has_denial || !denies_without_acls(admin).await
    }

    /// Whether the topic that is in the way has come back from the trash itself.
    pub async fn displaces_undeleted(&self, admin: &Admin) -> Result<bool, ClientError> {
        let Some(interim) = &self.interim else { return Ok(false) };
        let facts = TrashAdmin::new(admin.clone()).facts(&interim.name, TopicId(interim.topic_id.0)).await?;
        Ok(facts.is_undeleted)
    }

    /// Brings the topic back, and waits for its leaders. Writes to a topic in the way pause for up to `drain`.
    pub async fn apply(&self, admin: &Admin, drain: Duration) -> Result<Outcome, ClientError> {
        let trash = TrashAdmin::new(admin.clone());
        let mut readers = None;
        if let Some(interim) = &self.interim {
            if let Some(earlier) = &self.groups {
                readers = Readers::of(admin, interim, earlier).await.ok();
            }
            if !drain.is_zero() {
                trash.pause_writes(&self.topic, &self.request, drain + PAUSE_MARGIN).await?;
                // What the groups have not finished by then is in the outcome.
                match &mut readers {
                    Some(readers) => {
                        _ = tokio::time::timeout(drain, Box::pin(readers.drain(admin, interim))).await;
                    }
                    None => sleep(drain).await,
                }
            }
        }
        if let Err(error) = trash.undelete(&self.topic, &self.request, false).await {
            if self.interim.is_some() {
                // If this fails too, the pause ends by itself.
                _ = trash.pause_writes(&self.topic, &self.request, Duration::ZERO).await;
            }
            return Err(error);
        }
        let name = &self.request.new_name;
        let view = wait_for_leaders(admin, name, self.topic.id).await;
        let mut unfinished_groups = Some(Vec::new());
        if let Some(aside_name) = &self.request.aside_name {
            let aside = admin.wait_for_leaders(aside_name).await.ok();
            unfinished_groups = match &readers {
                Some(readers) => Some(Box::pin(readers.unfinished(admin, aside.as_ref())).await),
                None => None,
            };
        }
        Ok(Outcome {
            view,
            retention_pause: retention_pause(admin, name, self.topic.id).await,
            unfinished_groups,
        })
    }
}

/// When retention by time applies to a topic again, if it is known to pause after an undelete.
pub async fn retention_pause(admin: &Admin, name: &str, id: TopicId) -> Option<Timestamp> {
    TrashAdmin::new(admin.clone()).facts(name, id).await.ok()?.retention_pause
}

/// Waits until each partition of the topic has a leader. A broker may still show the topic that had the name.
pub async fn wait_for_leaders(admin: &Admin, name: &str, id: TopicId) -> Result<TopicView, ClientError> {
    let deadline = Instant::now() + LEADERS_WAIT;
    loop {
        let error = match admin.wait_for_leaders(name).await {
            Ok(view) if id.is_same_topic(view.topic_id.into()) => return Ok(view),
            Ok(_) => ApiError { code: ErrorCode::UnknownTopicId, message: None }.into(),
            Err(error) => error,
        };
        if error.is_denied() || Instant::now() >= deadline {
            return Err(error);
        }
        sleep(Duration::from_millis(100)).await;
    }
}

/// The topic with this name, if it exists and the client may describe it.
pub async fn find(admin: &Admin, name: &str) -> Result<Option<TopicView>, ClientError> {
    let topics = admin.cluster().metadata(Some(&[name.to_owned()])).await?.topics;
    Ok(topics.iter().find(|topic| topic.error_code == 0).map(TopicView::from_wire))
}

/// A free name that begins like `name`, so that the same prefixed ACLs apply.
async fn free_name(admin: &Admin, name: &str) -> Result<String, ClientError> {
    // A name has at most 249 characters.
    let first = format!("{name:.235}-interim");
    let mut candidate = first.clone();
    let mut number = 1;
    while find(admin, &candidate).await?.is_some() {
        number += 1;
        candidate = format!("{first}-{number}");
    }
    Ok(candidate)
}

/// Whether a topic without ACLs is known to be closed to ordinary users.
async fn denies_without_acls(admin: &Admin) -> bool {
    let Some((broker, _)) = admin.cluster().brokers().into_iter().next() else { return false };
    let entries = admin.describe_configs(&ConfigResource::Broker(broker)).await.unwrap_or_default();
    entries.iter().any(|entry| {
        entry.name == "allow.everyone.if.no.acl.found" && entry.value.as_deref() == Some("false")
    })
}
