//! AlterClientQuotas (49): sets and removes quotas. Each entity succeeds or fails on its own (KIP-546).

use std::collections::BTreeMap;
use std::sync::Arc;

use klamm_pb::metadata::v1::ResourceType as StoredType;
use klamm_protocol::messages::alter_client_quotas_request::EntryData as Alteration;
use klamm_protocol::messages::alter_client_quotas_response::{EntityData, EntryData};
use klamm_protocol::messages::{AlterClientQuotasRequest, AlterClientQuotasResponse};
use klamm_protocol::{ErrorCode, VersionRange};
use klamm_security::quota::QuotaEntity;

use crate::dispatch::context::RequestContext;
use crate::dispatch::table::{Handler, PendingResponse, Response};
use crate::handlers::cluster::Cluster;
use crate::handlers::cluster::controller_request::{ApiError, code_and_message};
use crate::handlers::security::change::{Changes, change};

pub(crate) struct AlterClientQuotasHandler {
    cluster: Arc<Cluster>,
}

impl AlterClientQuotasHandler {
    pub(crate) fn new(cluster: Arc<Cluster>) -> Self {
        Self { cluster }
    }
}

impl Handler for AlterClientQuotasHandler {
    type Request = AlterClientQuotasRequest;

    const VERSIONS: VersionRange = AlterClientQuotasRequest::VERSIONS;

    fn handle(
        &self,
        _: RequestContext,
        request: AlterClientQuotasRequest,
    ) -> PendingResponse<AlterClientQuotasResponse> {
        let cluster = self.cluster.clone();
        PendingResponse::later(async move {
            let entries = alter(&cluster, request).await;
            Response::Message(AlterClientQuotasResponse { throttle_time_ms: 0, entries })
        })
    }
}

async fn alter(cluster: &Arc<Cluster>, request: AlterClientQuotasRequest) -> Vec<EntryData> {
    let mut changes = Changes::new();
    let checked: Vec<_> = request.entries.iter().map(|alteration| add(&mut changes, alteration)).collect();
    if request.validate_only {
        changes.clear();
    }
    let names: Vec<String> = changes.keys().cloned().collect();
    let mut outcomes: BTreeMap<_, _> =
        names.into_iter().zip(change(cluster, StoredType::Quota, changes).await).collect();
    let outcomes = checked.into_iter().map(|name| outcomes.remove(&name?).unwrap_or(Ok(())));
    request.entries.iter().zip(outcomes).map(|(alteration, outcome)| result(alteration, outcome)).collect()
}

/// Adds a valid alteration to `changes`, and returns the name under which it is there.
fn add(changes: &mut Changes, alteration: &Alteration) -> Result<String, ApiError> {
    let parts = alteration.entity.iter().map(|part| (part.entity_type.as_str(), part.entity_name.as_deref()));
    let entity = QuotaEntity::new(parts).map_err(invalid)?;
    let mut values = BTreeMap::new();
    for operation in &alteration.ops {
        let value = (!operation.remove).then_some(operation.value);
        entity.check(&operation.key, value).map_err(invalid)?;
        if values.insert(operation.key.clone(), value.map(|value| value.to_string())).is_some() {
            return Err(invalid(format!("{} is named twice", operation.key)));
        }
    }
    let name = entity.stored_name();
    if changes.contains_key(&name) {
        return Err(invalid("the entity is named twice"));
    }
    changes.insert(name.clone(), values.into_iter().collect());
    Ok(name)
}

fn invalid(reason: impl ToString) -> ApiError {
    ApiError::new(ErrorCode::InvalidRequest, reason.to_string())
}

pub(crate) fn result(alteration: &Alteration, outcome: Result<(), ApiError>) -> EntryData {
    let (error_code, error_message) = code_and_message(outcome);
    let entity = alteration.entity.iter().map(|part| EntityData {
        entity_type: part.entity_type.clone(),
        entity_name: part.entity_name.clone(),
    });
    EntryData { error_code, error_message, entity: entity.collect() }
}
