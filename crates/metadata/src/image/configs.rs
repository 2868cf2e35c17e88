//! The part of the image that holds dynamic settings: those of topics, and those that override what brokers
//! were started with.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use klamm_types::{BrokerId, TopicName};

use super::acl_index::AclIndex;
use crate::{ClusterStateKey, ConfigResource, PersistentMap};

/// The settings of topics, brokers, groups and metrics subscriptions. Values are text, as Kafka carries them.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ConfigurationsImage {
    resources: PersistentMap<ConfigResource, Arc<BTreeMap<String, String>>>,
    /// How many of the resources are quota entities.
    quota_entities: usize,
    /// The key and the resource name of every ACL, for look-ups by principal.
    acl_keys: PersistentMap<(String, String), ()>,
    acl_index: AclIndex,
}

impl ConfigurationsImage {
    /// The value of `key` that `resource` itself has; no default of any kind is looked up.
    pub fn value(&self, resource: &ConfigResource, key: &str) -> Option<&str> {
        self.resources.get(resource)?.get(key).map(String::as_str)
    }

    /// The dynamic value of `key` for `broker`: its own, or else that for all brokers.
    pub fn of_broker(&self, broker: BrokerId, key: &str) -> Option<&str> {
        let own = self.value(&ConfigResource::Broker(broker), key);
        own.or_else(|| self.value(&ConfigResource::BrokerDefault, key)).map(str::trim)
    }

    /// The settings of `resource`, ordered by name; `None` if it has none.
    pub fn resource(&self, resource: &ConfigResource) -> Option<&Arc<BTreeMap<String, String>>> {
        self.resources.get(resource)
    }

    /// The settings of [`ConfigResource::Planner`] whose keys begin with `prefix`, in order.
    pub(super) fn of_planner(&self, prefix: impl AsRef<str>) -> impl Iterator<Item = (&str, &str)> {
        let from = (Bound::Included(prefix.as_ref()), Bound::Unbounded);
        let stored = self.resource(&ConfigResource::Planner).map(|all| all.range::<str, _>(from));
        let pairs = stored.into_iter().flatten().map(|(key, value)| (key.as_str(), value.as_str()));
        pairs.take_while(move |(key, _)| key.starts_with(prefix.as_ref()))
    }

    /// The names after the prefix in all keys of this kind.
    pub(super) fn state_names(&self, kind: ClusterStateKey) -> impl Iterator<Item = &str> {
        self.of_planner(kind.text()).filter_map(move |(key, _)| kind.name_in(key))
    }

    /// All resources that have settings, in order.
    pub fn resources(&self) -> impl Iterator<Item = (&ConfigResource, &Arc<BTreeMap<String, String>>)> {
        self.resources.iter()
    }

    /// The resources that have settings, from `first` on. Resources of one kind are adjacent.
    pub fn resources_from<'a>(
        &'a self,
        first: &ConfigResource,
    ) -> impl Iterator<Item = (&'a ConfigResource, &'a Arc<BTreeMap<String, String>>)> + use<'a> {
        self.resources.iter_from(first)
    }

    /// The keys of all ACLs from `first` on, in order, each with the name of its resource.
    pub fn acls_from<'a>(&'a self, first: &str) -> impl Iterator<Item = (&'a str, &'a str)> + use<'a> {
        let acls = self.acl_keys.iter_from(&(first.to_owned(), String::new()));
        acls.map(|((key, name), ())| (key.as_str(), name.as_str()))
    }

    pub const fn acl_index(&self) -> &AclIndex {
        &self.acl_index
    }

    /// Whether any client quota is set. Takes constant time, since every request asks.
    pub const fn has_quotas(&self) -> bool {
        self.quota_entities > 0
    }

    pub(crate) fn set(&mut self, resource: &ConfigResource, key: &str, value: Option<&str>) {
        let Some(value) = value else { return self.remove(resource, key) };
        if let ConfigResource::Acls(name) = resource {
            self.acl_keys.insert((key.to_owned(), name.clone()), ());
            self.acl_index.insert(name, key);
        }
        let set = |settings: &mut Arc<BTreeMap<String, String>>| {
            Arc::make_mut(settings).insert(key.to_owned(), value.to_owned());
        };
        match self.resources.get_mut(resource) {
            Some(settings) => set(settings),
            None => {
                let mut settings = Arc::default();
                set(&mut settings);
                self.resources.insert(resource.clone(), settings);
                self.quota_entities += usize::from(matches!(resource, ConfigResource::Quota(_)));
            }
        }
    }

    fn remove(&mut self, resource: &ConfigResource, key: &str) {
        if let ConfigResource::Acls(name) = resource {
            self.acl_keys.remove(&(key.to_owned(), name.clone()));
            self.acl_index.remove(name, key);
        }
        let Some(settings) = self.resources.get_mut(resource) else { return };
        let settings = Arc::make_mut(settings);
        settings.remove(key);
        if settings.is_empty() {
            self.resources.remove(resource);
            if let ConfigResource::Acls(name) = resource {
                self.acl_index.remove_pattern(name);
            }
            self.quota_entities -= usize::from(matches!(resource, ConfigResource::Quota(_)));
        }
    }

    pub(crate) fn remove_topic(&mut self, topic: &TopicName) -> bool {
        self.resources.remove(&ConfigResource::Topic(topic.clone())).is_some()
    }
}
