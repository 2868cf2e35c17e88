//! Requests for the settings of topics, groups, brokers and metrics subscriptions.

use std::sync::Arc;

use klamm_protocol::messages::describe_configs_request::DescribeConfigsResource;
use klamm_protocol::messages::describe_configs_response::DescribeConfigsResult;
use klamm_protocol::messages::{
    AlterConfigsRequest, AlterConfigsResponse, DescribeConfigsRequest, DescribeConfigsResponse,
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse, alter_configs_response,
    incremental_alter_configs_response,
};
use klamm_protocol::{PrivateResource, ResourcePermission};
use klamm_security::{Operation, ResourcePattern, ResourceType};
use klamm_types::{MIRROR_SOURCE, MIRROR_STATE, MirrorState, TopicName};

use super::{
    AccessCheck, Authorize, CLUSTER_DENIED, Decision, GROUP_DENIED, TOPIC_DENIED, message, remove_denied,
};
use crate::handlers::configs::{registry_facts, traffic, trash};

/// Kafka's numbers of resource types in these requests.
const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const GROUP: i8 = 32;

/// Whether only the address of a broker's schema registry is requested. Like the brokers' own addresses in Metadata, it
/// needs no permission: the registry checks its users itself.
fn is_registry_address(resource: &DescribeConfigsResource) -> bool {
    resource.resource_type == BROKER
        && matches!(resource.configuration_keys.as_deref(), Some([key]) if key == "klamm.registry.listener")
}

/// Whether the resource lists the topics that hold schemas, the deleted ones, or mirrors. A client gets those that it
/// may describe.
fn is_topic_list(kind: i8, name: &str) -> bool {
    use ResourcePermission::{TopicOrVisibleEntries, VisibleEntries};
    name.is_empty()
        && matches!(permission(Operation::DescribeConfigs, kind), VisibleEntries | TopicOrVisibleEntries)
}

/// The topic that a resource `NAME/ID` of the trash describes.
fn topic_of_trash(kind: i8, name: &str) -> Option<&str> {
    name.split_once('/').filter(|_| kind == PrivateResource::Trash.code()).map(|(topic, _)| topic)
}

/// Whether the client may erase the topic `name`, or bring it back or put it aside under each of `new_names`. Another name is like a
/// copy of the records and settings, so it needs the permissions for such a copy.
fn may_change_trash<'a>(
    access: &AccessCheck,
    name: &str,
    mut new_names: impl Iterator<Item = &'a str>,
) -> bool {
    let may = |operation, name| access.allows_all_topics(operation) || access.topic(operation, name);
    let may_copy_to = |new_name| {
        access.topic(Operation::Read, name)
            && access.topic(Operation::DescribeConfigs, name)
            && access.topic(Operation::Write, new_name)
    };
    (access.allows_all_topics(Operation::Delete) || access.topic(Operation::Delete, name))
        && new_names
            .all(|new_name| may(Operation::Create, new_name) && (new_name == name || may_copy_to(new_name)))
}

/// Removes the topics that the client may not describe from a request for counters, and the broker's totals if it
/// may not describe the cluster. No denial is logged, since a console repeats the request every few seconds.
fn limit_traffic(access: &AccessCheck, resource: &mut DescribeConfigsResource) {
    if let Some(keys) = &mut resource.configuration_keys {
        keys.retain(|key| match key.as_str() {
            traffic::BROKER_KEY => {
                access.sees(Operation::Describe, ResourceType::Cluster, ResourcePattern::CLUSTER)
            }
            topic => access.sees_topic(topic),
        });
    }
}

/// What a resource needs that is neither a topic nor a group.
fn permission(operation: Operation, kind: i8) -> ResourcePermission {
    match PrivateResource::from_code(kind) {
        Some(private) if operation == Operation::DescribeConfigs => private.describe_permission(),
        Some(private) => private.alter_permission(),
        None => ResourcePermission::ClusterConfigs,
    }
}

