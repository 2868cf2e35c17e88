//! Subscriptions, which are settings of the resource type CLIENT_METRICS, and what they ask of a client.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use klamm_config::{DynamicError, Table, ValueError, check_group};
use klamm_coordinator::group::TopicRegex;
use klamm_metadata::{ConfigResource, ConfigurationsImage};
use klamm_protocol::{ErrorCode, Uuid};

use crate::handlers::cluster::controller_request::ApiError;

/// The interval of a client without a subscription. As in Kafka, no subscription makes it longer.
const INTERVAL_DEFAULT_MS: i32 = 300_000;
const ALL_METRICS: &str = "*";
/// The controller stores no longer value, so a longer pattern is not worth parsing.
const PATTERN_BYTES_MAX: usize = i16::MAX as usize;
const SELECTORS: [&str; 6] = [
    "client_id",
    "client_instance_id",
    "client_software_name",
    "client_software_version",
    "client_source_address",
    "client_source_port",
];

type Settings = Arc<BTreeMap<String, String>>;

/// What subscriptions select a client by.
pub(super) struct Client<'a> {
    pub(super) instance_id: Uuid,
    pub(super) client_id: &'a str,
    pub(super) software_name: &'a str,
    pub(super) software_version: &'a str,
    pub(super) address: SocketAddr,
}

/// The union of the subscriptions that select a client.
#[derive(Debug)]
pub(crate) struct Subscription {
    /// The same on all brokers. It changes with the other fields.
    pub(crate) id: i32,
    pub(crate) metrics: Vec<String>,
    pub(crate) interval_ms: i32,
}

/// The subscriptions of a metadata image by name, with compiled patterns.
#[derive(Default)]
pub(super) struct Subscriptions(BTreeMap<String, Arc<Compiled>>);

struct Compiled {
    settings: Settings,
    /// Patterns by the position of their names in [`SELECTORS`]. `None` if a setting is invalid, which selects no
    /// client: earlier versions stored such settings.
    selectors: Option<Vec<(usize, TopicRegex)>>,
}

impl Subscriptions {
    pub(super) fn are_those_of(&self, configs: &ConfigurationsImage) -> bool {
        self.0.iter().map(|(name, compiled)| (name, &compiled.settings)).eq(stored(configs))
    }

    /// The subscriptions of `configs`. Only those that have changed are compiled.
    pub(super) fn updated(&self, configs: &ConfigurationsImage) -> Self {
        let subscriptions = stored(configs).map(|(name, settings)| {
            let known = self.0.get(name).filter(|known| known.settings == *settings).cloned();
            (name.clone(), known.unwrap_or_else(|| Arc::new(Compiled::new(settings))))
        });
        Self(subscriptions.collect())
    }

    pub(super) fn select(&self, client: &Client<'_>) -> Subscription {
        let values = [
            client.client_id,
            &client.instance_id.to_string(),
            client.software_name,
            client.software_version,
            &client.address.ip().to_canonical().to_string(),
            &client.address.port().to_string(),
        ];
        let mut metrics = BTreeSet::new();
        let mut interval_ms = INTERVAL_DEFAULT_MS;
        for compiled in self.0.values().filter(|compiled| compiled.selects(&values)) {
            metrics.extend(items(compiled.setting("metrics")));
            interval_ms = interval_ms.min(compiled.setting("interval.ms").trim().parse().unwrap_or(i32::MAX));
        }
        if metrics.contains(ALL_METRICS) {
            metrics = BTreeSet::from([ALL_METRICS]);
        }
        let metrics: Vec<String> = metrics.into_iter().map(str::to_owned).collect();
        let hashed = format!("{} {interval_ms} {}", client.instance_id, metrics.join(","));
        Subscription { id: crc32c::crc32c(hashed.as_bytes()).cast_signed(), metrics, interval_ms }
    }
}

impl Compiled {
    fn new(settings: &Settings) -> Self {
        let is_valid =
            settings.iter().all(|(key, value)| check_group(Table::ClientMetrics, key, value).is_ok());
        let selectors = compile(settings.get("match").map_or("", String::as_str)).ok().filter(|_| is_valid);
        Self { settings: settings.clone(), selectors }
    }

    fn setting(&self, key: &str) -> &str {
        self.settings.get(key).map_or("", String::as_str)
    }

    fn selects(&self, values: &[&str; SELECTORS.len()]) -> bool {
        let matches = |(position, pattern): &(usize, TopicRegex)| {
            values.get(*position).is_some_and(|value| pattern.is_match(value))
        };
        self.selectors.as_ref().is_some_and(|selectors| selectors.iter().all(matches))
    }
}

/// Checks a value that is to be set or appended, with Kafka's error codes.
pub(crate) fn check_setting(key: &str, value: &str) -> Result<(), ApiError> {
    match check_group(Table::ClientMetrics, key, value) {
        Err(DynamicError::Unknown { name, .. }) => Err(ApiError::new(
            ErrorCode::InvalidRequest,
            format!("Unknown client metrics configuration: {name}"),
        )),
        Err(DynamicError::BadValue(ValueError { name, value, allowed })) => {
            let is_number = value.trim().parse::<i32>().is_ok();
            let code = if is_number { ErrorCode::InvalidRequest } else { ErrorCode::InvalidConfig };
            Err(ApiError::new(code, format!("Invalid value {value} for {name}: it must be {allowed}")))
        }
        _ if key == "match" => compile(value).map(drop),
        _ => Ok(()),
    }
}

/// Compiles the value of `match`. As in Kafka, only the last pattern of each name counts.
fn compile(list: &str) -> Result<Vec<(usize, TopicRegex)>, ApiError> {
    let illegal = |item: &str, reason: &str| {
        let message = format!("Illegal client matching pattern: {}: {reason}", super::shortened(item));
        ApiError::new(ErrorCode::InvalidConfig, message)
    };
    let mut patterns = BTreeMap::new();
    for item in items(list) {
        let selector = item.split_once('=').and_then(|(name, pattern)| {
            Some((SELECTORS.iter().position(|known| *known == name.trim())?, pattern.trim()))
        });
        let Some((position, pattern)) = selector else {
            return Err(illegal(item, &format!("write NAME=PATTERN with one of {}", SELECTORS.join(", "))));
        };
        if pattern.len() > PATTERN_BYTES_MAX {
            return Err(illegal(item, "the expression is too large"));
        }
        patterns.insert(position, (item, pattern));
    }
    let compiled = patterns.into_iter().map(|(position, (item, pattern))| {
        Ok((position, TopicRegex::new(pattern).map_err(|reason| illegal(item, &reason))?))
    });
    compiled.collect()
}

fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|item| !item.is_empty())
}

fn stored(configs: &ConfigurationsImage) -> impl Iterator<Item = (&String, &Settings)> {
    let resources = configs.resources_from(&ConfigResource::ClientMetrics(String::new()));
    resources.map_while(|(resource, settings)| match resource {
        ConfigResource::ClientMetrics(name) => Some((name, settings)),
        _ => None,
    })
}
