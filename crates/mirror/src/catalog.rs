//! Pairs each selected topic of the source with its copy, and finds the pairs that must not be copied.
//!
//! A copy has the name of its source topic, and its setting `klamm.mirror.source` says what it was copied
//! from.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use klamm_client::mirror::{
    MIRROR_SOURCE, MIRROR_STATE, MirrorRecord, MirrorState, MirrorTopic, PartitionRecord,
};
use klamm_client::{ConfigEntry, TopicView};
use klamm_protocol::Uuid;
use klamm_types::{MirrorKey, PartitionId, TopicName, TopicPartition};

use crate::item::{Item, ItemState};
use crate::mirror::{Mirror, MirrorError};
use crate::problem::Problem;

/// The most topics in one request for settings, which limits the memory of its response.
pub(crate) const TOPICS_PER_REQUEST: usize = 500;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SourceTopic {
    /// Zero if the source is too old to have topic ids.
    pub(crate) id: Uuid,
    pub(crate) partition_count: usize,
    pub(crate) replica_count: usize,
    pub(crate) is_compacted: bool,
    /// The id of the cluster from which the source in turn has mirrored this topic.
    pub(crate) mirrored_cluster: Option<String>,
    /// Whether that mirror is stopped.
    pub(crate) is_stopped: bool,
}

/// A topic that one of the clusters has, or both.
#[derive(Clone, Debug)]
pub(crate) struct Pair {
    pub(crate) name: TopicName,
    /// `None` if the source lacks the topic that was copied.
    pub(crate) source: Option<SourceTopic>,
    /// `None` unless the topic here is a copy from this source.
    pub(crate) copy: Option<MirrorTopic>,
    pub(crate) problem: Option<Problem>,
    /// The record of all mirrors. It is empty if this cluster shows none.
    pub(crate) records: Arc<MirrorRecord>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Catalog {
    pub(crate) source_cluster: String,
    /// The pairs by ascending name.
    pub(crate) pairs: Vec<Arc<Pair>>,
    pub(crate) retired: BTreeMap<TopicName, Retired>,
    /// The topics whose recorded cutover is obsolete, because the source has since mirrored them from this cluster.
    pub(crate) reversed: Vec<TopicName>,
}

/// A topic whose copy was deleted after its cutover. It has no pair, so nothing of it is copied or compared.
#[derive(Clone, Debug)]
pub(crate) struct Retired {
    pub(crate) source_partitions: Vec<TopicPartition>,
    /// Whether another topic has its name now.
    pub(crate) exists_here: bool,
}

/// A partition of a pair.
pub(crate) type Subject = (TopicPartition, Arc<Pair>);

/// The value of `klamm.mirror.source`.
pub(crate) struct Origin<'a> {
    pub(crate) cluster: &'a str,
    topic_id: &'a str,
}

impl<'a> Origin<'a> {
    pub(crate) fn text(cluster: &str, topic_id: Uuid) -> String {
        format!("{cluster}/{topic_id}")
    }

    /// Ignores the time that earlier releases have stored as a third part.
    pub(crate) fn parse(text: &'a str) -> Self {
        let mut parts = text.split('/');
        Self { cluster: parts.next().unwrap_or_default(), topic_id: parts.next().unwrap_or_default() }
    }

    /// Whether the copy was made of the source's topic with this id. A copy that has recorded no id accepts
    /// any, because an old source gives its topics ids when it is upgraded.
    fn is_topic(&self, id: Uuid) -> bool {
        self.topic_id == id.to_string() || self.topic_id == Uuid::ZERO.to_string()
    }
}

impl Pair {
    /// The first parameter has the ids of the source and of this cluster. Returns `None` if the source lacks
    /// the topic and this cluster has no copy of it from that source.
    pub(crate) fn new(
        (source_cluster, target_cluster): (&str, &str),
        name: TopicName,
        source: Option<SourceTopic>,
        here: Here,
    ) -> Option<Self> {
        let is_circular = source.as_ref().is_some_and(|it| it.is_copy_from(target_cluster) && !it.is_stopped);
        let problem = match here {
            Here::Mirror(copy) if Origin::parse(&copy.source).cluster == source_cluster => {
                return Some(Self::with_copy(source, copy));
            }
            _ if is_circular => Some(Problem::Circular),
            Here::Mirror(copy) if copy.state != MirrorState::Stopped => {
                Some(Problem::OtherSource(Origin::parse(&copy.source).cluster.to_owned()))
            }
            Here::Mirror(_) | Here::Plain => Some(Problem::Exists),
            Here::Nothing => None,
        };
        Some(Self { name, source: Some(source?), copy: None, problem, records: Arc::default() })
    }

