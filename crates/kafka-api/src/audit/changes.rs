//! Which requests are administrative changes, and what the audit log says about each.
//!
//! Values of settings, credentials and HMACs are left out, since they may be secret.

use std::any::Any;
use std::fmt::Display;

use klamm_protocol::PrivateResource;
use klamm_protocol::messages::create_acls_request::AclCreation;
use klamm_protocol::messages::delete_acls_request::DeleteAclsFilter;
use klamm_protocol::messages::*;
use klamm_security::{Operation, PatternType, Permission, ResourceType};

use super::shortened;

/// How many resources of one request are listed.
pub(super) const RESOURCES_MAX: usize = 1_000;

macro_rules! changes {
    (|$request:ident| $($kind:ident $(unless $dry_run:ident)? => $resources:expr;)*) => {
        /// The resources that `request` asks to change; `None` if it is not a change.
        pub(super) fn resources(request: &dyn Any) -> Option<Vec<String>> {
            $(if let Some($request) = request.downcast_ref::<$kind>()$(.filter(|request| !request.$dry_run))? {
                return Some(listed($resources));
            })*
            None
        }
    };
}

changes! { |request|
    CreateTopicsRequest unless validate_only => request.topics.iter().map(|topic| {
        let source = topic.configs.iter().find(|config| config.name == klamm_types::RECOVERY_SOURCE);
        match source.and_then(|config| config.value.as_ref()) {
            Some(id) => format!("{}, which recovers the topic {id}", topic.name),
            None => topic.name.clone(),
        }
    });
    CreatePartitionsRequest unless validate_only => request.topics.iter().map(|topic| &topic.name);
    DeleteTopicsRequest => request.topic_names.iter().cloned().chain(request.topics.iter().map(|topic| {
        topic.name.clone().unwrap_or_else(|| klamm_types::TopicId::from(topic.topic_id).to_string())
    }));
    DeleteRecordsRequest => request.topics.iter().map(|topic| &topic.name);
    AlterConfigsRequest unless validate_only => request.resources.iter().map(|of| {
        settings(of.resource_type, &of.resource_name, of.configs.iter().map(|config| &config.name))
    });
    IncrementalAlterConfigsRequest unless validate_only => request.resources.iter().map(|of| match of.resource_type {
        kind if kind == PrivateResource::Trash.code() => trash_change(of),
        kind => settings(kind, &of.resource_name, of.configs.iter().map(|config| &config.name)),
    });
    CreateAclsRequest => request.creations.iter().map(created_acl);
    DeleteAclsRequest => request.filters.iter().map(acl);
    AlterUserScramCredentialsRequest => request.upsertions.iter().map(|user| format!("set {}", user.name))
        .chain(request.deletions.iter().map(|user| format!("delete {}", user.name)));
    AlterClientQuotasRequest unless validate_only => request.entries.iter().map(quotas);
    CreateDelegationTokenRequest => request.owner_principal_name.iter().filter(|name| !name.is_empty());
    RenewDelegationTokenRequest => [format!("period of {} ms", request.renew_period_ms)];
    ExpireDelegationTokenRequest => [format!("period of {} ms", request.expiry_time_period_ms)];
    DeleteGroupsRequest => &request.groups_names;
    InitializeShareGroupStateRequest => [&request.group_id];
    WriteShareGroupStateRequest => [&request.group_id];
    DeleteShareGroupStateRequest => [&request.group_id];
    AlterShareGroupOffsetsRequest => [&request.group_id];
    DeleteShareGroupOffsetsRequest => [&request.group_id];
    OffsetDeleteRequest => [&request.group_id];
    ElectLeadersRequest => [if request.election_type == 0 { "preferred election" } else { "unclean election" }]
        .into_iter().chain(request.topic_partitions.iter().flatten().map(|topic| topic.topic.as_str()));
    AlterPartitionReassignmentsRequest => request.topics.iter().map(|topic| &topic.name);
    AlterReplicaLogDirsRequest => request.dirs.iter().flat_map(|dir| {
        dir.topics.iter().map(move |topic| format!("{} to {}", topic.name, shortened(&dir.path)))
    });
    UpdateFeaturesRequest unless validate_only => request.feature_updates.iter().map(|update| {
        format!("{}={}", update.feature, update.max_version_level)
    });
    AddRaftVoterRequest => [request.voter_id];
    RemoveRaftVoterRequest => [request.voter_id];
    UnregisterBrokerRequest => [request.broker_id];
    UnregisterControllerRequest => [request.controller_id];
    WriteTxnMarkersRequest => request.markers.iter().map(|marker| format!("producer {}", marker.producer_id));
}

