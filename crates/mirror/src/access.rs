//! Copies ACLs and quotas.
//!
//! The first round adds what this cluster lacks, and each later round repeats the source's changes. So this
//! cluster may have rules of its own, and two mirrors in opposite directions do not restore what the other
//! has removed.

use std::collections::BTreeMap;

use klamm_client::{AclBinding, ApiError, ClientError, QuotaEntity, SecurityAdmin};
use klamm_protocol::ErrorCode;

use crate::mirror::{Mirror, MirrorError};

type Acls = BTreeMap<AclBinding, ()>;
/// The values by entity and key.
type Quotas = BTreeMap<(QuotaEntity, String), f64>;

/// What the source had in the last round that succeeded.
#[derive(Debug, Default)]
pub(crate) struct AccessCopier {
    acls: Acls,
    quotas: Quotas,
}

impl AccessCopier {
    pub(crate) async fn copy_acls(&mut self, mirror: &Mirror) -> Result<(), MirrorError> {
        let acls = source_acls(mirror).await.map_err(MirrorError::Source)?;
        if acls == self.acls {
            return Ok(());
        }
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
        }
        self.acls = acls;
        Ok(())
    }

    pub(crate) async fn copy_quotas(&mut self, mirror: &Mirror) -> Result<(), MirrorError> {
        let quotas = source_quotas(mirror).await.map_err(MirrorError::Source)?;
        if quotas == self.quotas {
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

/// The new values for this cluster. `None` removes one.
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
    use super::*;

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
