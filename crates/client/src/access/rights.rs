//! What a user may do, decided by the brokers' own authorizer, and which changes can lock a user out.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use klamm_security::quota::{EntityType, QuotaEntity};
use klamm_security::{
    AccessRequest, AclBinding, Authorizer, Decision, EVERYONE, Operation, Principal, ResourcePattern,
    ResourceType, host_addresses,
};

use crate::admin::{Admin, ConfigEntry};
use crate::error::ClientError;

/// No client has this address, so only the ACLs for all hosts, or for all of IPv4, apply to it.
const ANY_HOST: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);

/// The settings of a cluster's authorizer, as far as a client can read them.
#[derive(Clone, Debug, Default)]
pub struct Rights {
    /// `None` if the user may not read the settings, or the broker hides them.
    authorizer: Option<Authorizer>,
}

impl Rights {
    /// Reads the settings of the first broker that responds.
    pub async fn of_cluster(admin: &Admin) -> Result<Self, ClientError> {
        admin.cluster().metadata(Some(&[])).await?;
        let mut unreachable = None;
        for (id, _) in admin.cluster().brokers() {
            let (users, open) = tokio::join!(
                ConfigEntry::of_broker(admin, id, "super.users"),
                ConfigEntry::of_broker(admin, id, "allow.everyone.if.no.acl.found"),
            );
            let settings = match (users, open) {
                (Ok(users), Ok(open)) => users.zip(open),
                (Err(error), _) | (_, Err(error)) if error.is_unreachable() => {
                    unreachable = Some(error);
                    continue;
                }
                _ => None,
            };
            let settings = settings.filter(|(users, open)| !users.is_sensitive && !open.is_sensitive);
            let authorizer = settings.map(|(users, open)| {
                let is_open = open.value.is_some_and(|value| value.eq_ignore_ascii_case("true"));
                Authorizer::new(&users.value.unwrap_or_default(), is_open)
            });
            return Ok(Self { authorizer });
        }
        unreachable.map_or(Ok(Self::default()), Err)
    }

    /// Whether the settings are known. If not, decisions assume Kafka's defaults.
    pub fn is_complete(&self) -> bool {
        self.authorizer.is_some()
    }

    pub fn is_super_user(&self, principal: &str) -> bool {
        self.authorizer.as_ref().is_some_and(|authorizer| authorizer.super_users.contains(principal))
    }

    /// Whether all users may do everything to a resource without ACLs.
    pub fn is_open(&self) -> bool {
        self.authorizer.as_ref().is_some_and(|authorizer| authorizer.allow_without_acl)
    }

    /// The decision for each operation that such a resource has. The name of a pattern stands for the
    /// resources that no narrower pattern matches. `sorted` has at least the ACLs that match the name.
    pub fn on<'a>(
        &self,
        sorted: &'a [AclBinding],
        principal: &str,
        host: Option<IpAddr>,
        pattern: &ResourcePattern,
    ) -> Vec<(Operation, Decision<&'a AclBinding>)> {
        let defaults = Authorizer::default();
        let authorizer = self.authorizer.as_ref().unwrap_or(&defaults);
        let principal = Principal::user(principal.strip_prefix("User:").unwrap_or(principal));
        let decide = |&operation: &Operation| {
            let request = AccessRequest {
                principal: &principal,
                host: host.unwrap_or(ANY_HOST),
                operation,
                resource: pattern.resource,
                name: &pattern.name,
            };
            (operation, authorizer.explain(sorted, &request))
        };
        operations_of(pattern.resource).iter().map(decide).collect()
    }

    /// Whether a user who may change ACLs by `before` may be unable to do so by `after`. Both lists are
    /// sorted. A client does not know its address as the brokers see it, so every address counts.
    pub fn may_lock_out(&self, user: &str, before: &[AclBinding], after: &[AclBinding]) -> bool {
        // The cluster's first ACL locks users out only if resources without ACLs are open to all, so that
        // setting is assumed.
        let cautious = Authorizer { allow_without_acl: true, ..Authorizer::default() };
        let principal = Principal::user(user);
        let own = principal.to_string();
        let relevant =
            before.iter().chain(after).filter(|acl| [&own, EVERYONE].contains(&&*acl.entry.principal));
        // A decision can differ from that for the previous address only where a range begins or has ended.
        let ranges = relevant.filter_map(|acl| host_addresses(&acl.entry.host));
        let borders = ranges.flat_map(|range| [*range.start(), next_address(*range.end())]);
        let hosts: BTreeSet<_> = borders.chain([ANY_HOST, Ipv6Addr::UNSPECIFIED.into()]).collect();
        let is_lost = |authorizer: &Authorizer, host, operation| {
            let request = AccessRequest {
                principal: &principal,
                host,
                operation,
                resource: ResourceType::Cluster,
                name: ResourcePattern::CLUSTER,
            };
            authorizer.explain(before, &request).is_allowed()
                && !authorizer.explain(after, &request).is_allowed()
        };
        let candidates = match &self.authorizer {
            Some(known) => vec![known.clone()],
            None => vec![cautious, Authorizer::default()],
        };
        candidates.iter().any(|authorizer| {
            let needed = [Operation::Alter, Operation::Describe];
            hosts.iter().any(|host| needed.iter().any(|operation| is_lost(authorizer, *host, *operation)))
        })
    }
}

