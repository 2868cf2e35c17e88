//! Client quotas: to whom they apply, how the metadata stores them, and which one a client gets.
//!
//! The quotas of an entity are the settings of one metadata resource, with a name such as
//! `user=alice,client-id`. A type without a name is the default for that type.

mod usage;

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;

use klamm_metadata::{ConfigResource, MetadataImage};

pub use usage::{QuotaWindow, SampledRate, TokenBucket};

/// What a quota limits.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum QuotaKind {
    ProducerBytes,
    ConsumerBytes,
    RequestTime,
    ControllerMutations,
    Connections,
}

impl QuotaKind {
    pub const ALL: [Self; 5] = [
        Self::ProducerBytes,
        Self::ConsumerBytes,
        Self::RequestTime,
        Self::ControllerMutations,
        Self::Connections,
    ];

    /// Kafka's name of the quota.
    pub const fn key(self) -> &'static str {
        match self {
            Self::ProducerBytes => "producer_byte_rate",
            Self::ConsumerBytes => "consumer_byte_rate",
            Self::RequestTime => "request_percentage",
            Self::ControllerMutations => "controller_mutation_rate",
            Self::Connections => "connection_creation_rate",
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum EntityType {
    User,
    ClientId,
    Ip,
}

impl EntityType {
    pub const fn name(self) -> &'static str {
        match self {
            Self::User => "user",
            Self::ClientId => "client-id",
            Self::Ip => "ip",
        }
    }

    pub fn from_name(name: &str) -> Result<Self, QuotaError> {
        let known = [Self::User, Self::ClientId, Self::Ip].into_iter().find(|known| known.name() == name);
        known.ok_or(QuotaError::UnknownType)
    }
}

/// Why an entity or a quota is invalid.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum QuotaError {
    #[error("the entity type must be user, client-id or ip")]
    UnknownType,
    #[error("an entity is a user, a client id, one of each, or an IP address")]
    Combination,
    #[error("the name of an entity must not be empty")]
    EmptyName,
    #[error("the name of an ip entity must be an IP address")]
    NoAddress,
    #[error(
        "users and client ids have the quotas producer_byte_rate, consumer_byte_rate, request_percentage and \
         controller_mutation_rate; IP addresses have connection_creation_rate"
    )]
    UnknownKey,
    #[error("{} must be greater than 0", .0.key())]
    NotPositive(QuotaKind),
    #[error("{} must be a whole number", .0.key())]
    Fractional(QuotaKind),
}

/// The clients to which quotas apply. The name `None` is the default of its type.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct QuotaEntity(BTreeMap<EntityType, Option<String>>);

