//! Reads the settings of topics, and decides which of them to change in a copy.

use std::collections::{BTreeMap, BTreeSet};

use klamm_client::{Admin, ClientError, ConfigOperation};
use klamm_config::{Table, check_topic};
use klamm_protocol::messages::DescribeConfigsRequest;
use klamm_protocol::messages::describe_configs_request::DescribeConfigsResource;

use crate::selection::Selection;

mod redpanda;

/// These decide which records a topic keeps and accepts. They are copied also if they come from the source's
/// brokers, or the defaults of this cluster would delete records that the source keeps.
const INHERITED: [&str; 9] = [
    POLICY,
    "delete.retention.ms",
    "max.message.bytes",
    "message.timestamp.after.max.ms",
    "message.timestamp.before.max.ms",
    "message.timestamp.type",
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
];
const POLICY: &str = "cleanup.policy";
/// The protocol's numbers for the resource type of topics, and for two sources of a value.
const TOPIC_RESOURCE: i8 = 2;
const SET_FOR_TOPIC: i8 = 1;
const BUILT_IN: i8 = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SetBy {
    Topic,
    Broker,
    Default,
}

/// A topic's own settings, and the values of [`INHERITED`].
#[derive(Clone, Debug, Default)]
pub(crate) struct Settings(BTreeMap<String, (String, SetBy)>);

/// Leaves out the topics that do not exist or may not be described.
pub(crate) async fn read(admin: &Admin, topics: &[&str]) -> Result<BTreeMap<String, Settings>, ClientError> {
    let resource = |name: &&str| DescribeConfigsResource {
        resource_type: TOPIC_RESOURCE,
        resource_name: (*name).to_owned(),
        configuration_keys: None,
    };
    let request =
        DescribeConfigsRequest { resources: topics.iter().map(resource).collect(), ..Default::default() };
    let response = admin.cluster().ask_any(&request, admin.cluster().options().request_timeout).await?;
    let topics = response.results.into_iter().filter(|topic| topic.error_code == 0).map(|topic| {
        let is_redpanda = topic.configs.iter().any(|entry| entry.name.starts_with(redpanda::PREFIX));
        let settings = topic.configs.into_iter().filter_map(|entry| {
            let set_by = match entry.config_source {
                SET_FOR_TOPIC => SetBy::Topic,
                _ if !INHERITED.contains(&entry.name.as_str()) => return None,
                BUILT_IN => SetBy::Default,
                _ => SetBy::Broker,
            };
            let (name, value) = redpanda::translate(&entry.name, &entry.value?, is_redpanda)?;
            Some((name, (value, set_by)))
        });
        (topic.resource_name, Settings(settings.collect()))
    });
    Ok(topics.collect())
}

impl Settings {
    pub(crate) fn value(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(|(value, _)| value.as_str())
    }

