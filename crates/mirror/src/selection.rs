//! The patterns of the mirror's file, which select the topics, groups, settings, ACLs and quotas to copy.

use klamm_client::{AclBinding, QuotaEntity};
use regex_lite::Regex;

/// The settings that are excluded by default. They depend on a cluster's brokers, not on a topic's records.
const SETTINGS_OF_THE_SOURCE: &str =
    "min.insync.replicas,unclean.leader.election.enable,.*.throttled.replicas";
/// Whether case matters in each field of a rule for ACLs: resource type, name, operation, permission and
/// principal.
const ACL_FIELDS: [bool; 5] = [false, true, false, false, true];

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{key} has the invalid pattern {pattern}: {reason}")]
pub struct PatternError {
    key: String,
    pattern: String,
    reason: String,
}

/// What a mirror copies. An exclusion wins over an inclusion.
#[derive(Clone, Debug)]
pub struct Selection {
    topics: Filter,
    groups: Filter,
    group_settings: Filter,
    acls: Filter,
    quotas: Filter,
    excluded_settings: Rules,
}

#[derive(Clone, Debug)]
struct Filter {
    include: Rules,
    exclude: Rules,
}

/// Alternatives, each with its text and a pattern for the first fields of an item.
#[derive(Clone, Debug)]
struct Rules(Vec<(String, Vec<Regex>)>);

impl Selection {
    /// `value` returns the text of a key, if the file has it. An empty text matches nothing.
    pub fn parse(value: &mut dyn FnMut(&str) -> Option<String>) -> Result<Self, PatternError> {
        let mut rules = |key: &str, default: &str, fields: &[bool]| {
            Rules::parse(key, value(key).as_deref().unwrap_or(default), fields)
        };
        let excluded_settings = rules("topic.properties.exclude", SETTINGS_OF_THE_SOURCE, &[true])?;
        let mut filter = |name: &str, excluded: &str, fields: &[bool]| {
            let include = rules(&format!("{name}.include"), ".*", fields)?;
            Ok(Filter { include, exclude: rules(&format!("{name}.exclude"), excluded, fields)? })
        };
        Ok(Self {
            topics: filter("topics", "__.*", &[true])?,
            groups: filter("groups", "", &[true])?,
            group_settings: filter("group.properties", "", &[true])?,
            acls: filter("acls", "", &ACL_FIELDS)?,
            quotas: filter("quotas", "", &[true])?,
            excluded_settings,
        })
    }

    /// A warning for each pattern of `topics.include` that matches none of the `selected` topics.
    pub fn warnings<'a>(&self, selected: impl Iterator<Item = &'a str>) -> Vec<String> {
        let mut unused: Vec<_> = self.topics.include.0.iter().collect();
        for name in selected {
            unused.retain(|(_, rule)| !rule.iter().all(|pattern| pattern.is_match(name)));
        }
        let warning = |text: &str| {
            let has_stray = text.contains(['"', '\'', '#', ' ']);
            let hint = if has_stray { "; quotes and comments count as a part of it" } else { "" };
            format!("the pattern {text} of topics.include selects no topic{hint}")
        };
        unused.into_iter().map(|(text, _)| warning(text)).collect()
    }

    pub(crate) fn has_topic(&self, name: &str) -> bool {
        self.topics.passes(&[name])
    }

    pub(crate) fn has_group(&self, name: &str) -> bool {
        self.groups.passes(&[name])
    }

    pub(crate) fn has_setting(&self, name: &str) -> bool {
        !name.starts_with("klamm.mirror.") && !self.excluded_settings.matches(&[name])
    }

    /// The advice for topic configs that cannot be copied. A line in the file replaces the default, so the suggested
    /// one repeats the current exclusions.
    pub(crate) fn setting_fix<'a>(&'a self, names: impl IntoIterator<Item = &'a str>) -> String {
        let patterns: Vec<_> =
            self.excluded_settings.0.iter().map(|(text, _)| text.as_str()).chain(names).collect();
        let value = patterns.join(",").replace('\\', r"\\");
        format!("correct that, or skip it with the line topic.properties.exclude={value}")
    }

    pub(crate) fn has_group_setting(&self, name: &str) -> bool {
        self.group_settings.passes(&[name])
    }

    pub(crate) fn has_group_settings(&self) -> bool {
        self.has_groups() && !self.group_settings.include.0.is_empty()
    }

    pub(crate) fn has_acl(&self, AclBinding { pattern, entry }: &AclBinding) -> bool {
        let operation = entry.operation.name();
        self.acls.passes(&[
            pattern.resource.name(),
            &pattern.name,
            operation,
            entry.permission.name(),
            &entry.principal,
        ])
    }

    pub(crate) fn has_quota(&self, entity: &QuotaEntity) -> bool {
        self.quotas.passes(&[&entity.to_string()])
    }

    /// Without patterns the mirror does not ask for ACLs, and so needs no right to do that.
    pub(crate) fn has_acls(&self) -> bool {
        !self.acls.include.0.is_empty()
    }

    pub(crate) fn has_quotas(&self) -> bool {
        !self.quotas.include.0.is_empty()
    }

    pub(crate) fn has_groups(&self) -> bool {
        !self.groups.include.0.is_empty()
    }
}

