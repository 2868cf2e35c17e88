//! Decides whether a principal may do something, by Kafka's rules (`StandardAuthorizer`).
//!
//! A decision looks up the literal name, `*`, and the prefixes of the name in a hash index of the metadata
//! image, and of each of these patterns only the entries of the principal. So its cost does not depend on the
//! number of ACLs.

pub(crate) mod acl;
pub(crate) mod host;

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::net::IpAddr;

use klamm_metadata::MetadataImage;
use klamm_types::mutant;

use crate::authorizer::acl::{
    AclBinding, AclEntry, Operation, PatternType, Permission, ResourcePattern, ResourceType, stored_name,
};
use crate::authorizer::host::host_addresses;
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
pub const EVERYONE: &str = "User:*";

/// Why a request is allowed or denied. `T` is the ACL that has decided.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Decision<T> {
    SuperUser,
    Allowed(T),
    Denied(T),
    /// The resource has no ACL, and `allow.everyone.if.no.acl.found` is set.
    Unprotected,
    NotGranted,
}

impl<T> Decision<T> {
    pub fn is_allowed(&self) -> bool {
        matches!(self, Self::SuperUser | Self::Allowed(_) | Self::Unprotected)
    }
}

impl Authorizer {
    /// From the values of `super.users` and `allow.everyone.if.no.acl.found`.
    pub fn new(super_users: &str, allow_without_acl: bool) -> Self {
        let users = super_users.split(';').map(str::trim).filter(|user| !user.is_empty());
        Self { super_users: users.map(str::to_owned).collect(), allow_without_acl }
    }

    /// Whether the request is allowed by the ACLs in the metadata.
    pub fn allows(&self, image: &MetadataImage, request: &AccessRequest<'_>) -> bool {
        let principal = request.principal.to_string();
        if self.super_users.contains(&principal) {
            return true;
        }
        let index = image.configs.acl_index();
        let literal = |name| index.pattern(&stored_name(request.resource, PatternType::Literal, name));
        let prefixed = stored_name(request.resource, PatternType::Prefixed, request.name);
        let literals = [request.name, ResourcePattern::EVERY].into_iter().filter_map(literal);
        let patterns = literals.chain(index.prefixes_of(&prefixed)).map(|pattern| {
            let keys = pattern.keys_of(&principal).chain(pattern.keys_of(EVERYONE));
            keys.filter_map(AclEntry::from_stored_key)
        });
        self.decide(patterns, request).is_allowed()
    }

    /// Decides as [`Self::allows`] does, by a sorted list of ACLs, for tools that have no metadata image.
    pub fn explain<'a>(
        &self,
        sorted: &'a [AclBinding],
        request: &AccessRequest<'_>,
    ) -> Decision<&'a AclBinding> {
        let principal = request.principal.to_string();
        if self.super_users.contains(&principal) {
            return Decision::SuperUser;
        }
        let literals = [request.name, ResourcePattern::EVERY].map(|name| (PatternType::Literal, name));
        let prefixes = (0..=request.name.len()).filter_map(|end| request.name.get(..end));
        let names = literals.into_iter().chain(prefixes.map(|prefix| (PatternType::Prefixed, prefix)));
        let patterns = names.map(|(pattern, name)| {
            let wanted = (request.resource, pattern, name);
            equal_range(sorted, |acl| {
                (acl.pattern.resource, acl.pattern.pattern, acl.pattern.name.as_str()).cmp(&wanted)
            })
        });
        let patterns = patterns.filter(|acls| !acls.is_empty()).map(|acls| {
            let of = |who: &str| equal_range(acls, |acl| acl.entry.principal.as_str().cmp(who));
            of(&principal).iter().chain(of(EVERYONE))
        });
        self.decide(patterns, request)
    }

    /// A denial wins over a permission, and without either, access is denied. `patterns` has an item for each
    /// pattern with ACLs that matches the resource: its entries for the principal and for everyone.
    fn decide<T: AsRef<AclEntry>>(
        &self,
        patterns: impl Iterator<Item = impl Iterator<Item = T>>,
        request: &AccessRequest<'_>,
    ) -> Decision<T> {
        let mut grant = None;
        let mut has_acl = false;
        for acls in patterns {
            has_acl = true;
            for acl in acls.filter(|acl| matches_host(&acl.as_ref().host, request.host)) {
                let AclEntry { operation, permission, .. } = *acl.as_ref();
                match permission {
                    Permission::Deny
                        if (operation == request.operation || operation == Operation::All)
                            && !mutant!("acl-denial-ignored") =>
                    {
                        return Decision::Denied(acl);
                    }
                    Permission::Allow if operation.implies(request.operation) => grant = grant.or(Some(acl)),
                    Permission::Deny | Permission::Allow => {}
                }
            }
        }
        let is_unprotected = !has_acl || mutant!("protected-resource-open-to-all");
        match grant {
            Some(acl) => Decision::Allowed(acl),
            None if is_unprotected && self.allow_without_acl => Decision::Unprotected,
            None => Decision::NotGranted,
        }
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

/// The ACLs of a sorted list that `compare` finds equal.
fn equal_range(sorted: &[AclBinding], compare: impl Fn(&AclBinding) -> Ordering) -> &[AclBinding] {
    let start = sorted.partition_point(|acl| compare(acl).is_lt());
    let end = sorted.partition_point(|acl| compare(acl).is_le());
    sorted.get(start..end).unwrap_or_default()
}

/// Addresses are compared, not their texts: `::1` has several, and an IPv4 client may arrive as an IPv6 one.
fn matches_host(allowed: &str, host: IpAddr) -> bool {
    host_addresses(allowed).is_some_and(|allowed| allowed.contains(&host.to_canonical()))
}

#[cfg(test)]
#[path = "authorizer_test.rs"]
mod tests;