/// `new_names` are those under which a change of the trash brings a topic back, or the keys of a recovery.
fn is_allowed<'a>(
    access: &AccessCheck,
    operation: Operation,
    kind: i8,
    name: &str,
    new_names: impl Iterator<Item = &'a str>,
) -> bool {
    match permission(operation, kind) {
        _ if kind == TOPIC => access.topic(operation, name),
        _ if kind == GROUP => access.group(operation, name),
        ResourcePermission::ClusterConfigs => access.cluster(operation),
        ResourcePermission::DescribeCluster => access.cluster(Operation::Describe),
        ResourcePermission::AlterCluster => access.cluster(Operation::Alter),
        ResourcePermission::DescribeTopic => access.topic(Operation::Describe, name),
        ResourcePermission::DescribeGroup => access.group(Operation::Describe, name),
        ResourcePermission::VisibleEntries | ResourcePermission::VisibleKeys => {
            topic_of_trash(kind, name).is_none_or(|topic| access.topic(Operation::Describe, topic))
        }
        ResourcePermission::TopicOrVisibleEntries => {
            name.is_empty() || access.topic(Operation::Describe, name)
        }
        // Backups wait until a topic that is marked as holding schemas is copied. So marking a new topic
        // needs a permission on the cluster, besides the permission to write to the topic.
        ResourcePermission::WriteSchemas => {
            let is_known = registry_facts::topics(&access.cluster, &access.image).contains(name);
            access.topic(Operation::Write, name) && (is_known || access.cluster(operation))
        }
        ResourcePermission::CopyTopic => {
            let may =
                |operation, name: &str| access.allows_all_topics(operation) || access.topic(operation, name);
            // A reader alone must not undo a deletion that was meant.
            access.topic(Operation::Read, name)
                && may(Operation::Delete, name)
                && new_names.take(1).all(|new_name| {
                    may(Operation::Create, new_name) && access.topic(Operation::Read, new_name)
                })
        }
        ResourcePermission::DeleteTopic => may_change_trash(access, name, new_names),
    }
}

/// The error for a denied resource of this type.
fn code_of(kind: i8) -> i16 {
    use ResourcePermission::{CopyTopic, DeleteTopic, DescribeTopic, WriteSchemas};
    let is_of_topic = |operation| {
        matches!(permission(operation, kind), DescribeTopic | WriteSchemas | DeleteTopic | CopyTopic)
    };
    match kind {
        TOPIC => TOPIC_DENIED,
        GROUP => GROUP_DENIED,
        _ if permission(Operation::DescribeConfigs, kind) == ResourcePermission::DescribeGroup => {
            GROUP_DENIED
        }
        _ if is_of_topic(Operation::DescribeConfigs) || is_of_topic(Operation::AlterConfigs) => TOPIC_DENIED,
        _ => CLUSTER_DENIED,
    }
}

impl Authorize for DescribeConfigsRequest {
    fn authorize(&mut self, access: &Arc<AccessCheck>) -> Decision<DescribeConfigsResponse> {
        let denied = remove_denied(&mut self.resources, |one| {
            is_registry_address(one)
                || is_allowed(
                    access,
                    Operation::DescribeConfigs,
                    one.resource_type,
                    &one.resource_name,
                    one.configuration_keys.iter().flatten().map(String::as_str),
                )
        });
        for one in &mut self.resources {
            if permission(Operation::DescribeConfigs, one.resource_type) == ResourcePermission::VisibleKeys {
                limit_traffic(access, one);
            }
        }
        let lists_topics =
            self.resources.iter().any(|one| is_topic_list(one.resource_type, &one.resource_name));
        let hides_acls =
            self.resources.iter().any(|one| topic_of_trash(one.resource_type, &one.resource_name).is_some())
                && !access.sees_cluster();
        if denied.is_empty() && !lists_topics && !hides_acls {
            return Decision::Allowed;
        }
        let access = Arc::clone(access);
        Decision::partly(move |response: &mut DescribeConfigsResponse| {
            for list in
                response.results.iter_mut().filter(|one| is_topic_list(one.resource_type, &one.resource_name))
            {
                let is_trash = list.resource_type == PrivateResource::Trash.code();
                list.configs.retain(|entry| {
                    (is_trash && entry.name == trash::RETENTION) || access.sees_topic(&entry.name)
                });
            }
            for one in &mut response.results {
                if hides_acls && topic_of_trash(one.resource_type, &one.resource_name).is_some() {
                    one.configs.retain(|entry| !entry.name.starts_with("acl."));
                }
            }
            response.results.extend(denied.into_iter().map(|one| DescribeConfigsResult {
                error_code: code_of(one.resource_type),
                error_message: message(code_of(one.resource_type)),
                resource_type: one.resource_type,
                resource_name: one.resource_name,
                ..DescribeConfigsResult::default()
            }));
        })
    }
}

