//! `kafka-configs.sh` for the quotas of users, clients and ips.

use std::io::Write;

use klamm_client::{Admin, ConfigOperation, EntityType, QuotaEntity, SecurityAdmin};
use klamm_config::java_double;

use super::Stopped;
use super::selection::{Name, Part};
use crate::kafka::Ended;

/// The type of entities with quotas that Kafka's tool calls `kind`.
pub(super) fn entity_type(kind: &str) -> Option<EntityType> {
    match kind {
        "users" => Some(EntityType::User),
        "clients" => Some(EntityType::ClientId),
        "ips" => Some(EntityType::Ip),
        _ => None,
    }
}

/// Prints the quotas of the entities that have exactly these parts.
pub(super) async fn describe(admin: &Admin, parts: &[Part<'_>], out: &mut impl Write) -> Result<(), Stopped> {
    let is_selected = |(of, name): (EntityType, Option<&str>)| {
        let name = name.map_or(Name::Default, Name::Given);
        parts.iter().any(|(kind, wanted)| entity_type(kind) == Some(of) && [Name::All, name].contains(wanted))
    };
    for (entity, quotas) in SecurityAdmin::new(admin).list_quotas().await? {
        if entity.parts().len() != parts.len() || !entity.parts().all(is_selected) {
            continue;
        }
        let names = entity.parts().map(|(of, name)| {
            let of = if of == EntityType::User { "user-principal" } else { of.name() };
            name.map_or_else(|| format!("the default {of}"), |name| format!("{of} '{name}'"))
        });
        let names: Vec<_> = names.collect();
        let quotas: Vec<_> =
            quotas.iter().map(|(key, value)| format!("{key}={}", java_double(*value))).collect();
        writeln!(out, "Quota configs for {} are {}", names.join(", "), quotas.join(", "))?;
    }
    Ok(())
}

/// A change of one entity's quotas.
pub(super) struct Change {
    entity: QuotaEntity,
    quotas: Vec<(String, Option<f64>)>,
}

impl Change {
    pub(super) fn new(parts: &[Part<'_>], changes: &[(String, ConfigOperation)]) -> Result<Self, Ended> {
        let named = parts.iter().filter_map(|(kind, name)| {
            let name = if let Name::Given(name) = name { Some(*name) } else { None };
            Some((entity_type(kind)?.name(), name))
        });
        let entity = QuotaEntity::new(named).map_err(|error| Ended::err(error.to_string()))?;
        let mut quotas = Vec::new();
        for (key, operation) in changes {
            // Check the key first: the value of a misspelled SCRAM mechanism is a password.
            entity.check(key, None).map_err(|error| Ended::err(format!("Invalid config {key}: {error}")))?;
            let value = match operation {
                ConfigOperation::Set(text) => Some(text.trim().parse().map_err(|_| {
                    Ended::err(format!("Cannot parse quota configuration value for {key}: {text}"))
                })?),
                _ => None,
            };
            quotas.push((key.clone(), value));
        }
        Ok(Self { entity, quotas })
    }

    pub(super) async fn apply(self, admin: &Admin) -> Result<(), Stopped> {
        Ok(SecurityAdmin::new(admin).alter_quotas(&self.entity, &self.quotas).await?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_written_as_in_java() {
        let written = [1024.0, 0.5, 1e7, 10_485_760.0].map(java_double);
        assert_eq!(written, ["1024.0", "0.5", "1.0E7", "1.048576E7"]);
    }
}
