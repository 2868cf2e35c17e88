//! Decides whether a principal may do something, by Kafka's rules (`StandardAuthorizer`).
//!
//! The ACLs in the metadata image are their own index: a decision looks up the literal name, `*`, and the prefixes of the
//! name that have ACLs, and of each of these only the entries of the principal. So it never walks the ACLs of others.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::Bound;

use klamm_metadata::{ConfigResource, MetadataImage};

use crate::acl::stored_name;
use crate::{AclEntry, Operation, PatternType, Permission, Principal, ResourcePattern, ResourceType};

/// What a client wants to do.
#[derive(Clone, Copy, Debug)]
pub struct AccessRequest<'a> {
    pub principal: &'a Principal,
    pub host: IpAddr,
    pub operation: Operation,
    pub resource: ResourceType,
    pub name: &'a str,
}

/// The settings of the authorizer; the ACLs are in the metadata.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Authorizer {
    /// `super.users`, each as `User:name`.
    pub super_users: BTreeSet<String>,
    /// `allow.everyone.if.no.acl.found`.
    pub allow_without_acl: bool,
}

/// The principal of entries for everyone.
const EVERYONE: &str = "User:*";

impl Authorizer {
    /// A denial that matches wins over everything but a super user; then a permission; without either, access is denied.
    #[must_use]
    pub fn allows(&self, image: &MetadataImage, request: &AccessRequest<'_>) -> bool {
        let principal = request.principal.to_string();
        if self.super_users.contains(&principal) {
            return true;
        }
        let (mut is_allowed, mut has_acl) = (false, false);
        for entries in matching(image, request.resource, request.name) {
            has_acl = true;
            for who in [principal.as_str(), EVERYONE] {
                for entry in entries_of(entries, who).filter(|entry| matches_host(&entry.host, request.host))
                {
                    match entry.permission {
                        Permission::Deny
                            if entry.operation == request.operation || entry.operation == Operation::All =>
                        {
                            return false;
                        }
                        Permission::Allow if entry.operation.implies(request.operation) => is_allowed = true,
                        Permission::Deny | Permission::Allow => {}
                    }
                }
            }
        }
        is_allowed || (!has_acl && self.allow_without_acl)
    }

    /// Whether the principal may do `operation` to at least one resource of the kind (KIP-679).
    #[must_use]
    pub fn allows_any(&self, image: &MetadataImage, request: &AccessRequest<'_>) -> bool {
        // No ACL names a resource with this character, so only wildcards and prefixes apply to a name that ends with it.
        let allows_below = |prefix: &str| {
            self.allows(
                image,
                &AccessRequest { name: &format!("{prefix}{}", AclEntry::SEPARATOR), ..*request },
            )
        };
        let is_grant = |key: &str| {
            AclEntry::from_stored_key(key).is_some_and(|entry| {
                entry.permission == Permission::Allow && entry.operation.implies(request.operation)
            })
        };
        let has_usable_grant = |who: &str| {
            let first = format!("{who}{}", AclEntry::SEPARATOR);
            let own = image.configs.acls_from(&first).take_while(|(key, _)| key.starts_with(&first));
            own.filter(|(key, _)| is_grant(key))
                .filter_map(|(_, stored)| ResourcePattern::from_stored_name(stored))
                .filter(|granted| granted.resource == request.resource)
                .any(|granted| match granted.pattern {
                    PatternType::Literal => {
                        self.allows(image, &AccessRequest { name: &granted.name, ..*request })
                    }
                    PatternType::Prefixed => allows_below(&granted.name),
                })
        };
        allows_below("") || has_usable_grant(&request.principal.to_string()) || has_usable_grant(EVERYONE)
    }
}

type Entries = BTreeMap<String, String>;

/// The entries of all patterns that match the name.
fn matching<'a>(
    image: &'a MetadataImage,
    resource: ResourceType,
    name: &'a str,
) -> impl Iterator<Item = &'a Entries> {
    let literal = [name, ResourcePattern::EVERY];
    let literal = literal.into_iter().take(if name == ResourcePattern::EVERY { 1 } else { 2 });
    let literal = literal.filter_map(move |name| {
        let stored = ConfigResource::Acls(stored_name(resource, PatternType::Literal, name));
        image.configs.resource(&stored).map(AsRef::as_ref)
    });
    literal.chain(prefixes(image, resource, name))
}

/// The entries of the prefixed patterns that match the name.
///
/// Each step seeks the first pattern at or after a prefix of the name, and skips their common prefix. A
/// look-up for every prefix would cost the square of a length that the client chooses.
fn prefixes<'a>(
    image: &'a MetadataImage,
    resource: ResourceType,
    name: &str,
) -> impl Iterator<Item = &'a Entries> + use<'a> {
    let wanted = stored_name(resource, PatternType::Prefixed, name);
    let mut searched = wanted.len() - name.len();
    std::iter::from_fn(move || {
        loop {
            let end = searched + wanted.get(searched..)?.chars().next()?.len_utf8();
            let first = ConfigResource::Acls(wanted.get(..end)?.to_owned());
            let (ConfigResource::Acls(found), entries) = image.configs.resources_from(&first).next()? else {
                return None;
            };
            if *found > wanted {
                return None;
            }
            let shared = found.chars().zip(wanted.chars()).take_while(|(one, other)| one == other);
            searched = shared.map(|(character, _)| character.len_utf8()).sum();
            if searched == found.len() {
                return Some(entries.as_ref());
            }
        }
    })
}

fn entries_of<'a>(entries: &'a Entries, principal: &str) -> impl Iterator<Item = AclEntry> + use<'a> {
    let first = format!("{principal}{}", AclEntry::SEPARATOR);
    let from = (Bound::Included(first.as_str()), Bound::Unbounded);
    let entries = entries.range::<str, _>(from);
    entries
        .map_while(move |(key, _)| key.starts_with(&first).then(|| AclEntry::from_stored_key(key)))
        .flatten()
}

/// Addresses are compared, not their texts: `::1` has several, and an IPv4 client may arrive as an IPv6 one.
fn matches_host(allowed: &str, host: IpAddr) -> bool {
    allowed == "*"
        || allowed.parse::<IpAddr>().is_ok_and(|allowed| allowed.to_canonical() == host.to_canonical())
}

#[cfg(test)]
#[path = "authorizer_test.rs"]
mod tests;
