//! Client quotas.

use std::collections::BTreeMap;

use klamm_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use klamm_protocol::messages::describe_client_quotas_request::ComponentData;
use klamm_protocol::messages::{AlterClientQuotasRequest, DescribeClientQuotasRequest};
use klamm_security::quota::QuotaEntity;

use super::SecurityAdmin;
use crate::error::{ApiError, ClientError};

impl SecurityAdmin<'_> {
    /// All quotas, by entity and key.
    pub async fn list_quotas(&self) -> Result<BTreeMap<QuotaEntity, BTreeMap<String, f64>>, ClientError> {
        self.describe_quotas(DescribeClientQuotasRequest::default()).await
    }

    /// The quotas that are set for exactly this entity, by key.
    pub async fn quotas_of(&self, entity: &QuotaEntity) -> Result<BTreeMap<String, f64>, ClientError> {
        let components = entity.parts().map(|(entity_type, name)| ComponentData {
            entity_type: entity_type.name().to_owned(),
            // Kafka's numbers are 0 for a name and 1 for the default.
            match_type: i8::from(name.is_none()),
            r#match: name.map(str::to_owned),
        });
        let request = DescribeClientQuotasRequest { components: components.collect(), strict: true };
        Ok(self.describe_quotas(request).await?.remove(entity).unwrap_or_default())
    }

    async fn describe_quotas(
        &self,
        request: DescribeClientQuotasRequest,
    ) -> Result<BTreeMap<QuotaEntity, BTreeMap<String, f64>>, ClientError> {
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
