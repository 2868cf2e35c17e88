//! Decides whether a principal may do something, by Kafka's rules (`StandardAuthorizer`).
//!
//! A decision looks up the literal name, `*`, and the prefixes of the name in a hash index of the metadata
//! image, and of each of these patterns only the entries of the principal. So its cost does not depend on the
//! number of ACLs.

pub(crate) mod acl;

use std::collections::BTreeSet;
use std::net::IpAddr;

use klamm_metadata::MetadataImage;
use klamm_types::mutant;

use crate::authorizer::acl::{
    AclEntry, Operation, PatternType, Permission, ResourcePattern, ResourceType, stored_name,
};
use crate::principal::Principal;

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
    /// A denial that matches wins over everything but a super user; then a permission; without either, access
    /// is denied.
    pub fn allows(&self, image: &MetadataImage, request: &AccessRequest<'_>) -> bool {
        let principal = request.principal.to_string();
        if self.super_users.contains(&principal) {
            return true;
        }
        let (mut is_allowed, mut has_acl) = (false, false);
        let index = image.configs.acl_index();
        let literal = |name| index.pattern(&stored_name(request.resource, PatternType::Literal, name));
        let prefixed = stored_name(request.resource, PatternType::Prefixed, request.name);
        let literals = [request.name, ResourcePattern::EVERY].into_iter().filter_map(literal);
        for pattern in literals.chain(index.prefixes_of(&prefixed)) {
            has_acl = true;
            for who in [principal.as_str(), EVERYONE] {
                let entries = pattern.keys_of(who).filter_map(AclEntry::from_stored_key);
                for entry in entries.filter(|entry| matches_host(&entry.host, request.host)) {
                    match entry.permission {
                        Permission::Deny
                            if (entry.operation == request.operation
                                || entry.operation == Operation::All)
                                && !mutant!("acl-denial-ignored") =>
                        {
                            return false;
                        }
                        Permission::Allow if entry.operation.implies(request.operation) => is_allowed = true,
                        Permission::Deny | Permission::Allow => {}
                    }
                }
            }
        }
        let is_unprotected = !has_acl || mutant!("protected-resource-open-to-all");
        is_allowed || (is_unprotected && self.allow_without_acl)
    }

    /// Whether the principal may do `operation` to at least one resource of the kind (KIP-679).
    pub fn allows_any(&self, image: &MetadataImage, request: &AccessRequest<'_>) -> bool {
        // No ACL names a resource with this character, so only wildcards and prefixes apply to a name that
        // ends with it.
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

/// Addresses are compared, not their texts: `::1` has several, and an IPv4 client may arrive as an IPv6 one.
fn matches_host(allowed: &str, host: IpAddr) -> bool {
    allowed == "*"
        || allowed.parse::<IpAddr>().is_ok_and(|allowed| allowed.to_canonical() == host.to_canonical())
}

#[cfg(test)]
#[path = "authorizer_test.rs"]
mod tests;