impl QuotaEntity {
    /// From entity types and names, as requests have them.
    pub fn new<'a>(parts: impl IntoIterator<Item = (&'a str, Option<&'a str>)>) -> Result<Self, QuotaError> {
        let mut entity = BTreeMap::new();
        for (entity_type, name) in parts {
            let entity_type = EntityType::from_name(entity_type)?;
            let name = match (entity_type, name) {
                (_, Some("")) => return Err(QuotaError::EmptyName),
                (EntityType::Ip, Some(name)) => Some(canonical_address(name).ok_or(QuotaError::NoAddress)?),
                (_, name) => name.map(str::to_owned),
            };
            if entity.insert(entity_type, name).is_some() {
                return Err(QuotaError::Combination);
            }
        }
        let is_mixed = entity.len() > 1 && entity.contains_key(&EntityType::Ip);
        if entity.is_empty() || is_mixed { Err(QuotaError::Combination) } else { Ok(Self(entity)) }
    }

    pub fn parts(&self) -> impl ExactSizeIterator<Item = (EntityType, Option<&str>)> {
        self.0.iter().map(|(entity_type, name)| (*entity_type, name.as_deref()))
    }

    /// Checks that this entity can have the quota `key`, and its value unless it is removed.
    pub fn check(&self, key: &str, value: Option<f64>) -> Result<(), QuotaError> {
        let is_address = self.0.contains_key(&EntityType::Ip);
        let fits = |kind: &QuotaKind| kind.key() == key && (*kind == QuotaKind::Connections) == is_address;
        let kind = QuotaKind::ALL.into_iter().find(fits).ok_or(QuotaError::UnknownKey)?;
        let is_whole = !matches!(kind, QuotaKind::RequestTime | QuotaKind::ControllerMutations);
        match value {
            Some(value) if !value.is_finite() || value <= 0.0 => Err(QuotaError::NotPositive(kind)),
            Some(value) if is_whole && value.fract() != 0.0 => Err(QuotaError::Fractional(kind)),
            _ => Ok(()),
        }
    }

    /// The name of the metadata resource.
    pub fn stored_name(&self) -> String {
        stored_name(self.parts())
    }

    fn from_stored_name(stored: &str) -> Option<Self> {
        let part = |part: &str| {
            let mut halves = part.splitn(2, '=');
            let entity_type = EntityType::from_name(halves.next()?).ok()?;
            Some((entity_type, halves.next().map(|name| name.replace("%2C", ",").replace("%25", "%"))))
        };
        stored.split(',').map(part).collect::<Option<_>>().map(Self)
    }

    /// All entities with their quotas by key.
    pub fn all(image: &MetadataImage) -> impl Iterator<Item = (Self, Vec<(&str, f64)>)> {
        let resources = image.configs.resources_from(&ConfigResource::Quota(String::new()));
        resources.filter_map(|(resource, quotas)| {
            let ConfigResource::Quota(name) = resource else { return None };
            let quotas = quotas.iter().filter_map(|(key, value)| Some((key.as_str(), value.parse().ok()?)));
            Some((Self::from_stored_name(name)?, quotas.collect()))
        })
    }
}

impl fmt::Display for QuotaEntity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = self
            .parts()
            .map(|(entity_type, name)| format!("{}={}", entity_type.name(), name.unwrap_or("<default>")));
        f.write_str(&parts.collect::<Vec<_>>().join(" "))
    }
}

/// One text for all spellings of an IP address.
pub fn canonical_address(text: &str) -> Option<String> {
    text.parse::<IpAddr>().ok().map(|address| address.to_canonical().to_string())
}

fn stored_name<'a>(parts: impl IntoIterator<Item = (EntityType, Option<&'a str>)>) -> String {
    let mut stored = String::with_capacity(64);
    for (entity_type, name) in parts {
        if !stored.is_empty() {
            stored.push(',');
        }
        stored.push_str(entity_type.name());
        stored.extend(name.map(|_| '='));
        for character in name.unwrap_or_default().chars() {
            match character {
                '%' => stored.push_str("%25"),
                ',' => stored.push_str("%2C"),
                other => stored.push(other),
            }
        }
    }
    stored
}

/// A limit, and the clients that share it: those with this user and this client id, where `None` means any.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Quota<'a> {
    pub limit: f64,
    pub user: Option<&'a str>,
    pub client_id: Option<&'a str>,
}

/// The quotas of a client, one for each of `kinds`. The most specific entity wins, and users come before
/// client ids. An entity may name the user as ACLs do, since `User:alice` would otherwise limit no client.
pub fn of_client<'a, const N: usize>(
    image: &MetadataImage,
    kinds: [QuotaKind; N],
    user: &'a str,
    client_id: &'a str,
) -> [Option<Quota<'a>>; N] {
    let principal = format!("User:{user}");
    let users = [Some(user), Some(&principal), None].map(|name| Some((EntityType::User, name)));
    let clients = [Some(client_id), None].map(|name| Some((EntityType::ClientId, name)));
    let mut found = [None; N];
    for of_user in users.into_iter().chain([None]) {
        for of_client in clients.into_iter().chain([None]) {
            let resource = ConfigResource::Quota(stored_name(of_user.into_iter().chain(of_client)));
            let Some(quotas) = image.configs.resource(&resource) else { continue };
            for (quota, kind) in found.iter_mut().zip(kinds).filter(|(quota, _)| quota.is_none()) {
                let limit = quotas.get(kind.key()).and_then(|limit| limit.parse().ok());
                *quota = limit.map(|limit| Quota {
                    limit,
                    user: of_user.and(Some(user)),
                    client_id: of_client.and(Some(client_id)),
                });
            }
        }
    }
    found
}

