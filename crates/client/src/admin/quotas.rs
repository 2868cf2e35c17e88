//! Client quotas.

use std::collections::BTreeMap;

use klamm_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use klamm_protocol::messages::{AlterClientQuotasRequest, DescribeClientQuotasRequest};
use klamm_security::quota::QuotaEntity;

use super::SecurityAdmin;
use crate::error::{ApiError, ClientError};

impl SecurityAdmin<'_> {
    /// All quotas, by entity and key.
    pub async fn list_quotas(&self) -> Result<BTreeMap<QuotaEntity, BTreeMap<String, f64>>, ClientError> {
        let request = DescribeClientQuotasRequest::default();
        let found = self.0.look_up(&request, |answer| {
            ApiError::check(answer.error_code, answer.error_message.as_deref())?;
            Ok(answer.entries.unwrap_or_default())
        });
        let entities = found.await?.into_iter().filter_map(|entry| {
            let parts =
                entry.entity.iter().map(|part| (part.entity_type.as_str(), part.entity_name.as_deref()));
            let quotas = entry.values.into_iter().map(|quota| (quota.key, quota.value));
            Some((QuotaEntity::new(parts).ok()?, quotas.collect()))
        });
        Ok(entities.collect())
    }

    /// Sets quotas of an entity, and removes those without a value.
    pub async fn alter_quotas(
        &self,
        entity: &QuotaEntity,
        quotas: &[(String, Option<f64>)],
    ) -> Result<(), ClientError> {
        self.change_quotas(entity, quotas, false).await
    }

    /// Checks whether [`alter_quotas`](Self::alter_quotas) would succeed.
    pub async fn check_quotas(
        &self,
        entity: &QuotaEntity,
        quotas: &[(String, Option<f64>)],
    ) -> Result<(), ClientError> {
        self.change_quotas(entity, quotas, true).await
    }

    async fn change_quotas(
        &self,
        entity: &QuotaEntity,
        quotas: &[(String, Option<f64>)],
        validate_only: bool,
    ) -> Result<(), ClientError> {
        let parts = entity.parts().map(|(entity_type, name)| EntityData {
            entity_type: entity_type.name().to_owned(),
            entity_name: name.map(str::to_owned),
        });
        let ops = quotas.iter().map(|(key, value)| OpData {
            key: key.clone(),
            value: value.unwrap_or_default(),
            remove: value.is_none(),
        });
        let entries = vec![EntryData { entity: parts.collect(), ops: ops.collect() }];
        for result in self.0.change(&AlterClientQuotasRequest { entries, validate_only }).await?.entries {
            ApiError::check(result.error_code, result.error_message.as_deref())?;
        }
        Ok(())
    }
}
