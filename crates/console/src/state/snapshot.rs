//! The data whose size grows with the cluster. It is loaded in the background, once for all pages of a user.

use std::collections::BTreeSet;
use std::sync::Arc;

use klamm_client::{Admin, Cluster, GroupSummary, TopicView};

use crate::failure::Failure;
use crate::schemas::Schemas;
use crate::state::access::AccessLists;
use crate::state::bounds::{Bounds, RecordCount, partitions_of};
use crate::state::cached::{Aged, Cached, CachedByName, Lookup};
use crate::state::diagnosis::Diagnosis;
use crate::state::disks::Disks;
use crate::state::health::{ReplicaLags, load_replica_lags};
use crate::state::lag::GroupLag;
use crate::state::loader::Loader;
use crate::state::mirrors::Mirror;
use crate::state::readers::AllReaders;
use crate::state::tiered::TieredSizes;
use crate::state::topic_list::Topics;

#[derive(Debug)]
pub(crate) struct Snapshot {
    /// Has its own connections, so that the requests of a page do not queue behind large responses.
    admin: Admin,
    /// Likewise: without a majority of controllers, DescribeQuorum blocks its connection for seconds.
    quorum_admin: Admin,
    /// Likewise: the lag of replicas is requested with DescribeQuorum, too.
    replica_admin: Admin,
    access: AccessLists,
    topics: Cached<Topics>,
    disks: Cached<Disks>,
    tiered_sizes: Cached<TieredSizes>,
    diagnosis: Cached<Diagnosis>,
    replica_lags: Cached<ReplicaLags>,
    mirrors: Cached<Vec<Mirror>>,
    record_counts: CachedByName<RecordCount>,
    group_list: Cached<Vec<GroupSummary>>,
    groups: CachedByName<GroupLag>,
    readers: Cached<AllReaders>,
    subjects: Cached<BTreeSet<String>>,
}

impl Snapshot {
    pub(crate) fn new(cluster: &Cluster, loader: &Loader) -> Self {
        Self {
            admin: Admin::new(cluster.apart()),
            quorum_admin: Admin::new(cluster.apart()),
            replica_admin: Admin::new(cluster.apart()),
            access: AccessLists::new(Admin::new(cluster.apart()), loader),
            topics: Cached::new(loader),
            disks: Cached::new(loader),
            tiered_sizes: Cached::new(loader),
            diagnosis: Cached::new(loader),
            replica_lags: Cached::new(loader),
            mirrors: Cached::new(loader),
            record_counts: CachedByName::new(loader),
            group_list: Cached::new(loader),
            groups: CachedByName::new(loader),
            readers: Cached::new(loader),
            subjects: Cached::new(loader),
        }
    }

    /// The client for work in the background.
    pub(crate) fn admin(&self) -> &Admin {
        &self.admin
    }

    pub(crate) fn quorum_admin(&self) -> &Admin {
        &self.quorum_admin
    }

    pub(crate) fn access(&self) -> &AccessLists {
        &self.access
    }

    pub(crate) async fn topics(&self) -> Lookup<Topics> {
        self.topics.get(|load| Topics::load(self.admin.clone(), load)).await
    }

    /// The load starts when the list of topics is complete.
    pub(crate) async fn disks(&self, topics: &Aged<Topics>) -> Lookup<Disks> {
        if !topics.is_complete {
            return Ok(None);
        }
        self.disks.get(|load| Disks::load(self.admin.clone(), Arc::clone(&topics.value), load)).await
    }

    /// The load starts when the list of topics is complete.
    pub(crate) async fn tiered_sizes(&self, topics: &Aged<Topics>) -> Lookup<TieredSizes> {
        if !topics.is_complete {
            return Ok(None);
        }
        let topics = Arc::clone(&topics.value);
        self.tiered_sizes.get(|load| TieredSizes::load(self.admin.clone(), topics, load.pace)).await
    }

