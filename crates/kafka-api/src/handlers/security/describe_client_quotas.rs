//! DescribeClientQuotas (48): the quotas of the entities that match a filter (KIP-546).

use std::collections::BTreeMap;
use std::sync::Arc;

use klamm_metadata::MetadataImage;
use klamm_protocol::messages::describe_client_quotas_request::ComponentData;
use klamm_protocol::messages::describe_client_quotas_response::{EntityData, EntryData, ValueData};
use klamm_protocol::messages::{DescribeClientQuotasRequest, DescribeClientQuotasResponse};
use klamm_protocol::{ErrorCode, VersionRange};
use klamm_security::quota::{EntityType, QuotaEntity, QuotaError, canonical_address};

use crate::dispatch::context::RequestContext;
use crate::dispatch::table::{Handler, PendingResponse, Response};
use crate::handlers::cluster::Cluster;
use crate::handlers::cluster::controller_request::ApiError;

pub(crate) struct DescribeClientQuotasHandler {
    cluster: Arc<Cluster>,
}

impl DescribeClientQuotasHandler {
    pub(crate) fn new(cluster: Arc<Cluster>) -> Self {
        Self { cluster }
    }
}

impl Handler for DescribeClientQuotasHandler {
    type Request = DescribeClientQuotasRequest;

    const VERSIONS: VersionRange = DescribeClientQuotasRequest::VERSIONS;

    fn handle(
        &self,
        _: RequestContext,
        request: DescribeClientQuotasRequest,
    ) -> PendingResponse<DescribeClientQuotasResponse> {
        let (code, error_message, entries) = match describe(&self.cluster.metadata.image(), request) {
            Ok(entries) => (ErrorCode::None, None, Some(entries)),
            Err(ApiError { code, message }) => (code, message, None),
        };
        PendingResponse::ready(Response::Message(DescribeClientQuotasResponse {
            throttle_time_ms: 0,
            error_code: code.code(),
            error_message,
            entries,
        }))
    }
}

/// The names that a filter accepts for one entity type.
enum NameFilter {
    Exact(String),
    Default,
    Any,
}

impl NameFilter {
    fn accepts(&self, name: Option<&str>) -> bool {
        match self {
            Self::Exact(exact) => name == Some(exact),
            Self::Default => name.is_none(),
            Self::Any => true,
        }
    }
}

fn filters(components: Vec<ComponentData>) -> Result<BTreeMap<EntityType, NameFilter>, ApiError> {
    let invalid = |reason: &str| Err(ApiError::new(ErrorCode::InvalidRequest, reason));
    let mut filters = BTreeMap::new();
    for component in components {
        let entity_type = EntityType::from_name(&component.entity_type)
            .map_err(|error| ApiError::new(ErrorCode::UnsupportedVersion, error.to_string()))?;
        let filter = match (component.match_type, component.r#match) {
            (0, Some(name)) if entity_type == EntityType::Ip => {
                NameFilter::Exact(canonical_address(&name).unwrap_or(name))
            }
            (0, Some(name)) => NameFilter::Exact(name),
            (1, None) => NameFilter::Default,
            (2, None) => NameFilter::Any,
            _ => return invalid("match type 0 needs a name, and match types 1 and 2 take none"),
        };
        if filters.insert(entity_type, filter).is_some()
            || (filters.len() > 1 && filters.contains_key(&EntityType::Ip))
        {
            return invalid(&QuotaError::Combination.to_string());
        }
    }
    Ok(filters)
}

fn describe(image: &MetadataImage, request: DescribeClientQuotasRequest) -> Result<Vec<EntryData>, ApiError> {
    let filters = filters(request.components)?;
    let matching = QuotaEntity::all(image).filter(|(entity, _)| {
        let accepted = entity.parts().filter(|(entity_type, name)| {
            filters.get(entity_type).is_some_and(|filter| filter.accepts(*name))
        });
        accepted.count() == filters.len() && (!request.strict || entity.parts().len() == filters.len())
    });
    let entries = matching.map(|(entity, quotas)| {
        let parts = entity.parts().map(|(entity_type, name)| EntityData {
            entity_type: entity_type.name().to_owned(),
            entity_name: name.map(str::to_owned),
        });
        let values = quotas.into_iter().map(|(key, value)| ValueData { key: key.to_owned(), value });
        EntryData { entity: parts.collect(), values: values.collect() }
    });
    Ok(entries.collect())
}
