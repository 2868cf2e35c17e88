//! DescribeUserScramCredentials (50): which users have a SCRAM password, without the passwords (KIP-554).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use klamm_metadata::{ConfigResource, MetadataImage};
use klamm_protocol::messages::describe_user_scram_credentials_response::{
    CredentialInfo, DescribeUserScramCredentialsResult,
};
use klamm_protocol::messages::{DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse};
use klamm_protocol::{ErrorCode, VersionRange};
use klamm_security::scram::{ScramCredential, ScramMechanism};

use crate::dispatch::context::RequestContext;
use crate::dispatch::table::{Handler, PendingResponse, Response};
use crate::handlers::cluster::Cluster;

pub(crate) struct DescribeUserScramCredentialsHandler {
    cluster: Arc<Cluster>,
}

impl DescribeUserScramCredentialsHandler {
    pub(crate) fn new(cluster: Arc<Cluster>) -> Self {
        Self { cluster }
    }
}

fn credentials(image: &MetadataImage, user: &str) -> Vec<CredentialInfo> {
    let resource = ConfigResource::User(user.to_owned());
    let info = |mechanism: ScramMechanism| {
        let stored = image.configs.value(&resource, mechanism.name())?;
        let iterations = ScramCredential::from_stored(stored)?.iterations;
        Some(CredentialInfo {
            mechanism: mechanism.code(),
            iterations: i32::try_from(iterations).unwrap_or(i32::MAX),
        })
    };
    ScramMechanism::ALL.into_iter().filter_map(info).collect()
}

fn describe(image: &MetadataImage, wanted: Option<Vec<String>>) -> Vec<DescribeUserScramCredentialsResult> {
    let mut times_requested = BTreeMap::<String, usize>::new();
    let names: BTreeSet<String> = match wanted {
        Some(names) if !names.is_empty() => {
            names.iter().for_each(|name| *times_requested.entry(name.clone()).or_default() += 1);
            names.into_iter().collect()
        }
        _ => {
            let users = image.configs.resources().filter_map(|(resource, _)| match resource {
                ConfigResource::User(name) => Some(name.clone()),
                _ => None,
            });
            users.collect()
        }
    };
    let result = |user: String| {
        let credential_infos = credentials(image, &user);
        let error = match times_requested.get(&user) {
            Some(2..) => ErrorCode::DuplicateResource,
            Some(_) if credential_infos.is_empty() => ErrorCode::ResourceNotFound,
            _ => ErrorCode::None,
        };
        let failed = error != ErrorCode::None;
        DescribeUserScramCredentialsResult {
            error_code: error.code(),
            error_message: failed.then(|| format!("user {user}: {}", error.message())),
            credential_infos: if failed { Vec::new() } else { credential_infos },
            user,
        }
    };
    names.into_iter().map(result).collect()
}

impl Handler for DescribeUserScramCredentialsHandler {
    type Request = DescribeUserScramCredentialsRequest;

    const VERSIONS: VersionRange = DescribeUserScramCredentialsRequest::VERSIONS;

    fn handle(
        &self,
        _: RequestContext,
        request: DescribeUserScramCredentialsRequest,
    ) -> PendingResponse<DescribeUserScramCredentialsResponse> {
        let wanted = request.users.map(|users| users.into_iter().map(|user| user.name).collect());
        let results = describe(&self.cluster.metadata.image(), wanted);
        let response = DescribeUserScramCredentialsResponse { results, ..Default::default() };
        PendingResponse::ready(Response::Message(response))
    }
}