    fn with_copy(source: Option<SourceTopic>, copy: MirrorTopic) -> Self {
        let problem = match &source {
            None => Some(Problem::Deleted),
            Some(source) if !Origin::parse(&copy.source).is_topic(source.id) => Some(Problem::Recreated),
            Some(_) => None,
        };
        let source = source.filter(|_| problem.is_none());
        let problem = match (copy.state, problem) {
            (MirrorState::Stopped, Some(Problem::Recreated)) => Some(Problem::OtherTopic),
            // Deleting the source's topic after the stop is the normal end of a migration.
            (MirrorState::Stopped, _) => None,
            (_, problem) => problem,
        };
        Self { name: copy.name.clone(), source, problem, copy: Some(copy), records: Arc::default() }
    }

    pub(crate) fn state(&self) -> Option<MirrorState> {
        self.copy.as_ref().map(|copy| copy.state)
    }

    /// Whether the copy takes the source's records, or may take them again.
    pub(crate) fn is_live(&self) -> bool {
        matches!(self.state(), Some(MirrorState::Mirroring | MirrorState::Stopping))
    }

    pub(crate) fn source_id(&self) -> Uuid {
        self.source.as_ref().map_or(Uuid::ZERO, |source| source.id)
    }

    pub(crate) fn copy_id(&self) -> Uuid {
        self.copy.as_ref().map_or(Uuid::ZERO, |copy| copy.id)
    }

    pub(crate) fn is_compacted(&self) -> bool {
        self.source.as_ref().is_some_and(|source| source.is_compacted)
    }

    pub(crate) fn record(&self, number: PartitionId) -> &PartitionRecord {
        self.records.partition(self.copy_id(), number)
    }

    /// The number of the source's partitions, or of the copy's if the source's topic is gone.
    pub(crate) fn partition_count(&self) -> usize {
        self.source.as_ref().map_or(self.copied_count(), |source| source.partition_count)
    }

    /// The number of partitions that have a copy.
    pub(crate) fn copied_count(&self) -> usize {
        let count = self.copy.as_ref().map_or(0, |copy| copy.partition_count);
        self.source.as_ref().map_or(count, |source| count.min(source.partition_count))
    }

    /// Whether partitions were added to the copy alone. The others are still copied.
    pub(crate) fn has_extra_partitions(&self) -> bool {
        self.copy.as_ref().is_some_and(|copy| copy.partition_count > self.partition_count())
    }

    /// The first `count` partitions.
    pub(crate) fn subjects(self: &Arc<Self>, count: usize) -> impl Iterator<Item = Subject> {
        let subject =
            |number| (TopicPartition::new(self.name.clone(), PartitionId(number)), Arc::clone(self));
        (0..).take(count).map(subject)
    }
}

/// What this cluster has under the name of a topic.
pub(crate) enum Here {
    Nothing,
    Plain,
    Mirror(MirrorTopic),
}

impl Catalog {
    pub(crate) async fn read(mirror: &Mirror) -> Result<Self, MirrorError> {
        // A name may lead to another cluster at any time, so the ids are compared in every round.
        let target_cluster =
            mirror.target.cluster().metadata(Some(&[])).await.map_err(MirrorError::Target)?;
        let source_cluster =
            mirror.source.cluster().metadata(Some(&[])).await.map_err(MirrorError::Source)?;
        let target_cluster = target_cluster.cluster_id.unwrap_or_default();
        let source_cluster = source_cluster.cluster_id.unwrap_or_default();
        if source_cluster == target_cluster {
            return Err(MirrorError::SameCluster(source_cluster));
        }
        // A copy that another copier creates in between must not look like a plain topic, so all topics come
        // first.
        let all = mirror.target.list_topics().await.map_err(MirrorError::Target)?;
        let all: BTreeSet<String> = all.into_iter().map(|topic| topic.view.name).collect();
        let copies = mirror.copies().topics().await.map_err(MirrorError::Target)?;
        let copies = copies.into_iter().filter(|copy| mirror.selection.has_topic(copy.name.as_str()));
        let mut copies: BTreeMap<_, _> = copies.map(|copy| (copy.name.clone(), copy)).collect();
        let records =
            Arc::new(mirror.copies().record().await.map_err(MirrorError::Target)?.unwrap_or_default());
        // A cutover precedes the deletion of its topic, so it is read after the topics.
        let cutovers = mirror.copies().facts_under(&source_cluster, MirrorKey::CUTOVER_FACTS).await;
        let cutovers = cutovers.map_err(MirrorError::Target)?.unwrap_or_default();
        let cut_over = cutovers.keys().filter(|name| mirror.selection.has_topic(name));
        let mut names: BTreeSet<_> = cut_over.filter_map(|name| TopicName::new(name).ok()).collect();
        let mut sources = source_topics(mirror).await?;
        names.extend(sources.keys().chain(copies.keys()).cloned());
        let mut catalog = Self { source_cluster, ..Self::default() };
        for name in names {
            let here = match copies.remove(&name) {
                Some(copy) => Here::Mirror(copy),
                None if all.contains(name.as_str()) => Here::Plain,
                None => Here::Nothing,
            };
            let source = sources.remove(&name);
            if let Some(id) = cutovers.get(name.as_str()) {
                catalog.add_cutover(&target_cluster, (&name, id), source.as_ref(), &here);
            }
            if !catalog.retired.contains_key(&name) {
                let pair = Pair::new((&catalog.source_cluster, &target_cluster), name, source, here);
                catalog
                    .pairs
                    .extend(pair.map(|pair| Arc::new(Pair { records: Arc::clone(&records), ..pair })));
            }
        }
        Ok(catalog)
    }

