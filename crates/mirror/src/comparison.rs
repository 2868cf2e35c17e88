//! The comparison of both clusters that `mirror run --dry-run` and `mirror status` print. `mirror stop` uses
//! the same parts: [`configuration`] once, and `clients` in each of its checks.

use std::sync::Arc;

use futures_util::future::LocalBoxFuture;
use klamm_types::TopicName;

use crate::catalog::{Catalog, Pair};
use crate::clients::{Clients, GroupOffset, Mode};
use crate::item::{ALL, Item, ItemState};
use crate::mirror::{Mirror, MirrorError};
use crate::status::PartitionStatus;

mod cluster;
mod records;
mod topics;

pub(crate) use cluster::hides_topics;

#[derive(Clone, Debug, Default)]
pub struct Comparison {
    pub partitions: Vec<PartitionStatus>,
    pub offsets: Vec<GroupOffset>,
    pub items: Vec<Item>,
}

impl Mirror {
    /// Compares the topics of `names`, or all selected ones if it is empty, their groups, and all rules.
    pub fn compare<'a>(
        &'a self,
        names: &'a [TopicName],
    ) -> LocalBoxFuture<'a, Result<Comparison, MirrorError>> {
        Box::pin(async move {
            let partitions = self.status(names).await?;
            let items = records::of_partitions(&partitions, false);
            let mut comparison = Comparison { partitions, items, offsets: Vec::new() };
            // The partitions matter most when the source is gone, so they are shown without the rest.
            if let Err(error) = Box::pin(self.add_rest(&mut comparison, names, Mode::Status)).await {
                let kinds = ["setting", "group", "group-setting", "acl", "quota", "schema", "default"];
                let fix = "check the rights of the mirror's user";
                comparison.items.extend(kinds.map(|kind| Item::unreadable(kind, ALL, &error, fix)));
            }
            Ok(comparison)
        })
    }

    /// What a copier would copy, and what would not carry over. It changes nothing in either cluster.
    pub fn preview(&self) -> LocalBoxFuture<'_, Result<Vec<Item>, MirrorError>> {
        Box::pin(async {
            let items = records::of_partitions(&self.status(&[]).await?, true);
            let mut comparison = Comparison { items, ..Comparison::default() };
            Box::pin(self.add_rest(&mut comparison, &[], Mode::Preview)).await?;
            comparison.items.extend(cluster::identities(self).await);
            Ok(comparison.items)
        })
    }

    async fn add_rest(
        &self,
        comparison: &mut Comparison,
        names: &[TopicName],
        mode: Mode<'_>,
    ) -> Result<(), MirrorError> {
        let catalog = Catalog::read(self).await?;
        let mut pairs = catalog.pairs.clone();
        pairs.retain(|pair| names.is_empty() || names.contains(&pair.name));
        for retired in catalog.retired_items(names) {
            comparison.items.retain(|item| item.name != retired.name);
            comparison.items.push(retired);
        }
        let is_preview = matches!(mode, Mode::Preview);
        if is_preview {
            Box::pin(records::try_new_copies(self, &catalog, &mut comparison.items)).await?;
        }
        let found = Clients::new(catalog.source_cluster.clone()).compare(self, &pairs, mode).await?;
        let configured = configuration(self, &catalog, &pairs, is_preview).await?;
        comparison.items.extend(found.items.into_iter().chain(configured));
        comparison.offsets = found.offsets;
        Ok(())
    }
}

/// Compares the settings and replicas of `pairs`, the schemas, the brokers' defaults and the users. With
/// `reads_records` it also fetches the latest batches, for their timestamps.
pub(crate) fn configuration<'a>(
    mirror: &'a Mirror,
    catalog: &'a Catalog,
    pairs: &'a [Arc<Pair>],
    reads_records: bool,
) -> LocalBoxFuture<'a, Result<Vec<Item>, MirrorError>> {
    Box::pin(async move {
        let defaults = cluster::Defaults::read(mirror).await;
        let mut pairs = pairs.to_vec();
        pairs.retain(|pair| pair.problem.is_none() && (pair.copy.is_none() || pair.is_live()));
        let (mut items, limits) = topics::settings(mirror, &pairs, defaults.future_limit()).await?;
        items.extend(topics::replicas(mirror, &pairs).await?);
        if reads_records {
            items.extend(records::timestamps(mirror, &pairs, &limits).await);
        }
        items.extend(cluster::hidden_topics(mirror).await?);
        items.push(cluster::schemas(mirror, catalog, &defaults).await?);
        items.extend(defaults.items());
        items.extend(cluster::users(mirror).await);
        Ok(items)
    })
}

/// Compares the schemas of `items` again if a stop may have completed their copy.
pub(crate) async fn refresh_schemas(
    mirror: &Mirror,
    catalog: &Catalog,
    items: &mut [Item],
) -> Result<(), MirrorError> {
    let is_open =
        |item: &Item| item.kind == "schema" && matches!(item.state, ItemState::Pending | ItemState::Failed);
    if let Some(item) = items.iter_mut().find(|item| is_open(item)) {
        *item = cluster::schemas(mirror, catalog, &cluster::Defaults::read(mirror).await).await?;
    }
    Ok(())
}
