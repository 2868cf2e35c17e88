//! Reads and writes the parts of ACLs and quotas as people type them.

use std::fmt;
use std::str::FromStr;

use klamm_security::quota::{EntityType, QuotaEntity, QuotaError};
use klamm_security::{Operation, PatternType, Permission, ResourcePattern, ResourceType};

/// The name that stands for the default of a type of quota entities.
pub const DEFAULT_ENTITY: &str = "*";

/// Resources, as `KIND/NAME`, `KIND/PREFIX*` or `KIND/*`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Resource(pub ResourcePattern);

const KINDS: [(&str, ResourceType); 4] = [
    ("topic", ResourceType::Topic),
    ("group", ResourceType::Group),
    ("txn", ResourceType::TransactionalId),
    ("user", ResourceType::User),
];

impl FromStr for Resource {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const FORMS: &str =
            "one of topic/NAME, group/NAME, txn/ID and cluster; an asterisk at the end of a name is any end";
        let literal = |resource, name: &str| {
            Self(ResourcePattern { resource, pattern: PatternType::Literal, name: name.to_owned() })
        };
        if text == "cluster" {
            return Ok(literal(ResourceType::Cluster, ResourcePattern::CLUSTER));
        }
        let (kind, name) = text.split_once('/').filter(|(_, name)| !name.is_empty()).ok_or(FORMS)?;
        let (_, kind) = KINDS.into_iter().find(|(known, _)| *known == kind).ok_or(FORMS)?;
        Ok(match name.strip_suffix('*') {
            Some(prefix) if !prefix.is_empty() => Self(ResourcePattern {
                resource: kind,
                pattern: PatternType::Prefixed,
                name: prefix.to_owned(),
            }),
            _ => literal(kind, name),
        })
    }
}

impl fmt::Display for Resource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ResourcePattern { resource, pattern, name } = &self.0;
        if *resource == ResourceType::Cluster {
            return f.write_str("cluster");
        }
        let kind = KINDS.into_iter().find(|(_, kind)| kind == resource);
        let end = if *pattern == PatternType::Prefixed { "*" } else { "" };
        write!(f, "{}/{name}{end}", kind.map_or_else(|| resource.name(), |(kind, _)| kind))
    }
}

/// A user as ACLs name it: `User:alice`.
pub fn principal(text: &str) -> Result<String, &'static str> {
    match text.strip_prefix("User:").unwrap_or(text) {
        "" => Err("is empty"),
        user => Ok(format!("User:{user}")),
    }
}

/// The principal of the type `kind` with the name of `user`, which [`principal`] has returned.
pub fn with_type(user: &str, kind: Option<&str>) -> String {
    let Some(kind) = kind else { return user.to_owned() };
    format!("{kind}:{}", user.strip_prefix("User:").unwrap_or(user))
}

/// Fails if a user's name begins as a principal does. ACLs have that prefix, but users do not.
pub fn check_user_name(name: &str) -> Result<(), String> {
    match name.strip_prefix("User:").or_else(|| name.strip_prefix("user:")) {
        Some(meant) => Err(format!("{name} would not mean the user {meant}")),
        None => Ok(()),
    }
}

/// Fails if a quota for these names would not limit the clients that are meant.
pub fn check_quota_names(user: Option<&str>, client: Option<&str>) -> Result<(), String> {
    // Brokers apply a quota for `User:alice` to alice.
    user.map_or(Ok(()), |user| check_user_name(user.strip_prefix("User:").unwrap_or(user)))?;
    let pattern = user.into_iter().chain(client).find(|name| *name == "<default>" || looks_like_prefix(name));
    pattern.map_or(Ok(()), |name| {
        Err(format!("{name} would be a name and no pattern, since quotas have no prefixes"))
    })
}

fn looks_like_prefix(name: &str) -> bool {
    name.len() > 1 && name.ends_with('*')
}

/// Fails if an ACL would be taken literally where a pattern or a list is meant, and so would apply to nothing.
pub fn check_meant(principal: &str, resources: &[Resource]) -> Result<(), String> {
    let user = principal.strip_prefix("User:").unwrap_or_default();
    if looks_like_prefix(user) {
        return Err(format!("{user} would be a name and no pattern, since only resources have prefixes"));
    }
    check_user_name(user)?;
    let is_legal = |character: char| character.is_ascii_alphanumeric() || "._-".contains(character);
    let is_impossible = |Resource(pattern): &&Resource| {
        pattern.resource == ResourceType::Topic && pattern.name != "*" && !pattern.name.chars().all(is_legal)
    };
    resources.iter().find(is_impossible).map_or(Ok(()), |resource| {
        Err(format!("{resource} fits no topic, since * counts only at the end, and a name has only letters, digits and . _ -"))
    })
}

/// Takes `describe-configs`, and Kafka's spellings `DescribeConfigs` and `DESCRIBE_CONFIGS`.
pub fn operation(text: &str) -> Result<Operation, String> {
    let letters = |name: &str| name.to_uppercase().replace(['-', '_'], "");
    let known = Operation::ALL.iter().copied().find(|operation| letters(operation.name()) == letters(text));
    known.ok_or_else(|| {
        let names = Operation::ALL.iter().copied().map(operation_name);
        format!("one of {}", names.collect::<Vec<_>>().join(", "))
    })
}

/// An operation as `describe-configs`.
pub fn operation_name(operation: Operation) -> String {
    operation.name().to_lowercase().replace('_', "-")
}

/// Takes `allow` and `deny`.
pub fn permission(text: &str) -> Result<Permission, &'static str> {
    Permission::from_name(&text.to_uppercase()).ok_or("one of allow and deny")
}

pub fn permission_name(permission: Permission) -> &'static str {
    if permission == Permission::Allow { "allow" } else { "deny" }
}

/// The entity with these names, of which [`DEFAULT_ENTITY`] is the default.
pub fn quota_entity(
    user: Option<&str>,
    client: Option<&str>,
    ip: Option<&str>,
) -> Result<QuotaEntity, QuotaError> {
    let parts = [(EntityType::User, user), (EntityType::ClientId, client), (EntityType::Ip, ip)];
    QuotaEntity::new(parts.into_iter().filter_map(|(entity_type, name)| {
        name.map(|name| (entity_type.name(), (name != DEFAULT_ENTITY).then_some(name)))
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resources_are_shown_as_they_are_read() {
        for text in ["topic/orders", "topic/orders-*", "topic/*", "group/a/b", "txn/x", "cluster"] {
            assert_eq!(text.parse::<Resource>().unwrap().to_string(), text);
        }
        for bad in ["", "orders", "topic/", "broker/1"] {
            assert!(bad.parse::<Resource>().is_err(), "{bad}");
        }
        assert_eq!(principal("alice"), Ok("User:alice".to_owned()));
        assert_eq!(principal("User:CN=a"), Ok("User:CN=a".to_owned()));
        assert_eq!(principal("a:b"), Ok("User:a:b".to_owned()));
        assert_eq!(with_type("User:ops", Some("Group")), "Group:ops");
        for text in ["describe-configs", "DescribeConfigs", "DESCRIBE_CONFIGS"] {
            assert_eq!(operation(text), Ok(Operation::DescribeConfigs));
        }
        assert!(operation("look").unwrap_err().contains("idempotent-write"));
    }
}