/// How many connections per second an address may open.
pub fn of_address(image: &MetadataImage, address: IpAddr) -> Option<f64> {
    let address = address.to_canonical().to_string();
    [Some(address.as_str()), None].into_iter().find_map(|name| {
        let resource = ConfigResource::Quota(stored_name([(EntityType::Ip, name)]));
        image.configs.value(&resource, QuotaKind::Connections.key())?.parse().ok()
    })
}

#[cfg(test)]
mod tests {
    use klamm_metadata::{MetadataDelta, MetadataProvenance, MetadataRecord};

    use super::*;

    fn set(image: MetadataImage, entity: &str, limit: Option<f64>) -> MetadataImage {
        let (resource, key) = (ConfigResource::Quota(entity.to_owned()), "producer_byte_rate".to_owned());
        let mut delta = MetadataDelta::new(image);
        delta
            .replay(&MetadataRecord::ConfigChanged {
                resource,
                key,
                value: limit.map(|limit| limit.to_string()),
            })
            .unwrap();
        delta.apply(MetadataProvenance::EMPTY)
    }

    #[test]
    fn the_most_specific_quota_applies() {
        let order = "user=a,client-id=c user=a,client-id user=a user=User:a,client-id=c user=User:a,client-id user=User:a \
                     user,client-id=c user,client-id user client-id=c client-id";
        let entities = order.split(' ').zip((1..).map(f64::from));
        let mut image = entities
            .clone()
            .fold(MetadataImage::empty(), |image, (entity, limit)| set(image, entity, Some(limit)));
        for (entity, limit) in entities {
            assert!(image.configs.has_quotas());
            let (user, client_id) =
                (entity.contains("user").then_some("a"), entity.contains("client").then_some("c"));
            let found = of_client(&image, [QuotaKind::ProducerBytes, QuotaKind::RequestTime], "a", "c");
            assert_eq!(found, [Some(Quota { limit, user, client_id }), None]);
            image = set(image, entity, None);
        }
        assert!(!image.configs.has_quotas());
    }

    #[test]
    fn any_name_survives_its_stored_form() {
        for name in ["CN=a,OU=b", "a,client-id", "%2C", "%252C,", "="] {
            let entity = QuotaEntity::new([("client-id", None), ("user", Some(name))]).unwrap();
            assert_eq!(QuotaEntity::from_stored_name(&entity.stored_name()), Some(entity));
        }
    }

    #[test]
    fn invalid_entities_and_values_are_rejected() {
        for (parts, error) in [
            (vec![], QuotaError::Combination),
            (vec![("user", None), ("user", None)], QuotaError::Combination),
            (vec![("user", None), ("ip", None)], QuotaError::Combination),
            (vec![("group", None)], QuotaError::UnknownType),
            (vec![("user", Some(""))], QuotaError::EmptyName),
            (vec![("ip", Some("host"))], QuotaError::NoAddress),
        ] {
            assert_eq!(QuotaEntity::new(parts), Err(error));
        }
        let user = QuotaEntity::new([("user", None)]).unwrap();
        assert_eq!(user.check("request_percentage", Some(0.5)), Ok(()));
        assert_eq!(user.check("connection_creation_rate", None), Err(QuotaError::UnknownKey));
        for value in [0.0, -1.0, 0.5, f64::NAN, f64::INFINITY] {
            assert!(user.check("producer_byte_rate", Some(value)).is_err(), "{value}");
        }
    }
}