impl Filter {
    fn passes(&self, fields: &[&str]) -> bool {
        self.include.matches(fields) && !self.exclude.matches(fields)
    }
}

impl Rules {
    /// Commas separate rules, and semicolons the fields of a rule. `fields` says for each field whether its
    /// case matters.
    fn parse(key: &str, text: &str, fields: &[bool]) -> Result<Self, PatternError> {
        let field = |(pattern, has_case): (&str, &bool)| {
            let pattern = pattern.trim();
            let flags = if *has_case { "" } else { "i" };
            let regex = if matches!(pattern, "" | "*") { ".*" } else { pattern };
            let invalid = |error: regex_lite::Error| PatternError {
                key: key.to_owned(),
                pattern: pattern.to_owned(),
                reason: error.to_string(),
            };
            Regex::new(&format!("^(?s{flags}:{regex})$")).map_err(invalid)
        };
        let rules = text.split(',').filter(|rule| !rule.trim().is_empty());
        let rules = rules.map(|rule| {
            let patterns: Result<Vec<_>, _> = rule.splitn(fields.len(), ';').zip(fields).map(field).collect();
            patterns.map(|patterns| (rule.trim().to_owned(), patterns))
        });
        rules.collect::<Result<_, _>>().map(Self)
    }

    fn matches(&self, fields: &[&str]) -> bool {
        self.0.iter().any(|(_, rule)| rule.iter().zip(fields).all(|(pattern, field)| pattern.is_match(field)))
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use klamm_client::{AclEntry, Operation, PatternType, Permission, ResourcePattern, ResourceType};

    use super::*;

    pub(crate) fn selection(file: &[(&str, &str)]) -> Result<Selection, PatternError> {
        Selection::parse(&mut |key| {
            file.iter().find(|(name, _)| *name == key).map(|(_, text)| (*text).to_owned())
        })
    }

    #[test]
    fn whole_names_match_and_exclusions_win() {
        let all = selection(&[]).unwrap();
        assert!(all.has_topic("orders") && all.has_topic("_schemas") && !all.has_topic("__consumer_offsets"));
        assert!(all.has_setting("retention.ms") && !all.has_setting("leader.replication.throttled.replicas"));
        let file = [
            ("topics.include", "ord.*, lines"),
            ("topics.exclude", "orders-test"),
            ("groups.include", ""),
            ("topic.properties.exclude", ""),
        ];
        let some = selection(&file).unwrap();
        for (name, is_copied) in
            [("orders", true), ("lines", true), ("lines2", false), ("orders-test", false)]
        {
            assert_eq!(some.has_topic(name), is_copied, "{name}");
        }
        let warnings = some.warnings(["orders"].into_iter());
        assert_eq!(warnings, ["the pattern lines of topics.include selects no topic"]);
        assert!(!some.has_groups() && !some.has_group("readers"));
        assert!(some.has_setting("min.insync.replicas") && !some.has_setting("klamm.mirror.state"));
        let error = selection(&[("groups.exclude", "a,(")]).unwrap_err().to_string();
        assert!(error.starts_with("groups.exclude has the invalid pattern (: "), "{error}");
    }

    #[test]
    fn the_suggested_exclusion_keeps_the_current_ones() {
        const KEY: &str = "topic.properties.exclude";
        let fix = selection(&[]).unwrap().setting_fix(["a.b", "c"]);
        let followed = selection(&[(KEY, fix.split_once('=').unwrap().1)]).unwrap();
        let skipped = ["a.b", "c", "min.insync.replicas", "unclean.leader.election.enable"];
        assert!(
            followed.has_setting("retention.ms") && skipped.iter().all(|name| !followed.has_setting(name))
        );
        let own = selection(&[(KEY, r"x\..*")]).unwrap().setting_fix(["c"]);
        assert!(own.ends_with(r"exclude=x\\..*,c"), "{own}");
    }

    #[test]
    fn rules_for_acls_have_five_fields() {
        let acl = |permission, principal: &str| AclBinding {
            pattern: ResourcePattern {
                resource: ResourceType::Topic,
                pattern: PatternType::Literal,
                name: "orders".to_owned(),
            },
            entry: AclEntry {
                principal: principal.to_owned(),
                host: "*".to_owned(),
                operation: Operation::Write,
                permission,
            },
        };
        let some =
            selection(&[("acls.include", "topic;ord.*"), ("acls.exclude", "*;*;write;deny,;;;;User:old")]);
        let some = some.unwrap();
        assert!(some.has_acl(&acl(Permission::Allow, "User:ann")));
        assert!(!some.has_acl(&acl(Permission::Deny, "User:ann")));
        assert!(!some.has_acl(&acl(Permission::Allow, "User:old")));
    }
}