    /// `source_id` is the id that the source's topic had at the cutover.
    fn add_cutover(
        &mut self,
        target_cluster: &str,
        (name, source_id): (&TopicName, &str),
        source: Option<&SourceTopic>,
        here: &Here,
    ) {
        let has_copy =
            matches!(here, Here::Mirror(copy) if Origin::parse(&copy.source).cluster == self.source_cluster);
        if source.is_some_and(|it| it.is_copy_from(target_cluster) && it.id.to_string() != source_id) {
            self.reversed.push(name.clone());
        } else if !has_copy {
            let numbers = (0..).take(source.map_or(0, |it| it.partition_count));
            let source_partitions =
                numbers.map(|it| TopicPartition::new(name.clone(), PartitionId(it))).collect();
            let exists_here = !matches!(here, Here::Nothing);
            self.retired.insert(name.clone(), Retired { source_partitions, exists_here });
        }
    }

    /// An item for each retired topic that the source still has, among `names` unless that is empty.
    pub(crate) fn retired_items(&self, names: &[TopicName]) -> Vec<Item> {
        let reason = "it was deleted here after its cutover, so the source's topic is neither copied nor checked; \
                      `klamm mirror restart` requests a new copy";
        let wanted = self.retired.iter().filter(|(name, it)| {
            !it.source_partitions.is_empty() && (names.is_empty() || names.contains(name))
        });
        wanted.map(|(name, _)| Item::new("topic", name, ItemState::Moved).because(reason)).collect()
    }

    /// Whether a selected topic has a copy, or had one until after its cutover.
    pub(crate) fn has_begun(&self) -> bool {
        !self.retired.is_empty() || self.pairs.iter().any(|pair| pair.copy.is_some())
    }

    pub(crate) fn find(&self, name: &TopicName) -> Option<&Arc<Pair>> {
        self.pairs.get(self.pairs.binary_search_by(|pair| pair.name.cmp(name)).ok()?)
    }

    /// Whether all copies have been stopped, so that the source has ceased to be the cluster to follow.
    pub(crate) fn has_ended(&self) -> bool {
        self.has_begun() && !self.pairs.iter().any(|pair| pair.is_live())
    }

    /// Whether the source has none of the topics that were copied, as after the loss of its disks.
    pub(crate) fn has_lost_all(&self) -> bool {
        let mut copied = self.pairs.iter().filter(|pair| pair.copy.is_some()).peekable();
        copied.peek().is_some() && copied.all(|pair| pair.source.is_none())
    }
}

async fn source_topics(mirror: &Mirror) -> Result<BTreeMap<TopicName, SourceTopic>, MirrorError> {
    const SETTINGS: [&str; 3] = ["cleanup.policy", MIRROR_SOURCE, MIRROR_STATE];
    let all = mirror.source.list_topics().await.map_err(MirrorError::Source)?;
    let views = all.into_iter().map(|topic| topic.view);
    let views: Vec<_> =
        views.filter(|view| !view.is_internal && mirror.selection.has_topic(&view.name)).collect();
    let mut topics = BTreeMap::new();
    for views in views.chunks(TOPICS_PER_REQUEST) {
        let names: Vec<String> = views.iter().map(|view| view.name.clone()).collect();
        let settings =
            ConfigEntry::of_topics(&mirror.source, &names, &SETTINGS).await.map_err(MirrorError::Source)?;
        for view in views {
            let entries = settings.get(&view.name).map(Vec::as_slice).unwrap_or_default();
            topics
                .extend(TopicName::new(&view.name).ok().map(|name| (name, SourceTopic::new(view, entries))));
        }
    }
    Ok(topics)
}

