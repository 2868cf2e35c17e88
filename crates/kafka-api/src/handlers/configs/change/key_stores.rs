//! Changes of a listener's key store or trust store (KIP-226). Only its broker can tell whether the new one loads.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use klamm_config::store_setting;
use klamm_metadata::ConfigResource;
use klamm_protocol::ErrorCode;

use super::{DELETE, ResourceChange};
use crate::handlers::cluster::Cluster;
use crate::handlers::cluster::controller_request::ApiError;
use crate::handlers::configs::resource::{ResourceKind, broker_of};

/// The stores of this broker's listeners.
pub trait KeyStores: Send + Sync + 'static {
    /// Why `listener` could not use the stores that it would have with these dynamic settings of the broker. Blocks.
    fn check(&self, listener: &str, dynamic: &BTreeMap<String, String>) -> Result<(), String>;
}

/// Checks that the key stores and trust stores which `change` sets can be loaded. Other changes always pass.
pub(super) async fn check(
    stores: &Arc<dyn KeyStores>,
    cluster: &Cluster,
    change: &ResourceChange,
) -> Result<(), ApiError> {
    let listeners = change.operations.iter().filter_map(|operation| store_setting(&operation.key));
    let listeners: BTreeSet<String> = listeners.map(|(listener, _)| listener.to_uppercase()).collect();
    let is_of_broker =
        ResourceKind::from_code(change.kind) == Some(ResourceKind::Broker) && !change.name.is_empty();
    if listeners.is_empty() || !is_of_broker {
        return Ok(());
    }
    let invalid = |reason: String| ApiError::new(ErrorCode::InvalidRequest, reason);
    let asked = broker_of(&change.name)?;
    if asked != cluster.broker {
        return Err(invalid(format!(
            "Unexpected broker id, expected {}, but received {asked}",
            cluster.broker
        )));
    }
    let image = cluster.metadata.image();
    let kept = image.configs.resource(&ConfigResource::Broker(asked)).filter(|_| !change.replace_all);
    let mut dynamic = kept.map(|kept| BTreeMap::clone(kept)).unwrap_or_default();
    for operation in &change.operations {
        match operation.value.clone().filter(|_| operation.kind != DELETE) {
            Some(value) => dynamic.insert(operation.key.clone(), value),
            None => dynamic.remove(&operation.key),
        };
    }
    let stores = stores.clone();
    let checking = move || listeners.iter().try_for_each(|listener| stores.check(listener, &dynamic));
    let checked = tokio::task::spawn_blocking(checking).await;
    checked.map_err(|_| ApiError::plain(ErrorCode::UnknownServerError))?.map_err(invalid)
}