/// The state of a stopped mirror cannot change, so a tool may send it back among the topic's other settings.
fn has_stopped(access: &AccessCheck, topic: &str) -> bool {
    let mirror = TopicName::new(topic).ok().and_then(|name| access.image.mirror(&name));
    mirror.is_some_and(|mirror| mirror.state == MirrorState::Stopped)
}

macro_rules! alter {
    ($($request:ident $response:ident $module:ident;)*) => {
        $(impl Authorize for $request {
            fn authorize(&mut self, access: &Arc<AccessCheck>) -> Decision<$response> {
                let denied = remove_denied(&mut self.resources, |one| {
                    let values = |key: &'static str| {
                        let entries = one.configs.iter().filter(move |config| config.name == key);
                        entries.filter_map(|config| config.value.as_deref())
                    };
                    // The handler refuses a second entry with a new name.
                    let new_name = values(trash::UNDELETE).next();
                    let displaced = new_name.filter(|_| values(trash::ASIDE).next().is_some());
                    let kind = one.resource_type;
                    is_allowed(access, Operation::AlterConfigs, kind, &one.resource_name, values(trash::UNDELETE))
                        && displaced.is_none_or(|name| may_change_trash(access, name, values(trash::ASIDE)))
                });
                let mirrors = remove_denied(&mut self.resources, |one| {
                    let is_of_mirror =
                        one.configs.iter().any(|config| [MIRROR_SOURCE, MIRROR_STATE].contains(&config.name.as_str()));
                    !is_of_mirror || has_stopped(access, &one.resource_name) || access.cluster(Operation::Alter)
                });
                let denied = denied.into_iter().map(|one| (code_of(one.resource_type), one));
                let denied: Vec<_> = denied.chain(mirrors.into_iter().map(|one| (CLUSTER_DENIED, one))).collect();
                // The controller checks the ACLs of the deleted topic, since this broker's image may be old.
                for one in self.resources.iter_mut().filter(|one| one.resource_type == PrivateResource::Trash.code()) {
                    if let Some(mut entry) = one.configs.iter().find(|config| config.name == trash::UNDELETE).cloned()
                        && !access.sees(Operation::Alter, ResourceType::Cluster, ResourcePattern::CLUSTER)
                    {
                        entry.name = trash::RESTRICTED.to_owned();
                        entry.value = Some("true".to_owned());
                        one.configs.push(entry);
                    }
                }
                Decision::without(denied, |response: &mut $response, denied| {
                    response.responses.extend(denied.into_iter().map(|(code, one)| {
                        $module::AlterConfigsResourceResponse {
                            error_code: code,
                            error_message: message(code),
                            resource_type: one.resource_type,
                            resource_name: one.resource_name,
                        }
                    }));
                })
            }
        })*
    };
}

alter! {
    AlterConfigsRequest AlterConfigsResponse alter_configs_response;
    IncrementalAlterConfigsRequest IncrementalAlterConfigsResponse incremental_alter_configs_response;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_private_types_keep_their_released_numbers_and_errors() {
        let all = |is_wanted: fn(i8) -> bool| Vec::from_iter((0..=i8::MAX).filter(|kind| is_wanted(*kind)));
        let private = all(|kind| PrivateResource::from_code(kind).is_some());
        assert_eq!(
            private,
            [107, 108, 109, 110, 111, 112, 115, 117, 118, 119, 120, 121, 122, 123, 125, 126, 127]
        );
        assert_eq!(all(|kind| code_of(kind) == TOPIC_DENIED), [TOPIC, 110, 112, 115, 125]);
        assert_eq!(all(|kind| is_topic_list(kind, "")), [112, 115, 118, 119]);
    }

    #[test]
    fn only_the_address_of_the_registry_needs_no_permission() {
        let is_free = |resource_type, keys: Option<&[&str]>| {
            let configuration_keys = keys.map(|keys| keys.iter().map(ToString::to_string).collect());
            let resource_name = "1".to_owned();
            is_registry_address(&DescribeConfigsResource { resource_type, resource_name, configuration_keys })
        };
        let listener = "klamm.registry.listener";
        assert!(is_free(BROKER, Some(&[listener])));
        assert!(!is_free(TOPIC, Some(&[listener])));
        assert!(!is_free(BROKER, Some(&[listener, "log.dirs"])));
        assert!(!is_free(BROKER, Some(&["log.dirs"])));
        assert!(!is_free(BROKER, Some(&[])));
        assert!(!is_free(BROKER, None));
    }
}
