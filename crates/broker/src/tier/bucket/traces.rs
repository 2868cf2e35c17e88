//! Records this broker's [place](PlaceMark) in the store, and the store's location in the metadata. After a
//! restart, these show whether the cluster is a copy of the store's owner, and whether it has used a store
//! before.
//!
//! The *owner* is the cluster that has claimed the store.

use std::time::Duration;

use bytes::Bytes;
use klamm_metadata::{ConfigResource, MetadataImage, is_used_store_entry, used_store_entry};
use klamm_pb::controller::v1 as pb;
use klamm_pb::metadata::v1::ResourceType;
use klamm_tier::backup::HistoryMark;
use klamm_tier::ownership::{PlaceMark, PlaceVerdict};
use klamm_tier::{Store, StoreError, Tier};
use klamm_types::BrokerId;

use crate::controller::client::{ControllerApi as _, ControllerClient};

const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns whether the cluster runs where the owner has run, and records the broker's place if so.
pub(super) async fn confirm_place(
    tier: &Tier,
    mark: HistoryMark,
    broker: BrokerId,
    recorded: &[PlaceMark],
) -> Result<bool, StoreError> {
    let place = tier.config().place.clone().with_store(tier.store().created().await?);
    let own = PlaceMark { mark, broker, place };
    let verdict = own.judge(recorded);
    if verdict == PlaceVerdict::Confirmed {
        tier.store().put(&own.key(), Bytes::new()).await?;
    }
    Ok(verdict != PlaceVerdict::Unconfirmed)
}

/// Whether the cluster has claimed a store at any location. If so, an empty store means that a broker has a
/// wrong setting, or that the store has moved, which an operator must confirm.
pub(super) fn has_used_any_store(image: &MetadataImage) -> bool {
    let entries = image.configs.resource(&ConfigResource::Planner);
    entries.is_some_and(|entries| entries.iter().any(|(key, value)| is_used_store_entry(key, value)))
}

/// Notes in the metadata that `store` has a claim of this cluster. The next survey repeats a change that has
/// failed.
pub(super) async fn note_used(store: &Store, controller: &ControllerClient) {
    let (key, value) = used_store_entry(&store.to_string());
    let kind = pb::config_operation::Kind::Set.into();
    let resource = pb::AlterResource {
        resource_type: ResourceType::Planner.into(),
        operations: vec![pb::ConfigOperation { kind, key, value: Some(value.to_owned()) }],
        ..pb::AlterResource::default()
    };
    let change = pb::AlterConfigs { resources: vec![resource], validate_only: false };
    let change = pb::submit_request::Change::AlterConfigs(change);
    if let Err(error) = controller.submit(change, CHANGE_TIMEOUT).await {
        tracing::debug!(%error, "cannot note the object store in the metadata");
    }
}
