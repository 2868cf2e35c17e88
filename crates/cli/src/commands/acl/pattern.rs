//! Parses what access control lists speak of.

use std::fmt;
use std::str::FromStr;

use klamm_client::{Operation, PatternType, ResourcePattern, ResourceType};

/// Resources, as `KIND/NAME`, `KIND/PREFIX*` or `KIND/*`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct PatternArg(pub(super) ResourcePattern);

const KINDS: [(&str, ResourceType); 4] = [
    ("topic", ResourceType::Topic),
    ("group", ResourceType::Group),
    ("txn", ResourceType::TransactionalId),
    ("user", ResourceType::User),
];

impl FromStr for PatternArg {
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

impl fmt::Display for PatternArg {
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
pub(super) fn principal(text: &str) -> Result<String, &'static str> {
    match text.strip_prefix("User:").unwrap_or(text) {
        "" => Err("is empty"),
        user => Ok(format!("User:{user}")),
    }
}

/// Takes `describe-configs`, and Kafka's spellings `DescribeConfigs` and `DESCRIBE_CONFIGS`.
pub(super) fn operation(text: &str) -> Result<Operation, String> {
    let letters = |name: &str| name.to_uppercase().replace(['-', '_'], "");
    let known = Operation::ALL.iter().copied().find(|operation| letters(operation.name()) == letters(text));
    known.ok_or_else(|| {
        let names = Operation::ALL.iter().map(|operation| operation.name().to_lowercase().replace('_', "-"));
        format!("one of {}", names.collect::<Vec<_>>().join(", "))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resources_are_shown_as_they_are_read() {
        for text in ["topic/orders", "topic/orders-*", "topic/*", "group/a/b", "txn/x", "cluster"] {
            assert_eq!(text.parse::<PatternArg>().unwrap().to_string(), text);
        }
        for bad in ["", "orders", "topic/", "broker/1"] {
            assert!(bad.parse::<PatternArg>().is_err(), "{bad}");
        }
        assert_eq!(principal("alice"), Ok("User:alice".to_owned()));
        assert_eq!(principal("User:CN=a"), Ok("User:CN=a".to_owned()));
        for text in ["describe-configs", "DescribeConfigs", "DESCRIBE_CONFIGS"] {
            assert_eq!(operation(text), Ok(Operation::DescribeConfigs));
        }
        assert!(operation("look").unwrap_err().contains("idempotent-write"));
    }
}
