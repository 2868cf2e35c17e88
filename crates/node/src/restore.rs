//! Rebuilds a cluster from its object store, for `klamm restore`.
//!
//! A restore takes over the store, reads the newest backup of the metadata (`plan`), lowers the committed
//! offsets of groups (`offsets`), skips the ids of lost schemas (`schema_ids`), and writes the metadata log
//! of a new quorum on one empty controller. No record is copied: each leader finds its log empty and
//! continues at the end of the remote records. The metadata log is written last, so a restore that was
//! interrupted can simply be run again.

mod offsets;
mod plan;
mod schema_ids;

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;

use klamm_broker::metadata::ImageFile;
use klamm_config::keys;
use klamm_controller::stopped;
use klamm_log::fs::RealFs;
use klamm_metadata::{MetadataDelta, MetadataImage, MetadataRecord, TopicImage};
use klamm_tier::backup::{self, Backup, BackupName};
use klamm_tier::segment::PartitionKey;
use klamm_tier::{Ownership, OwnershipError, Remote, RemoteError, StoreError, TierConfig};
use klamm_types::{BrokerId, QuorumId, TierPointer};
use tokio::runtime::{Builder, Runtime};

pub use self::plan::{RestorePlan, RestoredPartition};
use crate::error::NodeError;
use crate::roles::controller::voters;
use crate::settings::checked::CheckedSettings;
use crate::settings::node_config::NodeConfig;
use crate::settings::sources::Sources;
use crate::storage::metadata_tool::{self, MetadataToolError};
use crate::storage::{controller_dir, directories, format_directories, keep_to_owner};

/// How many plans are tried. A cluster that still runs may replace its backup and delete the older one's
/// objects, which makes a plan look damaged.
const PLAN_ATTEMPTS: usize = 5;
const READ_BYTES: usize = 2 << 20;
const DECOMPRESSED_BYTES_MAX: u64 = 1 << 30;

#[derive(Clone, Debug, Default)]
pub struct RestoreOptions {
    /// The ids of the new cluster's brokers. It is empty if they have the same ids as before.
    pub brokers: Vec<i32>,
    /// The key of a backup to use in place of the newest.
    pub backup: Option<String>,
    /// Whether a partition whose objects are damaged is restored without records.
    pub skip_damaged: bool,
}