    /// The load starts when the list of topics is complete.
    pub(crate) async fn replica_lags(&self, topics: &Aged<Topics>) -> Lookup<ReplicaLags> {
        if !topics.is_complete {
            return Ok(None);
        }
        let admin = self.replica_admin.clone();
        let topics = Arc::clone(&topics.value);
        self.replica_lags.get(|load| load_replica_lags(admin, topics, load.pace)).await
    }

    /// The load starts when the list of topics is complete.
    pub(crate) async fn diagnosis(&self, topics: &Aged<Topics>) -> Lookup<Diagnosis> {
        if !topics.is_complete {
            return Ok(None);
        }
        let admin = self.replica_admin.clone();
        let topics = Arc::clone(&topics.value);
        self.diagnosis.get(|load| Diagnosis::load(admin, topics, load.pace)).await
    }

    pub(crate) async fn mirrors(&self) -> Lookup<Vec<Mirror>> {
        self.mirrors.get(|load| Mirror::load_all(self.admin.clone(), load.pace)).await
    }

    pub(crate) async fn record_count(&self, topic: &TopicView) -> Lookup<RecordCount> {
        let (cached, cluster, partitions) =
            (self.record_counts.of(&topic.name), self.admin.cluster().clone(), partitions_of(topic));
        cached.get(|load| async move { Ok(Bounds::paced(&cluster, &partitions, &load.pace).await.record_count()) }).await
    }

    pub(crate) async fn group_list(&self) -> Lookup<Vec<GroupSummary>> {
        let admin = self.admin.clone();
        let lookup = self.group_list.get(|load| async move {
            let groups = admin.list_groups().await?;
            load.pace.count(groups.len());
            Ok::<_, Failure>(groups)
        });
        lookup.await
    }

    pub(crate) async fn group(&self, id: &str) -> Lookup<GroupLag> {
        self.groups.of(id).get(|load| GroupLag::load(self.admin.clone(), id.to_owned(), load)).await
    }

    pub(crate) async fn readers(&self) -> Lookup<AllReaders> {
        self.readers.get(|load| AllReaders::load(self.admin.clone(), load.pace)).await
    }

    /// Empty without a registry.
    pub(crate) async fn subjects(&self, schemas: &Arc<Schemas>) -> Lookup<BTreeSet<String>> {
        if !schemas.has_registry() {
            return Ok(Some(Aged::current(BTreeSet::new())));
        }
        let schemas = Arc::clone(schemas);
        let lookup = self.subjects.get(|load| async move {
            let Some(registry) = schemas.registry().await? else { return Ok(BTreeSet::new()) };
            let subjects = registry.subjects(false).await?;
            load.pace.count(subjects.len());
            Ok::<_, Failure>(subjects.into_iter().collect())
        });
        lookup.await
    }

    /// Records that the console has created or changed a topic, or deleted it (`None`).
    pub(crate) fn on_topic_changed(&self, name: &str, topic: Option<TopicView>) {
        self.record_counts.remove(name);
        let (name, topic) = (name.to_owned(), topic.map(Arc::new));
        self.topics.update(move |old| {
            let mut topics = Topics::clone(old);
            topics.all.retain(|known| known.name != name);
            if let Some(topic) = &topic {
                let at = topics.all.partition_point(|known| known.name < name);
                topics.all.insert(at, Arc::clone(topic));
            }
            Arc::new(topics)
        });
    }

    pub(crate) fn on_group_deleted(&self, id: &str) {
        self.on_offsets_reset(id);
        let id = id.to_owned();
        self.group_list
            .update(move |old| Arc::new(old.iter().filter(|known| known.group != id).cloned().collect()));
    }

    pub(crate) fn on_subject_deleted(&self) {
        self.subjects.expire();
    }

    pub(crate) fn on_offsets_reset(&self, id: &str) {
        self.groups.remove(id);
        self.readers.expire();
    }
}
