//! The data whose size grows with the cluster. It is loaded in the background, once for all pages of a user.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::sync::Arc;

use klamm_client::{Admin, ApiError, Cluster, ConfigEntry, GroupSummary, LogDirDescription, TopicView};
use klamm_types::{BrokerId, PartitionId};
use parking_lot::Mutex;

use crate::failure::Failure;
use crate::schemas::registry::Registry;
use crate::state::cached::{Aged, Cached, Loaded};
use crate::state::lag::GroupLag;
use crate::state::readers::AllReaders;

/// How many groups are kept.
const GROUPS_MAX: usize = 16;
/// Topics in one DescribeConfigs request.
const TOPICS_PER_REQUEST: usize = 200;

#[derive(Clone, Debug)]
pub(crate) struct Topics {
    /// Sorted by name.
    pub(crate) all: Vec<Arc<TopicView>>,
    /// `min.insync.replicas` of the topics that lack replicas.
    pub(crate) minimums: BTreeMap<String, usize>,
}

/// The log directories of the brokers that responded.
#[derive(Debug)]
pub(crate) struct Disks {
    pub(crate) by_broker: BTreeMap<BrokerId, Vec<Disk>>,
    /// The sum of the largest replica of each partition.
    pub(crate) topic_bytes: HashMap<String, u64>,
}

/// A log directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Disk {
    pub(crate) path: String,
    pub(crate) error: Option<ApiError>,
    pub(crate) total_bytes: Option<u64>,
    pub(crate) usable_bytes: Option<u64>,
    /// What the logs take.
    pub(crate) log_bytes: u64,
}

#[derive(Debug)]
pub(crate) struct Snapshot {
    /// Has its own connections, so that the requests of a page do not queue behind large responses.
    admin: Admin,
    /// Likewise: without a majority of controllers, DescribeQuorum blocks its connection for seconds.
    quorum_admin: Admin,
    topics: Cached<Topics>,
    disks: Cached<Disks>,
    group_list: Cached<Vec<GroupSummary>>,
    /// The most recently used first.
    groups: Mutex<VecDeque<(String, Arc<Cached<GroupLag>>)>>,
    readers: Cached<AllReaders>,
    subjects: Cached<BTreeSet<String>>,
}

impl From<LogDirDescription> for Disk {
    fn from(dir: LogDirDescription) -> Self {
        Self {
            path: dir.path,
            error: dir.error,
            total_bytes: dir.total_bytes,
            usable_bytes: dir.usable_bytes,
            log_bytes: dir.replicas.iter().map(|replica| replica.size).sum(),
        }
    }
}

impl Disk {
    /// The usage of its file system, in percent.
    pub(crate) fn used_part(&self) -> Option<u64> {
        let (total, free) = (self.total_bytes?, self.usable_bytes?);
        total.saturating_sub(free).saturating_mul(100).checked_div(total)
    }
}

impl Snapshot {
    pub(crate) fn new(cluster: &Cluster) -> Self {
        Self {
            admin: Admin::new(cluster.apart()),
            quorum_admin: Admin::new(cluster.apart()),
            topics: Cached::default(),
            disks: Cached::default(),
            group_list: Cached::default(),
            groups: Mutex::default(),
            readers: Cached::default(),
            subjects: Cached::default(),
        }
    }

    /// The client for work in the background.
    pub(crate) fn admin(&self) -> &Admin {
        &self.admin
    }

    pub(crate) fn quorum_admin(&self) -> &Admin {
        &self.quorum_admin
    }

    pub(crate) async fn topics(&self) -> Result<Aged<Topics>, Failure> {
        self.topics.get(|| load_topics(self.admin.clone())).await
    }

    pub(crate) async fn disks(&self) -> Option<Aged<Disks>> {
        self.disks.get_if_ready(|| load_disks(self.admin.clone())).await
    }

    pub(crate) async fn group_list(&self) -> Result<Aged<Vec<GroupSummary>>, Failure> {
        self.group_list.get(|| load_group_list(self.admin.clone())).await
    }

