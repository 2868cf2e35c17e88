//! The ACLs that a change adds or removes.

use klamm_security::{AclBinding, AclEntry, Operation, Permission};

use super::notation::Resource;

/// An ACL for each of the operations on each of the resources.
pub fn new_acls(
    principal: &str,
    host: &str,
    permission: Permission,
    operations: &[Operation],
    resources: &[Resource],
) -> Vec<AclBinding> {
    let acls = resources.iter().flat_map(|Resource(pattern)| {
        operations.iter().map(move |&operation| AclBinding {
            pattern: pattern.clone(),
            entry: AclEntry { principal: principal.to_owned(), host: host.to_owned(), operation, permission },
        })
    });
    acls.collect()
}

/// Some ACLs of one principal. A part that is empty selects all.
#[derive(Clone, Debug, Default)]
pub struct AclSelection {
    pub principal: String,
    pub operations: Vec<Operation>,
    pub resources: Vec<Resource>,
    pub host: Option<String>,
    pub permission: Option<Permission>,
}

impl AclSelection {
    pub fn has(&self, AclBinding { pattern, entry }: &AclBinding) -> bool {
        entry.principal == self.principal
            && (self.operations.is_empty() || self.operations.contains(&entry.operation))
            && (self.resources.is_empty() || self.resources.iter().any(|wanted| wanted.0 == *pattern))
            && self.host.as_ref().is_none_or(|host| *host == entry.host)
            && self.permission.is_none_or(|permission| permission == entry.permission)
    }
}
