//! The store that a restore reads: opens it, reads its backups, and makes plans from them. Nothing here
//! writes to it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use klamm_broker::backup::{histories, read};
use klamm_broker::metadata::ImageFile;
use klamm_config::ServerSettings;
use klamm_tier::backup::{self, BackupName};
use klamm_tier::{Location, Remote, RemoteError, Store, TierConfig, TierLimits, with_retries};
use klamm_types::{BrokerId, Timestamp};

use super::choice::{Choice, DatedBackup, unusable};
use super::error::RestoreError;
use super::plan::{Backups, RestorePlan};
use super::{PLAN_ATTEMPTS, RestoreOptions, retention};
use crate::error::NodeError;
use crate::settings::sources::Sources;
use crate::settings::tier;

const HEADERS_AT_ONCE: usize = 16;

#[derive(Debug)]
pub(super) struct Source {
    tier: TierConfig,
    remote: Remote,
    options: RestoreOptions,
    /// The settings of the node on which the restore runs.
    properties: BTreeMap<String, String>,
    now: Timestamp,
}

/// Opens the store `url` with the settings in `file`, or else with the node's `own`, which come from `sources`.
pub(super) fn open(
    url: &str,
    file: Option<&Path>,
    own: &ServerSettings,
    sources: &Sources,
) -> Result<TierConfig, RestoreError> {
    // The node's `KAFKA_` variables must not override the file. Others stay, for providers of secrets.
    let variables = sources.variables.iter().filter(|(name, _)| !name.starts_with("KAFKA_")).cloned();
    let of_file =
        Sources { file: file.map(Path::to_owned), variables: variables.collect(), ..Sources::default() };
    let loaded = file.map(|_| of_file.load()).transpose().map_err(NodeError::from)?;
    let settings = loaded.as_ref().map_or(own, |loaded| &loaded.settings);
    let location = Location::beside(url, &tier::properties(settings)).map_err(RestoreError::Source)?;
    let target = Location::from_properties(&tier::properties(own)).ok().flatten();
    if target.is_some_and(|target| resolved(target).overlaps(&resolved(location.clone()))) {
        return Err(RestoreError::Overlapping);
    }
    tier::open_at(&location, settings).map_err(RestoreError::Source)
}

fn resolved(location: Location) -> Location {
    match location {
        Location::Directory(path) => Location::Directory(path.canonicalize().unwrap_or(path)),
        bucket @ Location::Bucket(_) => bucket,
    }
}

impl Source {
    pub(super) fn new(
        tier: TierConfig,
        options: RestoreOptions,
        node: &ServerSettings,
        now: Timestamp,
    ) -> Self {
        let remote = Remote::new(tier.store.clone(), &tier.limits);
        Self { tier, remote, options, properties: tier::properties(node), now }
    }

    pub(super) fn store(&self) -> &Store {
        &self.tier.store
    }

    pub(super) fn remote(&self) -> &Remote {
        &self.remote
    }

    pub(super) fn limits(&self) -> &TierLimits {
        &self.tier.limits
    }

    /// The brokers that the options name.
    pub(super) fn brokers(&self) -> BTreeSet<BrokerId> {
        self.options.brokers.iter().copied().map(BrokerId).collect()
    }

    /// Plans the restore of the backup that the options choose now. `known` is an earlier plan.
    pub(super) async fn plan(&self, mut known: Option<RestorePlan>) -> Result<RestorePlan, RestoreError> {
        let mut attempts = 0;
        loop {
            let choice = self.choose().await?;
            // Only the objects of the newest backup are sure to stay, so a plan for an older one is made again.
            let still_holds = |known: &RestorePlan| {
                known.choice.chosen == choice.chosen && (choice.later().is_empty() || attempts > 0)
            };
            if let Some(same) = known.take().filter(still_holds) {
                return Ok(same);
            }
            let plan = self.plan_of(choice).await?;
            attempts += 1;
            if !plan.has_damage() || attempts == PLAN_ATTEMPTS {
                return Ok(plan);
            }
            known = Some(plan);
        }
    }

    async fn plan_of(&self, choice: Choice) -> Result<RestorePlan, RestoreError> {
        let (made_at, file) = self.read(choice.chosen.name, &choice).await?;
        let mut newest = None;
        if let Some(last) = choice.later().last() {
            newest = match self.read(last.name, &choice).await {
                Ok((_, file)) => Some(file.image),
                // A damaged newest backup is a reason to restore an older one.
                Err(RestoreError::Backup { .. }) => None,
                Err(error) => return Err(error),
            };
        }
        let backups = Backups { choice, made_at, file, newest };
        let mut plan = RestorePlan::new(backups, &self.brokers(), &self.remote).await?;
        let due = plan.partitions.iter().map(|partition| (&partition.topic, &partition.pointer));
        plan.lifted_limits = retention::lift(&plan.image, due, &self.properties, self.now);
        // Only the newest backup stands for what the lost cluster would have kept.
        if self.options.at.is_none() && self.options.backup.is_none() {
            plan.lifted_limits.retain(|limit| limit.is_guessed(&plan.image));
        }
        Ok(plan)
    }

    async fn choose(&self) -> Result<Choice, RestoreError> {
        let listed = backup::list(self.store()).await?;
        let dates = stream::iter(&listed).map(|name| self.date(*name)).buffered(HEADERS_AT_ONCE);
        let dated: BTreeMap<_, _> = dates.map_ok(|dated| (dated.name, dated)).try_collect().await?;
        let with_dates =
            |names: &Vec<BackupName>| names.iter().filter_map(|name| dated.get(name)).copied().collect();
        let histories: Vec<Vec<_>> = self.histories(&listed).await?.iter().map(with_dates).collect();
        let RestoreOptions { backup, at, from, .. } = &self.options;
        Choice::new(&histories, backup.as_deref(), *at)?.ok_or_else(|| RestoreError::NoBackup {
            store: self.store().to_string(),
            setting: if from.is_some() { "--from" } else { "klamm.remote.url" },
        })
    }

    /// The histories under the newest claim, and then those that have ended under earlier claims.
    async fn histories(&self, listed: &[BackupName]) -> Result<Vec<Vec<BackupName>>, RemoteError> {
        let mut all: Vec<Vec<BackupName>> = Vec::new();
        let mut end = listed.len();
        for of_claim in listed.chunk_by(|one, next| one.owner == next.owner).rev() {
            let found = with_retries(|| async { Ok(histories(&self.tier, &listed[..end]).await?) }).await?;
            end -= of_claim.len();
            // A restored cluster does not show which of them it continues, so it counts as the original's.
            let Some(original) = found.first() else { continue };
            let last = original.last();
            for history in all.iter_mut().filter(|history| last.is_some_and(|last| history.contains(last))) {
                history.retain(|name| !of_claim.contains(name) || original.contains(name));
            }
            all.extend(found);
        }
        Ok(all)
    }

    async fn date(&self, name: BackupName) -> Result<DatedBackup, RemoteError> {
        let mut made_at = name.made_at;
        if made_at.is_none() {
            let header = with_retries(|| async { Ok(backup::header(self.store(), name).await?) }).await?;
            made_at = header.map(|header| header.made_at);
        }
        Ok(DatedBackup { name, made_at })
    }

    async fn read(&self, name: BackupName, choice: &Choice) -> Result<(Timestamp, ImageFile), RestoreError> {
        let opened = with_retries(|| async { Ok(read(&self.tier, name).await?) }).await?;
        opened.map_err(|error| unusable(&name.key(), &error.to_string(), &choice.history))
    }
}