fn next_address(address: IpAddr) -> IpAddr {
    match address {
        IpAddr::V4(address) => Ipv4Addr::from_bits(address.to_bits().wrapping_add(1)).into(),
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits().wrapping_add(1)).into(),
    }
}

/// The operations that brokers check on a kind of resources.
pub fn operations_of(resource: ResourceType) -> &'static [Operation] {
    use Operation::*;
    match resource {
        ResourceType::Topic => &[Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs],
        ResourceType::Group => &[Read, Delete, Describe, DescribeConfigs, AlterConfigs],
        ResourceType::Cluster => {
            &[Create, Alter, Describe, ClusterAction, DescribeConfigs, AlterConfigs, IdempotentWrite]
        }
        ResourceType::TransactionalId => &[Write, Describe, TwoPhaseCommit],
        ResourceType::DelegationToken => &[Describe],
        ResourceType::User => &[CreateTokens, DescribeTokens],
    }
}

/// Whether the quotas of an entity can apply to a client. Its address is not known, so any may be its own.
pub fn applies_to(entity: &QuotaEntity, user: &str, client_id: &str) -> bool {
    entity.parts().all(|(entity_type, name)| match entity_type {
        EntityType::User => name.is_none_or(|name| name == user || name.strip_prefix("User:") == Some(user)),
        EntityType::ClientId => name.is_none_or(|name| name == client_id),
        EntityType::Ip => true,
    })
}

/// Whether a wrong value of this setting of brokers can keep clients from connecting or logging in.
pub fn governs_connections(setting: &str) -> bool {
    let families =
        ["listener", "advertised.listeners", "ssl.", "sasl.", "max.connection", "principal.builder."];
    families.iter().any(|family| setting.starts_with(family))
}

#[cfg(test)]
mod tests {
    use klamm_security::Permission::{Allow, Deny};

    use super::*;
    use crate::access::new_acls;

    #[test]
    fn a_change_that_takes_the_right_to_undo_it_is_a_lockout() {
        let cluster = ["cluster".parse().unwrap()];
        let acl = |who, host, permission, operation| new_acls(who, host, permission, &[operation], &cluster);
        let own = acl("User:anna", "*", Allow, Operation::Alter);
        let with = |more: Vec<AclBinding>| Vec::from_iter(BTreeSet::from_iter([own.clone(), more].concat()));
        let rights = |users, is_open| Rights { authorizer: Some(Authorizer::new(users, is_open)) };
        let plain = rights("", false);
        assert!(plain.may_lock_out("anna", &own, &[]));
        assert!(!rights("User:anna", false).may_lock_out("anna", &own, &[]));
        assert!(!plain.may_lock_out("anna", &with(acl("User:*", "*", Allow, Operation::All)), &own));
        assert!(plain.may_lock_out("anna", &own, &with(acl("User:*", "192.0.2.1", Deny, Operation::All))));
        assert!(!plain.may_lock_out("anna", &own, &with(acl("User:ben", "*", Deny, Operation::All))));
        assert!(plain.may_lock_out("anna", &own, &with(acl("User:*", "192.0.2.0/24", Deny, Operation::All))));
        let from = |network| acl("User:anna", network, Allow, Operation::Alter);
        assert!(plain.may_lock_out("anna", &from("192.0.2.0/24"), &from("192.0.2.0/25")));
        assert!(!plain.may_lock_out("anna", &from("192.0.2.0/25"), &from("192.0.2.0/24")));
        // The first ACL ends what allow.everyone.if.no.acl.found has allowed.
        assert!(rights("", true).may_lock_out("ben", &[], &own));
        assert!(Rights::default().may_lock_out("ben", &[], &own));
        assert!(Rights::default().may_lock_out("anna", &own, &[]));
    }
}
