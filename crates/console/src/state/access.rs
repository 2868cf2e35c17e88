//! The users, ACLs and quotas of the cluster. The protocol has no pages for them, so each list is loaded
//! whole, in the background.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use klamm_client::{AclBinding, Admin, QuotaEntity, SecurityAdmin};

use crate::state::cached::{Cached, Lookup};
use crate::state::loader::Loader;

pub(crate) type Quotas = BTreeMap<QuotaEntity, BTreeMap<String, f64>>;

#[derive(Debug)]
pub(crate) struct AccessLists {
    admin: Admin,
    users: Cached<BTreeSet<String>>,
    acls: Cached<Acls>,
    quotas: Cached<Quotas>,
}

/// All ACLs in two orders.
#[derive(Debug)]
pub(crate) struct Acls {
    /// By resource, as the authorizer needs them.
    pub(crate) sorted: Vec<AclBinding>,
    /// Indexes into `sorted`.
    by_principal: Vec<usize>,
}

impl Acls {
    fn new(sorted: Vec<AclBinding>) -> Self {
        let mut by_principal: Vec<_> = (0..sorted.len()).collect();
        by_principal.sort_by_key(|at| &sorted[*at].entry.principal);
        Self { sorted, by_principal }
    }

    pub(crate) fn by_principal(&self) -> impl Iterator<Item = &AclBinding> {
        self.by_principal.iter().map(|at| &self.sorted[*at])
    }
}

impl AccessLists {
    pub(crate) fn new(admin: Admin, loader: &Loader) -> Self {
        Self { admin, users: Cached::new(loader), acls: Cached::new(loader), quotas: Cached::new(loader) }
    }

    pub(crate) async fn users(&self) -> Lookup<BTreeSet<String>> {
        let admin = self.admin.clone();
        let lookup = self.users.get(|load| async move {
            let users = SecurityAdmin::new(&admin).list_users().await?;
            load.pace.count(users.len());
            Ok(users.into_iter().map(|user| user.name).collect())
        });
        lookup.await
    }

    pub(crate) async fn acls(&self) -> Lookup<Acls> {
        let admin = self.admin.clone();
        let lookup = self.acls.get(|load| async move {
            let acls = SecurityAdmin::new(&admin).list_acls().await?;
            load.pace.count(acls.len());
            Ok(Acls::new(acls))
        });
        lookup.await
    }

    pub(crate) async fn quotas(&self) -> Lookup<Quotas> {
        let admin = self.admin.clone();
        let lookup = self.quotas.get(|load| async move {
            let quotas = SecurityAdmin::new(&admin).list_quotas().await?;
            load.pace.count(quotas.len());
            Ok(quotas)
        });
        lookup.await
    }

    pub(crate) fn on_user_changed(&self, name: &str, exists: bool) {
        let name = name.to_owned();
        self.users.update(move |old| {
            let mut users = BTreeSet::clone(old);
            _ = if exists { users.insert(name.clone()) } else { users.remove(&name) };
            Arc::new(users)
        });
    }

    pub(crate) fn on_acls_changed(&self, changed: BTreeSet<AclBinding>, are_added: bool) {
        self.acls.update(move |old| Arc::new(Acls::new(with_changed(&old.sorted, &changed, are_added))));
    }

    pub(crate) fn on_quotas_changed(&self, entity: QuotaEntity, values: BTreeMap<String, f64>) {
        self.quotas.update(move |old| {
            let mut quotas = Quotas::clone(old);
            quotas.insert(entity.clone(), values.clone());
            Arc::new(quotas)
        });
    }
}

/// A sorted list of ACLs after some are added or removed.
pub(crate) fn with_changed(
    sorted: &[AclBinding],
    changed: &BTreeSet<AclBinding>,
    are_added: bool,
) -> Vec<AclBinding> {
    let mut acls: Vec<_> = sorted.iter().filter(|acl| !changed.contains(acl)).cloned().collect();
    if are_added {
        acls.extend(changed.iter().cloned());
        // The stable sort merges two sorted runs in linear time.
        acls.sort();
    }
    acls
}