/// The group whose offsets an administrator's tool sets. A consumer that assigns its own partitions sends the
/// same request every few seconds, so only the client id tells them apart.
pub(super) fn reset_group(request: &dyn Any, client_id: Option<&str>) -> Option<Vec<String>> {
    let request = request.downcast_ref::<OffsetCommitRequest>()?;
    let client_id = client_id.filter(|_| request.member_id.is_empty())?;
    let is_tool = matches!(client_id, "klamm-cli" | "klamm-console") || client_id.starts_with("adminclient-");
    is_tool.then(|| listed([&request.group_id]))
}

fn listed(resources: impl IntoIterator<Item = impl Display>) -> Vec<String> {
    let mut resources = resources.into_iter();
    let first = resources.by_ref().take(RESOURCES_MAX);
    let mut listed: Vec<_> = first.map(|resource| shortened(&resource.to_string()).to_owned()).collect();
    if let more @ 1.. = resources.count() {
        listed.push(format!("and {more} more"));
    }
    listed
}

fn settings<'a>(resource_type: i8, name: &str, keys: impl Iterator<Item = &'a String>) -> String {
    let kind = match resource_type {
        2 => "topic",
        4 => "broker",
        8 => "broker-logger",
        16 => "client-metrics",
        32 => "group",
        117 => "object-store",
        122 => "stray-logs",
        _ => "unknown",
    };
    format!("{kind} {name}: {}", listed(keys).join(", "))
}

/// The values of such a change are an id and a name, which are no secrets.
fn trash_change(change: &incremental_alter_configs_request::AlterConfigsResource) -> String {
    let entries =
        change.configs.iter().map(|one| format!("{}={}", one.name, one.value.as_deref().unwrap_or_default()));
    format!("trash {}: {}", change.resource_name, listed(entries).join(", "))
}

fn quotas(entry: &alter_client_quotas_request::EntryData) -> String {
    let entity = entry
        .entity
        .iter()
        .map(|part| format!("{}={}", part.entity_type, part.entity_name.as_deref().unwrap_or("<default>")));
    let quotas = entry
        .ops
        .iter()
        .map(|op| if op.remove { format!("no {}", op.key) } else { format!("{}={}", op.key, op.value) });
    format!("{}: {}", listed(entity).join(" "), listed(quotas).join(", "))
}

fn created_acl(creation: &AclCreation) -> String {
    acl(&DeleteAclsFilter {
        resource_type_filter: creation.resource_type,
        resource_name_filter: Some(creation.resource_name.clone()),
        pattern_type_filter: creation.resource_pattern_type,
        principal_filter: Some(creation.principal.clone()),
        host_filter: Some(creation.host.clone()),
        operation: creation.operation,
        permission_type: creation.permission_type,
    })
}

fn acl(filter: &DeleteAclsFilter) -> String {
    let fields = [
        Permission::from_code(filter.permission_type).map(Permission::name),
        filter.principal_filter.as_deref(),
        filter.host_filter.as_deref(),
        Operation::from_code(filter.operation).map(Operation::name),
        ResourceType::from_code(filter.resource_type_filter).map(ResourceType::name),
        PatternType::from_code(filter.pattern_type_filter).map(PatternType::name),
        filter.resource_name_filter.as_deref(),
    ];
    fields.map(|field| field.unwrap_or("ANY")).join(" ")
}
