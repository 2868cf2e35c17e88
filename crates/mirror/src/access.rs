//! Copies ACLs and quotas from a mirror's source to this cluster, in rounds that repeat while the mirror
//! runs.
//!
//! The first round adds what this cluster lacks, and each later round repeats the source's changes. So this
//! cluster may have rules of its own, and two mirrors in opposite directions do not restore what the other
//! has removed.

use std::collections::BTreeMap;

use klamm_client::{
    AclBinding, ApiError, ClientError, PatternType, QuotaEntity, ResourceType, SecurityAdmin,
};
use klamm_protocol::ErrorCode;

use crate::catalog::Catalog;
use crate::mirror::{Mirror, MirrorError};
use crate::notes::Notes;

type Acls = BTreeMap<AclBinding, ()>;
/// The values by entity and key.
type Quotas = BTreeMap<(QuotaEntity, String), f64>;

/// What the source had in the last round that succeeded.
#[derive(Debug)]
pub(crate) struct AccessCopier {
    source_cluster: String,
    acls: Acls,
    quotas: Quotas,
}

impl AccessCopier {
    pub(crate) fn new(source_cluster: String) -> Self {
        Self { source_cluster, acls: Acls::new(), quotas: Quotas::new() }
    }

    /// Returns the catalog (the source's topics, paired with their copies) if the source is still the cluster
    /// to follow. Call this after reading the source's ACLs or quotas: an earlier catalog would not show that
    /// the source has lost all its data meanwhile, or that the mirror has been stopped.
    async fn followed(&self, mirror: &Mirror) -> Result<Option<Catalog>, MirrorError> {
        let catalog = Catalog::read(mirror).await?;
        let is_same = catalog.source_cluster == self.source_cluster;
        Ok((is_same && !catalog.has_ended() && !catalog.has_lost_all()).then_some(catalog))
    }

    pub(crate) async fn copy_acls(&mut self, mirror: &Mirror, notes: &Notes<'_>) -> Result<(), MirrorError> {
        let mut acls = source_acls(mirror).await.map_err(MirrorError::Source)?;
        if acls == self.acls {
            return Ok(());
        }
        let Some(catalog) = self.followed(mirror).await? else { return Ok(()) };
        // The ACLs of topics whose mirror is stopped are left as they are. Operators revoke the producers'
        // rights at the source once those have moved, and that must not be copied.
        let stopped = catalog.pairs.iter().filter(|pair| pair.copy.is_some() && !pair.is_live());
        let stopped: Vec<&str> = stopped.map(|pair| pair.name.as_str()).collect();
        acls.retain(|acl, ()| !covers_any(acl, &stopped));
        acls.extend(self.acls.keys().filter(|acl| covers_any(acl, &stopped)).map(|acl| (acl.clone(), ())));
        let target = SecurityAdmin::new(&mirror.target);
        let here =
            target.list_acls().await.map_err(MirrorError::Target)?.into_iter().map(|acl| (acl, ())).collect();
        let changes = changes(&self.acls, &acls, &here);
        let of_kind = |is_new: bool| -> Vec<AclBinding> {
            changes
                .iter()
                .filter(|(_, value)| value.is_some() == is_new)
                .map(|(acl, _)| acl.clone())
                .collect()
        };
        let created = of_kind(true);
        if !created.is_empty() {
            target.create_acls(&created).await.map_err(MirrorError::Target)?;
        }
        let deleted = of_kind(false);
        if !deleted.is_empty() {
            target.delete_acls(&deleted).await.map_err(MirrorError::Target)?;
            for AclBinding { pattern, entry } in &deleted {
                notes.say(&format!(
                    "the ACL of {} for {} on {} is removed, as at the source",
                    entry.principal,
                    entry.operation.name(),
                    pattern.name
                ));
            }
        }
        self.acls = acls;
        Ok(())
    }

    pub(crate) async fn copy_quotas(&mut self, mirror: &Mirror) -> Result<(), MirrorError> {
        let quotas = source_quotas(mirror).await.map_err(MirrorError::Source)?;
        if quotas == self.quotas || self.followed(mirror).await?.is_none() {
            return Ok(());
        }
        let target = SecurityAdmin::new(&mirror.target);
        let here = by_key(target.list_quotas().await.map_err(MirrorError::Target)?);
        for ((entity, key), value) in changes(&self.quotas, &quotas, &here) {
            target.alter_quotas(&entity, &[(key, value)]).await.map_err(MirrorError::Target)?;
        }
        self.quotas = quotas;
        Ok(())
    }
}