impl SourceTopic {
    fn new(view: &TopicView, settings: &[ConfigEntry]) -> Self {
        let value = |name: &str| settings.iter().find(|entry| entry.name == name)?.value.as_deref();
        let is_compacted = value("cleanup.policy").is_some_and(|policy| policy.contains("compact"));
        Self {
            id: view.topic_id,
            partition_count: view.partitions.len(),
            replica_count: view
                .partitions
                .iter()
                .map(|partition| partition.replicas.len())
                .min()
                .unwrap_or(1),
            is_compacted,
            mirrored_cluster: value(MIRROR_SOURCE).map(|text| Origin::parse(text).cluster.to_owned()),
            is_stopped: value(MIRROR_STATE) == Some(MirrorState::Stopped.as_str()),
        }
    }

    fn is_copy_from(&self, cluster: &str) -> bool {
        self.mirrored_cluster.as_deref() == Some(cluster)
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) const SOURCE_ID: Uuid = Uuid([1; 16]);

    pub(crate) fn copy(cluster: &str, source_id: Uuid, state: MirrorState) -> MirrorTopic {
        let source = Origin::text(cluster, source_id);
        MirrorTopic {
            name: TopicName::new("orders").unwrap(),
            id: Uuid([2; 16]),
            source,
            state,
            partition_count: 1,
        }
    }

    #[test]
    fn a_cutover_outlasts_both_topics_unless_the_source_has_mirrored_ours_since() {
        let source = |id, origin: Option<&str>| {
            Some(SourceTopic { id, mirrored_cluster: origin.map(str::to_owned), ..SourceTopic::default() })
        };
        let other_id = Uuid([9; 16]);
        // The expectation is the number of retired topics, and of reversed ones.
        let cases = [
            (source(SOURCE_ID, None), Here::Mirror(copy("a", SOURCE_ID, MirrorState::Stopped)), (0, 0)),
            (source(SOURCE_ID, None), Here::Nothing, (1, 0)),
            (source(SOURCE_ID, None), Here::Plain, (1, 0)),
            (source(other_id, None), Here::Nothing, (1, 0)),
            (None, Here::Nothing, (1, 0)),
            (source(SOURCE_ID, Some("b")), Here::Nothing, (1, 0)),
            (source(other_id, Some("c")), Here::Nothing, (1, 0)),
            (source(other_id, Some("b")), Here::Nothing, (0, 1)),
        ];
        let name = TopicName::new("orders").unwrap();
        for (index, (source, here, expected)) in cases.into_iter().enumerate() {
            let mut catalog = Catalog { source_cluster: "a".to_owned(), ..Catalog::default() };
            catalog.add_cutover("b", (&name, &SOURCE_ID.to_string()), source.as_ref(), &here);
            assert_eq!((catalog.retired.len(), catalog.reversed.len()), expected, "case {index}");
            assert_eq!(catalog.has_ended(), expected.0 == 1, "case {index}");
        }
    }

    #[test]
    fn only_a_copy_of_the_same_topic_is_continued() {
        use MirrorState::{Mirroring, Stopped};
        let plain = || Some(SourceTopic { id: SOURCE_ID, ..SourceTopic::default() });
        let mirror_of = |cluster: &str| {
            plain().map(|it| SourceTopic { mirrored_cluster: Some(cluster.to_owned()), ..it })
        };
        let here = |cluster, id, state| Here::Mirror(copy(cluster, id, state));
        let other_id = Uuid([9; 16]);
        // The expectation is the code of the problem, and whether the pair is copied or looked after.
        let cases = [
            (plain(), Here::Nothing, Some(("", false))),
            (plain(), here("a", SOURCE_ID, Mirroring), Some(("", true))),
            (plain(), here("a", Uuid::ZERO, Mirroring), Some(("", true))),
            (plain(), here("a", other_id, Mirroring), Some(("recreated", true))),
            (plain(), here("a", other_id, Stopped), Some(("other-topic", false))),
            (None, here("a", SOURCE_ID, Stopped), Some(("", false))),
            (None, here("a", SOURCE_ID, Mirroring), Some(("deleted", true))),
            (None, here("c", SOURCE_ID, Mirroring), None),
            (plain(), here("c", SOURCE_ID, Mirroring), Some(("other-source", false))),
            (plain(), here("c", SOURCE_ID, Stopped), Some(("exists", false))),
            (plain(), Here::Plain, Some(("exists", false))),
            (mirror_of("b"), Here::Plain, Some(("circular", false))),
            (mirror_of("b"), Here::Nothing, Some(("circular", false))),
            (mirror_of("c"), Here::Nothing, Some(("", false))),
        ];
        for (index, (source, here, expected)) in cases.into_iter().enumerate() {
            let pair = Pair::new(("a", "b"), TopicName::new("orders").unwrap(), source, here);
            let found =
                pair.as_ref().map(|pair| (pair.problem.as_ref().map_or("", Problem::code), pair.is_live()));
            assert_eq!(found, expected, "case {index}");
        }
    }
}