/// Why a cluster was not restored.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    #[error(transparent)]
    Node(#[from] NodeError),
    #[error("klamm.remote.url is not set; give the settings of a node that has it")]
    NoStore,
    #[error(
        "this node must be a voter: it needs the role controller, and its id in controller.quorum.voters"
    )]
    NotVoter,
    #[error(
        "{} is not empty; a restore starts from empty directories on all nodes. If it has already run here, start \
         the node. If a broker still has its old disk, `klamm quorum recover` loses less",
        path.display()
    )]
    NotEmpty { path: PathBuf },
    #[error(
        "this node is broker {id}, which the old cluster did not have; name the brokers of the new cluster with --brokers, also if \
         they are the old ones"
    )]
    UnknownBroker { id: BrokerId },
    #[error("{store} has no backup; check klamm.remote.url")]
    NoBackup { store: String },
    #[error("cannot use the backup {key}: {reason}{}", others(.other_keys))]
    Backup { key: String, reason: String, other_keys: Vec<String> },
    #[error(
        "some partitions cannot be read; put their objects back, or give up their records with --skip-damaged"
    )]
    Damaged,
    #[error("cannot correct the offsets of groups: {reason}")]
    Offsets { reason: String },
    #[error("cannot read the ids of the schemas: {reason}")]
    Schemas { reason: String },
    #[error("cannot change the restored metadata: {0}")]
    Replay(#[from] klamm_metadata::ReplayError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Remote(#[from] RemoteError),
    #[error(transparent)]
    Ownership(#[from] OwnershipError),
    #[error(transparent)]
    Metadata(#[from] MetadataToolError),
}

fn others(keys: &[String]) -> String {
    if keys.is_empty() {
        String::new()
    } else {
        format!("\n--backup may name another one: {}", keys.join(", "))
    }
}

impl RestoreError {
    /// Whether the operator must change the settings or the directories.
    pub fn is_configuration(&self) -> bool {
        matches!(
            self,
            Self::Node(_)
                | Self::NoStore
                | Self::NotVoter
                | Self::NotEmpty { .. }
                | Self::UnknownBroker { .. }
        )
    }
}

/// What a restore has done.
#[derive(Debug)]
pub struct Restored {
    /// The plan that was carried out. It differs from the announced one if the old cluster has made a backup
    /// since.
    pub plan: RestorePlan,
    pub cluster_id: String,
    /// How many committed offsets were beyond the restored records.
    pub lowered_offsets: usize,
}

/// A node on which a cluster can be restored.
#[derive(Debug)]
pub struct Restore {
    config: NodeConfig,
    tier: TierConfig,
    remote: Remote,
    options: RestoreOptions,
    runtime: Runtime,
}

impl Restore {
    /// Reads the settings of a node, and opens its store.
    pub fn new(sources: &Sources, options: RestoreOptions) -> Result<Self, RestoreError> {
        let checked = CheckedSettings::read(sources)?;
        let tier = checked.open_tier()?.ok_or(RestoreError::NoStore)?;
        let runtime = Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|source| NodeError::System { what: "start a runtime", source })?;
        let remote = Remote::new(tier.store.clone(), &tier.limits);
        Ok(Self { config: checked.config, tier, remote, options, runtime })
    }

    /// Checks that this node is a voter with empty directories, and that its quorum does not run.
    pub fn check_node(&self) -> Result<(), RestoreError> {
        let config = &self.config;
        let voters = voters(config);
        if !config.roles.controller || !voters.iter().any(|voter| voter.id == config.node_id) {
            return Err(RestoreError::NotVoter);
        }
        let of_broker = config.log_dirs.iter().map(|dir| dir.join(ImageFile::NAME));
        let mut traces = of_broker.chain([controller_dir(config).join(metadata_tool::LOG)]);
        let used = traces.find(|path| path.exists()).and_then(|path| path.parent().map(PathBuf::from));
        let has_joined =
            |dir: &&std::path::Path| metadata_tool::properties(dir).is_some_and(|it| it.quorum_id.is_some());
        if let Some(path) = directories(config).into_iter().find(has_joined).map(PathBuf::from).or(used) {
            return Err(RestoreError::NotEmpty { path });
        }
        Ok(metadata_tool::check_lost(&voters)?)
    }

    /// Returns what a restore would bring back now, and changes nothing.
    pub fn plan(&self) -> Result<RestorePlan, RestoreError> {
        self.runtime.block_on(self.plan_newest(None))
    }

    /// Restores the cluster. From its first step on, the old cluster can no longer upload or delete.
    pub fn run(mut self, announced: RestorePlan) -> Result<Restored, RestoreError> {
        self.check_node()?;
        self.check_damage(&announced)?;
        let cluster_id = self.config.cluster_id.get_or_insert_with(|| announced.cluster_id.clone()).clone();
        let formatted = format_directories(&RealFs, &self.config).map_err(NodeError::from)?.formatted;
        formatted.iter().for_each(|dir| keep_to_owner(dir));
        let (plan, image, lowered_offsets) = self.runtime.block_on(Box::pin(self.take_over(announced)))?;
        let dir = controller_dir(&self.config);
        let written = metadata_tool::replace_log(&self.config, &dir, image);
        written.map_err(metadata_tool::failed("write the metadata log in", &dir))?;
        Ok(Restored { plan, cluster_id, lowered_offsets })
    }

    async fn take_over(
        &self,
        announced: RestorePlan,
    ) -> Result<(RestorePlan, MetadataImage, usize), RestoreError> {
        let quorum = QuorumId(*uuid::Uuid::new_v4().as_bytes());
        // Take over the store before choosing the backup. Until then, the old cluster may delete objects that
        // a backup needs.
        let owner = Ownership::new(self.tier.store.clone()).take_over(quorum).await?;
        let plan = self.plan_newest(Some(announced)).await?;
        self.check_damage(&plan)?;
        let image = stopped::restored_image(&plan.image, quorum, &self.brokers());
        let damaged = plan.partitions.iter().filter(|partition| partition.damage.is_some());
        let emptied = damaged.map(|damaged| (damaged.key, damaged.pointer.emptied_at(damaged.pointer.end)));
        let image = with_pointers(image, emptied)?;
        let own_topic = self.config.settings.get(keys::KLAMM_REGISTRY_TOPIC);
        let has_schemas =
            |topic: &TopicImage| topic.name.as_str() == own_topic || plan.image.is_schema_topic(&topic.name);
        let highest_ids = schema_ids::read_copies(&image, &self.remote, has_schemas).await?;
        let lost_clusters = owner.generation.saturating_sub(plan.backup.owner.generation).max(1);
        let image = with_records(image, schema_ids::marks(&plan.image, highest_ids, lost_clusters))?;
        let corrections = offsets::lower(&image, &self.remote, &self.tier.store, plan.made_at).await?;
        Ok((plan, with_pointers(image, corrections.pointers)?, corrections.lowered))
    }

    /// Whether an earlier restore has taken over the store, and its cluster has made no backup yet.
    pub fn follows_another(&self) -> Result<bool, RestoreError> {
        self.runtime.block_on(async {
            let newest = backup::list(&self.tier.store).await?.pop();
            let owner = Ownership::new(self.tier.store.clone()).owner().await?;
            Ok(owner > newest.map(|backup| backup.owner))
        })
    }

    /// Fails if the ids of the new cluster seem to differ from the old ones, and the options do not name
    /// them.
    pub fn check_brokers(&self, plan: &RestorePlan) -> Result<(), RestoreError> {
        let id = self.config.node_id;
        let is_known = plan.brokers.is_empty() || plan.image.cluster.broker(id).is_some();
        if self.config.roles.broker && self.options.brokers.is_empty() && !is_known {
            return Err(RestoreError::UnknownBroker { id });
        }
        Ok(())
    }

    /// Fails if the plan has damaged partitions and the options do not allow skipping them.
    pub fn check_damage(&self, plan: &RestorePlan) -> Result<(), RestoreError> {
        if plan.has_damage() && !self.options.skip_damaged { Err(RestoreError::Damaged) } else { Ok(()) }
    }

    async fn plan_newest(&self, mut known: Option<RestorePlan>) -> Result<RestorePlan, RestoreError> {
        let mut attempts = 0;
        loop {
            let listed = backup::list(&self.tier.store).await?;
            let name = self.choose(&listed)?;
            if let Some(same) = known.take().filter(|known| known.backup == name) {
                return Ok(same);
            }
            let (backup, file) = self.read_backup(name, &listed).await?;
            let plan = RestorePlan::new(name, backup.made_at, file, &self.brokers(), &self.remote).await?;
            attempts += 1;
            if !plan.has_damage() || attempts == PLAN_ATTEMPTS {
                return Ok(plan);
            }
            known = Some(plan);
        }
    }

    fn brokers(&self) -> BTreeSet<BrokerId> {
        self.options.brokers.iter().copied().map(BrokerId).collect()
    }

    fn choose(&self, listed: &[BackupName]) -> Result<BackupName, RestoreError> {
        let Some(key) = &self.options.backup else {
            return listed
                .last()
                .copied()
                .ok_or_else(|| RestoreError::NoBackup { store: self.tier.store.to_string() });
        };
        let named = listed.iter().copied().find(|name| name.key() == *key);
        named.ok_or_else(|| unusable(key, "the store does not have it", listed))
    }

    async fn read_backup(
        &self,
        name: BackupName,
        listed: &[BackupName],
    ) -> Result<(Backup, ImageFile), RestoreError> {
        let key = name.key();
        let bytes = self.tier.store.get_all(&key).await?;
        let opened = Backup::open(&bytes, name, self.tier.backup_key.as_ref()).map_err(io::Error::other);
        let decoded = opened.and_then(|backup| Ok((backup.clone(), ImageFile::from_bytes(&backup.image)?)));
        decoded.map_err(|error| unusable(&key, &error.to_string(), listed))
    }
}

fn unusable(key: &str, reason: &str, listed: &[BackupName]) -> RestoreError {
    let other_keys = listed.iter().rev().map(|name| name.key()).filter(|other| other != key).collect();
    RestoreError::Backup { key: key.to_owned(), reason: reason.to_owned(), other_keys }
}

fn with_pointers(
    image: MetadataImage,
    pointers: impl IntoIterator<Item = (PartitionKey, TierPointer)>,
) -> Result<MetadataImage, RestoreError> {
    let record = |(PartitionKey { topic, partition }, pointer)| MetadataRecord::PartitionTiered {
        topic,
        partition,
        pointer,
    };
    with_records(image, pointers.into_iter().map(record).collect())
}

fn with_records(image: MetadataImage, records: Vec<MetadataRecord>) -> Result<MetadataImage, RestoreError> {
    let provenance = image.provenance;
    let mut delta = MetadataDelta::new(image);
    for record in &records {
        delta.replay(record)?;
    }
    Ok(delta.apply(provenance))
}
