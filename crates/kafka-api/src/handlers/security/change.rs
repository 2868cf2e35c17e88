//! Changes of users, ACLs, quotas and delegation tokens, which the metadata stores as settings of resources.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use klamm_pb::controller::v1::config_operation::Kind;
use klamm_pb::controller::v1::submit_request::Change;
use klamm_pb::controller::v1::submit_response::Outcome;
use klamm_pb::controller::v1::{AlterConfigs, AlterResource, ConfigOperation};
use klamm_pb::metadata::v1::ResourceType;
use klamm_security::AclBinding;

use crate::handlers::cluster::Cluster;
use crate::handlers::cluster::controller_request::{ApiError, item_result, submit};

/// The time limit for a change. The requests have no field for it.
const TIMEOUT: Duration = Duration::from_secs(30);

/// New values by resource and key; `None` removes one.
pub(crate) type Changes = BTreeMap<String, Vec<(String, Option<String>)>>;

/// Adds ACLs, or removes them if there is no `value`. Returns the result for the pattern of each.
pub(crate) async fn change_acls(
    cluster: &Arc<Cluster>,
    acls: Vec<&AclBinding>,
    value: Option<&str>,
) -> impl Fn(&AclBinding) -> Result<(), ApiError> + use<> {
    let distinct: BTreeSet<_> =
        acls.iter().map(|acl| (acl.pattern.stored_name(), acl.entry.stored_key())).collect();
    let mut changes = Changes::new();
    for (resource, key) in distinct {
        changes.entry(resource).or_default().push((key, value.map(str::to_owned)));
    }
    let resources: Vec<String> = changes.keys().cloned().collect();
    let outcomes = change(cluster, ResourceType::Acls, changes).await;
    let outcomes: BTreeMap<_, _> = resources.into_iter().zip(outcomes).collect();
    move |acl: &AclBinding| {
        let outcome = outcomes.get(&acl.pattern.stored_name()).cloned();
        outcome.unwrap_or_else(|| Err(ApiError::unexpected_outcome()))
    }
}

/// Changes settings of resources of one type. Returns the result of each resource, in their order.
pub(crate) async fn change(
    cluster: &Arc<Cluster>,
    resource_type: ResourceType,
    changes: Changes,
) -> Vec<Result<(), ApiError>> {
    let count = changes.len();
    if count == 0 {
        return Vec::new();
    }
    let operation = |(key, value): (String, Option<String>)| {
        let kind = if value.is_some() { Kind::Set } else { Kind::Delete };
        ConfigOperation { kind: kind.into(), key, value }
    };
    let resources = changes.into_iter().map(|(resource_name, changes)| AlterResource {
        resource_type: resource_type.into(),
        resource_name,
        operations: changes.into_iter().map(operation).collect(),
        replace_all: false,
    });
    let change = AlterConfigs { resources: resources.collect(), validate_only: false };
    match submit(cluster, Change::AlterConfigs(change), TIMEOUT).await {
        Ok(Outcome::AlterConfigs(outcome)) if outcome.resources.len() == count => {
            outcome.resources.into_iter().map(|resource| item_result(resource.refusal)).collect()
        }
        Ok(_) => vec![Err(ApiError::unexpected_outcome()); count],
        Err(error) => vec![Err(error); count],
    }
}
