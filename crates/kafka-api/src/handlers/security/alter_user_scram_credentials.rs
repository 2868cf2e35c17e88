//! AlterUserScramCredentials (51): sets and removes SCRAM passwords (KIP-554). The password itself never arrives here.

use std::collections::BTreeMap;
use std::sync::Arc;

use klamm_metadata::{ConfigResource, MetadataImage};
use klamm_pb::metadata::v1::ResourceType as StoredType;
use klamm_protocol::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use klamm_protocol::messages::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
use klamm_protocol::messages::{AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse};
use klamm_protocol::{ErrorCode, VersionRange};
use klamm_security::scram::{ITERATIONS, ScramCredential, ScramMechanism};

use crate::dispatch::context::RequestContext;
use crate::dispatch::table::{Handler, PendingResponse, Response};
use crate::handlers::cluster::Cluster;
use crate::handlers::cluster::controller_request::{ApiError, code_and_message};
use crate::handlers::security::change::{Changes, change};

pub(crate) struct AlterUserScramCredentialsHandler {
    cluster: Arc<Cluster>,
}

impl AlterUserScramCredentialsHandler {
    pub(crate) fn new(cluster: Arc<Cluster>) -> Self {
        Self { cluster }
    }
}

/// The change of one user: a mechanism, and its new credential if it is not removed.
type UserChange = Result<(ScramMechanism, Option<String>), ApiError>;

fn upsertion(item: &ScramCredentialUpsertion) -> UserChange {
    let unacceptable = |reason: &str| Err(ApiError::new(ErrorCode::UnacceptableCredential, reason));
    let Some(mechanism) = ScramMechanism::from_code(item.mechanism) else {
        return Err(ApiError::new(ErrorCode::UnsupportedSaslMechanism, "Unknown SCRAM mechanism"));
    };
    let iterations = u32::try_from(item.iterations).unwrap_or(0);
    if item.name.is_empty() {
        return unacceptable("Username must not be empty");
    }
    if iterations < *ITERATIONS.start() {
        return unacceptable("Too few iterations");
    }
    if iterations > *ITERATIONS.end() {
        return unacceptable("Too many iterations");
    }
    let credential =
        ScramCredential::of_salted_password(mechanism, &item.salted_password, &item.salt, iterations);
    Ok((mechanism, Some(credential.to_stored())))
}

fn deletion(image: &MetadataImage, user: &str, mechanism: i8) -> UserChange {
    let Some(mechanism) = ScramMechanism::from_code(mechanism) else {
        return Err(ApiError::new(ErrorCode::UnsupportedSaslMechanism, "Unknown SCRAM mechanism"));
    };
    let resource = ConfigResource::User(user.to_owned());
    if image.configs.value(&resource, mechanism.name()).is_none() {
        let reason = "Attempt to delete a user credential that does not exist";
        return Err(ApiError::new(ErrorCode::ResourceNotFound, reason));
    }
    Ok((mechanism, None))
}

async fn alter(
    cluster: &Arc<Cluster>,
    request: AlterUserScramCredentialsRequest,
) -> Vec<AlterUserScramCredentialsResult> {
    let image = cluster.metadata.image();
    let mut users = BTreeMap::<String, Vec<UserChange>>::new();
    for item in &request.deletions {
        users.entry(item.name.clone()).or_default().push(deletion(&image, &item.name, item.mechanism));
    }
    for item in &request.upsertions {
        users.entry(item.name.clone()).or_default().push(upsertion(item));
    }
    let mut results = BTreeMap::new();
    let mut changes = Changes::new();
    for (user, items) in users {
        let reason = "A user credential cannot be altered twice in the same request";
        let result = match <[UserChange; 1]>::try_from(items) {
            Ok([Ok((mechanism, credential))]) => {
                changes.insert(user.clone(), vec![(mechanism.name().to_owned(), credential)]);
                Ok(())
            }
            Ok([Err(error)]) => Err(error),
            Err(_) => Err(ApiError::new(ErrorCode::DuplicateResource, reason)),
        };
        results.insert(user, result);
    }
    let changed: Vec<String> = changes.keys().cloned().collect();
    let outcomes = change(cluster, StoredType::User, changes).await;
    results.extend(changed.into_iter().zip(outcomes));
    let result = |(user, result)| {
        let (error_code, error_message) = code_and_message(result);
        AlterUserScramCredentialsResult { user, error_code, error_message }
    };
    results.into_iter().map(result).collect()
}

impl Handler for AlterUserScramCredentialsHandler {
    type Request = AlterUserScramCredentialsRequest;

    const VERSIONS: VersionRange = AlterUserScramCredentialsRequest::VERSIONS;

    fn handle(
        &self,
        _: RequestContext,
        request: AlterUserScramCredentialsRequest,
    ) -> PendingResponse<AlterUserScramCredentialsResponse> {
        let cluster = self.cluster.clone();
        PendingResponse::later(async move {
            let results = alter(&cluster, request).await;
            Response::Message(AlterUserScramCredentialsResponse { throttle_time_ms: 0, results })
        })
    }
}