    pub(crate) async fn group(&self, id: &str) -> Result<Aged<GroupLag>, Failure> {
        let cached = {
            let mut groups = self.groups.lock();
            let known = groups.iter().position(|(known, _)| known == id).and_then(|at| groups.remove(at));
            let cached = known.map(|(_, cached)| cached).unwrap_or_default();
            groups.push_front((id.to_owned(), Arc::clone(&cached)));
            groups.truncate(GROUPS_MAX);
            cached
        };
        cached.get(|| GroupLag::load(self.admin.clone(), id.to_owned())).await
    }

    pub(crate) async fn readers(&self) -> Result<Aged<AllReaders>, Failure> {
        self.readers.get(|| AllReaders::load(self.admin.clone())).await
    }

    pub(crate) async fn readers_if_ready(&self) -> Option<Aged<AllReaders>> {
        self.readers.get_if_ready(|| AllReaders::load(self.admin.clone())).await
    }

    pub(crate) async fn subjects(&self, registry: Option<&Registry>) -> Option<Aged<BTreeSet<String>>> {
        let registry = registry?;
        self.subjects.get_if_ready(|| load_subjects(registry.clone())).await
    }

    /// Records that the console has created or changed a topic, or deleted it (`None`).
    pub(crate) fn on_topic_changed(&self, name: &str, topic: Option<TopicView>) {
        self.topics.update(|old| {
            let mut topics = Topics::clone(old);
            topics.all.retain(|known| known.name != name);
            if let Some(topic) = topic {
                let at = topics.all.partition_point(|known| known.name.as_str() < name);
                topics.all.insert(at, Arc::new(topic));
            }
            Arc::new(topics)
        });
    }

    pub(crate) fn on_offsets_reset(&self, id: &str) {
        self.groups.lock().retain(|(known, _)| known != id);
        self.readers.expire();
    }
}

async fn load_topics(admin: Admin) -> Loaded<Topics> {
    let all: Vec<_> = admin.list_topics().await?.into_iter().map(|topic| Arc::new(topic.view)).collect();
    let under_replicated: Vec<String> = all
        .iter()
        .filter(|topic| topic.partitions.iter().any(|one| one.in_sync_replicas.len() < one.replicas.len()))
        .map(|topic| topic.name.clone())
        .collect();
    let mut minimums = BTreeMap::new();
    for names in under_replicated.chunks(TOPICS_PER_REQUEST) {
        for (topic, entries) in ConfigEntry::of_topics(&admin, names, &["min.insync.replicas"]).await? {
            if let Some(minimum) = entries.first().and_then(|entry| entry.value.as_ref()?.parse().ok()) {
                minimums.insert(topic, minimum);
            }
        }
    }
    let cost = all.iter().map(|topic| topic.partitions.len()).sum();
    Ok((Topics { all, minimums }, cost))
}

async fn load_disks(admin: Admin) -> Loaded<Disks> {
    admin.cluster().metadata(Some(&[])).await?;
    let brokers: Vec<_> = admin.cluster().brokers().into_iter().map(|(id, _)| id).collect();
    let mut largest: HashMap<String, BTreeMap<PartitionId, u64>> = HashMap::new();
    let (mut by_broker, mut cost) = (BTreeMap::new(), 0);
    for (broker, dirs) in admin.describe_log_dirs(&brokers, None).await {
        let Ok(dirs) = dirs else { continue };
        for dir in &dirs {
            cost += dir.replicas.len();
            for replica in &dir.replicas {
                let size =
                    largest.entry(replica.topic.clone()).or_default().entry(replica.partition).or_default();
                *size = replica.size.max(*size);
                // Pages are served by the same thread.
                tokio::task::coop::consume_budget().await;
            }
        }
        by_broker.insert(broker, dirs.into_iter().map(Disk::from).collect());
    }
    let topic_bytes = largest.into_iter().map(|(topic, sizes)| (topic, sizes.into_values().sum())).collect();
    Ok((Disks { by_broker, topic_bytes }, cost))
}

async fn load_group_list(admin: Admin) -> Loaded<Vec<GroupSummary>> {
    let groups = admin.list_groups().await?;
    let cost = groups.len();
    Ok((groups, cost))
}

async fn load_subjects(registry: Registry) -> Loaded<BTreeSet<String>> {
    let subjects = registry.subjects().await?;
    let cost = subjects.len();
    Ok((subjects.into_iter().collect(), cost))
}