    fn selected<'a>(&'a self, selection: &'a Selection) -> impl Iterator<Item = (&'a str, &'a str, SetBy)> {
        let selected = self.0.iter().filter(|(name, _)| selection.has_setting(name));
        selected.map(|(name, (value, set_by))| (name.as_str(), value.as_str(), *set_by))
    }

    fn valid<'a>(&'a self, selection: &'a Selection) -> impl Iterator<Item = (&'a str, &'a str, SetBy)> {
        self.selected(selection).filter(|(name, value, _)| check_topic(name, value).is_ok())
    }

    /// The names of the settings that Klamm does not know or accept, with the reasons.
    pub(crate) fn invalid(&self, selection: &Selection) -> Vec<(String, String)> {
        let reason = |(name, value, _): (&str, &str, _)| {
            Some((name.to_owned(), check_topic(name, value).err()?.to_string()))
        };
        self.selected(selection).filter(|(name, ..)| !redpanda::is_own(name)).filter_map(reason).collect()
    }

    /// The names and values of the settings that are skipped without an exclusion.
    pub(crate) fn redpanda_only<'a>(
        &'a self,
        selection: &'a Selection,
    ) -> impl Iterator<Item = (&'a str, &'a str)> {
        self.selected(selection)
            .filter(|(name, ..)| redpanda::is_own(name))
            .map(|(name, value, _)| (name, value))
    }

    /// The settings of a new copy. With `is_minimal` it gets only those that every cluster accepts.
    pub(crate) fn for_creation(&self, selection: &Selection, is_minimal: bool) -> Vec<(String, String)> {
        // A default of this cluster must not compact the copy before its settings are compared.
        let wanted = self.valid(selection).filter(|(name, _, set_by)| {
            (*set_by != SetBy::Default || *name == POLICY) && (!is_minimal || INHERITED.contains(name))
        });
        wanted.map(|(name, value, _)| (name.to_owned(), value.to_owned())).collect()
    }

    pub(crate) fn names(&self) -> BTreeSet<String> {
        self.0.keys().filter(|name| !INHERITED.contains(&name.as_str())).cloned().collect()
    }

    /// The changes that give `copy` these settings. `earlier` has the [names](Self::names) that the source
    /// had when its settings were last copied: only those are removed, so that the copy may have settings of
    /// its own.
    pub(crate) fn changes(
        &self,
        copy: &Self,
        earlier: &BTreeSet<String>,
        selection: &Selection,
    ) -> Vec<(String, ConfigOperation)> {
        let canonical =
            |name: &str, value: &str| Table::Topic.find(name).map(|setting| setting.canonical(value));
        let differing = self.valid(selection).filter(|(name, value, _)| {
            copy.0.get(*name).is_none_or(|(own, _)| canonical(name, own) != canonical(name, value))
        });
        let set = differing.map(|(name, value, _)| (name.to_owned(), ConfigOperation::Set(value.to_owned())));
        let gone = copy
            .selected(selection)
            .filter(|(name, ..)| earlier.contains(*name) && !self.0.contains_key(*name));
        set.chain(gone.map(|(name, ..)| (name.to_owned(), ConfigOperation::Delete))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::selection::tests::selection;

    fn settings(rows: &[(&str, &str, SetBy)]) -> Settings {
        Settings(
            rows.iter().map(|(name, value, by)| ((*name).to_owned(), ((*value).to_owned(), *by))).collect(),
        )
    }

    #[test]
    fn a_copy_keeps_what_the_source_keeps_and_may_have_its_own_settings() {
        let all = selection(&[]).unwrap();
        let source = settings(&[
            ("cleanup.policy", "delete", SetBy::Default),
            ("klamm.mirror.state", "stopped", SetBy::Topic),
            ("message.format.version", "2.8", SetBy::Topic),
            ("min.insync.replicas", "3", SetBy::Topic),
            ("retention.bytes", "-1", SetBy::Default),
            ("retention.ms", "-1", SetBy::Broker),
            ("segment.ms", "1000", SetBy::Topic),
        ]);
        let names =
            |pairs: Vec<(String, String)>| pairs.into_iter().map(|(name, _)| name).collect::<Vec<_>>();
        assert_eq!(names(source.for_creation(&all, false)), ["cleanup.policy", "retention.ms", "segment.ms"]);
        assert_eq!(names(source.for_creation(&all, true)), ["cleanup.policy", "retention.ms"]);
        assert_eq!(names(source.invalid(&all)), ["message.format.version"]);
        let copy = settings(&[
            ("cleanup.policy", "delete", SetBy::Topic),
            ("remote.storage.enable", "true", SetBy::Topic),
            ("retention.bytes", "1000", SetBy::Broker),
            ("retention.ms", "-1", SetBy::Topic),
            ("segment.bytes", "2000000", SetBy::Topic),
            ("segment.ms", "1000", SetBy::Topic),
        ]);
        let expected = [
            ("retention.bytes".to_owned(), ConfigOperation::Set("-1".to_owned())),
            ("segment.bytes".to_owned(), ConfigOperation::Delete),
        ];
        assert_eq!(source.changes(&copy, &BTreeSet::from(["segment.bytes".to_owned()]), &all), expected);
    }
}