/// Whether the ACL applies to one of these topics, which are in ascending order.
fn covers_any(AclBinding { pattern, .. }: &AclBinding, topics: &[&str]) -> bool {
    let name = pattern.name.as_str();
    let is_covered = if pattern.pattern == PatternType::Prefixed {
        topics.get(topics.partition_point(|topic| *topic < name)).is_some_and(|topic| topic.starts_with(name))
    } else {
        topics.binary_search(&name).is_ok() || (name == "*" && !topics.is_empty())
    };
    pattern.resource == ResourceType::Topic && is_covered
}

/// The selected ACLs. A source without an authorizer has none.
pub(crate) async fn source_acls(mirror: &Mirror) -> Result<Acls, ClientError> {
    if !mirror.selection.has_acls() {
        return Ok(Acls::new());
    }
    let acls = match SecurityAdmin::new(&mirror.source).list_acls().await {
        Err(ClientError::Api(ApiError { code: ErrorCode::SecurityDisabled, .. })) => Vec::new(),
        acls => acls?,
    };
    Ok(acls.into_iter().filter(|acl| mirror.selection.has_acl(acl)).map(|acl| (acl, ())).collect())
}

pub(crate) async fn source_quotas(mirror: &Mirror) -> Result<Quotas, ClientError> {
    if !mirror.selection.has_quotas() {
        return Ok(Quotas::new());
    }
    let mut quotas = SecurityAdmin::new(&mirror.source).list_quotas().await?;
    quotas.retain(|entity, _| mirror.selection.has_quota(entity));
    Ok(by_key(quotas))
}

fn by_key(quotas: BTreeMap<QuotaEntity, BTreeMap<String, f64>>) -> Quotas {
    let rows = quotas.into_iter().flat_map(|(entity, values)| {
        values.into_iter().map(move |(key, value)| ((entity.clone(), key), value))
    });
    rows.collect()
}

/// The source's changes since the `earlier` round that this cluster (`here`) lacks. `None` removes a value.
fn changes<K: Ord + Clone, V: PartialEq + Copy>(
    earlier: &BTreeMap<K, V>,
    source: &BTreeMap<K, V>,
    here: &BTreeMap<K, V>,
) -> Vec<(K, Option<V>)> {
    let keys = source.keys().chain(earlier.keys().filter(|key| !source.contains_key(key)));
    let changed = keys.filter(|key| source.get(key) != earlier.get(key) && source.get(key) != here.get(key));
    changed.map(|key| (key.clone(), source.get(key).copied())).collect()
}

#[cfg(test)]
mod tests {
    use klamm_client::{AclEntry, Operation, Permission, ResourcePattern};

    use super::*;

    #[test]
    fn an_acl_covers_topics_by_name_prefix_or_wildcard() {
        use PatternType::{Literal, Prefixed};
        let cases = [
            (ResourceType::Topic, Literal, "orders", true),
            (ResourceType::Topic, Literal, "ord", false),
            (ResourceType::Topic, Literal, "*", true),
            (ResourceType::Topic, Prefixed, "ord", true),
            (ResourceType::Topic, Prefixed, "orders-", false),
            (ResourceType::Group, Literal, "orders", false),
        ];
        for (resource, pattern, name, expected) in cases {
            let entry = AclEntry {
                principal: "User:ann".to_owned(),
                host: "*".to_owned(),
                operation: Operation::Write,
                permission: Permission::Deny,
            };
            let acl =
                AclBinding { pattern: ResourcePattern { resource, pattern, name: name.to_owned() }, entry };
            assert_eq!(covers_any(&acl, &["lines", "orders", "pay"]), expected, "{acl:?}");
            assert!(!covers_any(&acl, &[]));
        }
    }

    #[test]
    fn only_the_changes_of_the_source_are_repeated() {
        let earlier =
            BTreeMap::from([("removed", 1), ("removed here", 1), ("changed", 1), ("changed here", 1)]);
        let source = BTreeMap::from([
            ("new", 1),
            ("in both", 1),
            ("removed here", 1),
            ("changed", 2),
            ("changed here", 1),
        ]);
        let here =
            BTreeMap::from([("own", 1), ("in both", 1), ("removed", 1), ("changed", 1), ("changed here", 3)]);
        assert_eq!(
            changes(&earlier, &source, &here),
            [("changed", Some(2)), ("new", Some(1)), ("removed", None)]
        );
    }
}
