//! Finds the coordinator of a group or a transactional id, and sends it the requests of the other modules.
//!
//! A request is also repeated after a lost connection, so it must be safe to repeat.

use futures_util::future::BoxFuture;
use klamm_protocol::messages::FindCoordinatorRequest;
use klamm_protocol::{ApiKey, ApiRequest};
use klamm_types::BrokerId;

use super::Admin;
use crate::connection::Connection;
use crate::error::{ApiError, ClientError};
use crate::retries::Retries;

/// The type of a coordinator's key, with its number in the protocol.
#[derive(Clone, Copy, Debug)]
pub(super) enum KeyType {
    Group = 0,
    Transaction = 1,
}

impl Admin {
    /// Sends a request to a group's coordinator. `choose` creates it for a given version, which is at most
    /// `version_max`. Retries temporary errors until the operation times out.
    pub(super) async fn ask_coordinator<R: ApiRequest, T>(
        &self,
        group: &str,
        version_max: i16,
        choose: impl Fn(i16) -> R,
        decode: impl FnMut(R::Response) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        self.ask_coordinator_of((KeyType::Group, group), version_max, choose, decode).await
    }

    /// Like [`Self::ask_coordinator`], but also for the coordinator of a transactional id.
    pub(super) async fn ask_coordinator_of<R: ApiRequest, T>(
        &self,
        (key_type, key): (KeyType, &str),
        version_max: i16,
        choose: impl Fn(i16) -> R,
        mut decode: impl FnMut(R::Response) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        let mut retries = Retries::for_operation(self.cluster.options());
        loop {
            let asked = async {
                let connection = self.connect_to_coordinator(key_type, key).await?;
                let version = connection.newest(R::KEY, version_max)?;
                connection.exchange(&choose(version), version, self.request_timeout()).await?.decode()
            };
            match asked.await.and_then(&mut decode) {
                Ok(found) => return Ok(found),
                Err(error) if error.is_retryable() => retries.pause(error).await?,
                Err(error) => return Err(error),
            }
        }
    }

    /// Returns the broker that coordinates a group.
    pub async fn group_coordinator(&self, group: &str) -> Result<BrokerId, ClientError> {
        self.coordinator(KeyType::Group, group).await
    }

    fn connect_to_coordinator<'a>(
        &'a self,
        key_type: KeyType,
        key: &'a str,
    ) -> BoxFuture<'a, Result<Connection, ClientError>> {
        Box::pin(async move { self.cluster.broker(self.coordinator(key_type, key).await?).await })
    }

    /// Requests the coordinator for a key, once.
    async fn coordinator(&self, key_type: KeyType, key: &str) -> Result<BrokerId, ClientError> {
        let connection = self.cluster.any_broker().await?;
        let is_batched = connection.newest(ApiKey::FindCoordinator, i16::MAX)? >= 4;
        let key = key.to_owned();
        let key_type = key_type as i8;
        let request = if is_batched {
            FindCoordinatorRequest {
                coordinator_keys: vec![key],
                key_type,
                ..FindCoordinatorRequest::default()
            }
        } else {
            FindCoordinatorRequest { key, key_type, ..FindCoordinatorRequest::default() }
        };
        let answer = connection.call(&request).await?;
        ApiError::check(answer.error_code, answer.error_message.as_deref())?;
        let node = match answer.coordinators.first() {
            Some(found) => {
                ApiError::check(found.error_code, found.error_message.as_deref())?;
                found.node_id
            }
            None => answer.node_id,
        };
        Ok(BrokerId(node))
    }
}
