//! Users with passwords, and access control lists.

use std::num::NonZeroU32;

use klamm_protocol::ErrorCode;
use klamm_protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use klamm_protocol::messages::create_acls_request::AclCreation;
use klamm_protocol::messages::delete_acls_request::DeleteAclsFilter;
use klamm_protocol::messages::describe_user_scram_credentials_request::UserName;
use klamm_protocol::messages::{
    AlterUserScramCredentialsRequest, CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest,
    DescribeClusterRequest, DescribeUserScramCredentialsRequest,
};
use klamm_security::scram::{ScramMechanism, random, salted_password};
use klamm_security::{
    AclBinding, AclEntry, Operation, PatternType, Permission, ResourcePattern, ResourceType, Secret,
};

use super::Admin;
use crate::error::{ApiError, ClientError};

/// Kafka's number for anything in a filter.
const ANY: i8 = 1;
/// Kafka's number for all patterns that apply to the name in a filter.
const MATCH: i8 = 2;
/// The iterations of new passwords, as in Kafka's tools.
const ITERATIONS: NonZeroU32 = NonZeroU32::new(8_192).unwrap();

/// A user who can log in by SCRAM.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct UserDescription {
    pub name: String,
    pub mechanisms: Vec<ScramMechanism>,
}

/// Administration of users, ACLs and quotas.
#[derive(Clone, Copy, Debug)]
pub struct SecurityAdmin<'a>(pub(super) &'a Admin);

impl<'a> SecurityAdmin<'a> {
    pub const fn new(admin: &'a Admin) -> Self {
        Self(admin)
    }

    /// Whether the cluster allows this client an operation on the cluster itself. A client that may not
    /// describe the cluster is refused all.
    pub async fn may(&self, operation: Operation) -> Result<bool, ClientError> {
        let request =
            DescribeClusterRequest { include_cluster_authorized_operations: true, ..Default::default() };
        let found = self.0.look_up(&request, |answer| {
            ApiError::check(answer.error_code, answer.error_message.as_deref())?;
            Ok(answer.cluster_authorized_operations)
        });
        // The number is negative if the broker does not report the operations. That grants nothing.
        found.await.map(|bits| bits >= 0 && bits & (1 << operation.code()) != 0)
    }

    /// All users with a password in the metadata, by name.
    pub async fn list_users(&self) -> Result<Vec<UserDescription>, ClientError> {
        self.describe_users(None).await
    }

    /// The user with this name, if it has a password in the metadata.
    pub async fn user(&self, name: &str) -> Result<Option<UserDescription>, ClientError> {
        let found = self.describe_users(Some(vec![UserName { name: name.to_owned() }])).await?;
        Ok(found.into_iter().find(|user| user.name == name))
    }

    async fn describe_users(
        &self,
        users: Option<Vec<UserName>>,
    ) -> Result<Vec<UserDescription>, ClientError> {
        let request = DescribeUserScramCredentialsRequest { users };
        let found = self.0.look_up(&request, |answer| {
            ApiError::check(answer.error_code, answer.error_message.as_deref())?;
            Ok(answer.results)
        });
        let mut users: Vec<_> = found
            .await?
            .into_iter()
            .filter(|user| user.error_code != ErrorCode::ResourceNotFound.code())
            .map(|user| UserDescription {
                name: user.user,
                mechanisms: user
                    .credential_infos
                    .iter()
                    .filter_map(|info| ScramMechanism::from_code(info.mechanism))
                    .collect(),
            })
            .collect();
        users.sort_unstable_by(|one, other| one.name.cmp(&other.name));
        Ok(users)
    }

    /// Gives a user this password for both mechanisms of SCRAM. Only what is derived from it is sent.
    pub async fn set_password(&self, user: &str, password: &Secret) -> Result<(), ClientError> {
        for mechanism in ScramMechanism::ALL {
            let salt = random::<24>().map_err(|error| {
                ClientError::Api(ApiError {
                    code: ErrorCode::UnknownServerError,
                    message: Some(error.to_string()),
                })
            })?;
            let upsertion = ScramCredentialUpsertion {
                name: user.to_owned(),
                mechanism: mechanism.code(),
                iterations: ITERATIONS.get().cast_signed(),
                salt: salt.to_vec().into(),
                salted_password: salted_password(mechanism, password, &salt, ITERATIONS).into(),
            };
            self.change_user(AlterUserScramCredentialsRequest {
                upsertions: vec![upsertion],
                ..AlterUserScramCredentialsRequest::default()
            })
            .await?;
        }
        Ok(())
    }

    /// Deletes all passwords of a user.
    ///
    /// # Errors
    /// [`ClientError`] if there is no response, or the cluster returns an error; RESOURCE_NOT_FOUND if there is no such user.
    pub async fn delete_user(&self, user: &str) -> Result<(), ClientError> {
        let Some(known) = self.user(user).await? else {
            return Err(ClientError::Api(ApiError { code: ErrorCode::ResourceNotFound, message: None }));
        };
        for mechanism in known.mechanisms {
            let deletion = ScramCredentialDeletion { name: user.to_owned(), mechanism: mechanism.code() };
            self.change_user(AlterUserScramCredentialsRequest {
                deletions: vec![deletion],
                ..AlterUserScramCredentialsRequest::default()
            })
            .await?;
        }
        Ok(())
    }

    async fn change_user(&self, request: AlterUserScramCredentialsRequest) -> Result<(), ClientError> {
        for result in self.0.change(&request).await?.results {
            ApiError::check(result.error_code, result.error_message.as_deref())?;
        }
        Ok(())
    }

    /// All ACLs, by resource.
    pub async fn list_acls(&self) -> Result<Vec<AclBinding>, ClientError> {
        self.describe_acls(all_acls()).await
    }

    /// The ACLs that name this principal, by resource.
    pub async fn acls_of(&self, principal: &str) -> Result<Vec<AclBinding>, ClientError> {
        self.describe_acls(DescribeAclsRequest { principal_filter: Some(principal.to_owned()), ..all_acls() })
            .await
    }

    /// The ACLs that apply to a resource, also by a prefix or the wildcard, in order.
    pub async fn acls_on(&self, resource: ResourceType, name: &str) -> Result<Vec<AclBinding>, ClientError> {
        let request = DescribeAclsRequest {
            resource_type_filter: resource.code(),
            resource_name_filter: Some(name.to_owned()),
            pattern_type_filter: MATCH,
            ..all_acls()
        };
        self.describe_acls(request).await
    }

    async fn describe_acls(&self, request: DescribeAclsRequest) -> Result<Vec<AclBinding>, ClientError> {
        let found = self.0.look_up(&request, |answer| {
            ApiError::check(answer.error_code, answer.error_message.as_deref())?;
            Ok(answer.resources)
        });
        let mut acls = Vec::new();
        for resource in found.await? {
            let kind = ResourceType::from_code(resource.resource_type);
            let Some((kind, pattern)) = kind.zip(PatternType::from_code(resource.pattern_type)) else {
                continue;
            };
            let pattern = ResourcePattern { resource: kind, pattern, name: resource.resource_name };
            acls.extend(resource.acls.into_iter().filter_map(|acl| {
                let entry = AclEntry {
                    principal: acl.principal,
                    host: acl.host,
                    operation: Operation::from_code(acl.operation)?,
                    permission: Permission::from_code(acl.permission_type)?,
                };
                Some(AclBinding { pattern: pattern.clone(), entry })
            }));
        }
        acls.sort_unstable();
        Ok(acls)
    }

    pub async fn create_acls(&self, acls: &[AclBinding]) -> Result<(), ClientError> {
        let creations = acls.iter().map(|AclBinding { pattern, entry }| AclCreation {
            resource_type: pattern.resource.code(),
            resource_name: pattern.name.clone(),
            resource_pattern_type: pattern.pattern.code(),
            principal: entry.principal.clone(),
            host: entry.host.clone(),
            operation: entry.operation.code(),
            permission_type: entry.permission.code(),
        });
        for result in self.0.change(&CreateAclsRequest { creations: creations.collect() }).await?.results {
            ApiError::check(result.error_code, result.error_message.as_deref())?;
        }
        Ok(())
    }

    pub async fn delete_acls(&self, acls: &[AclBinding]) -> Result<(), ClientError> {
        let filters = acls.iter().map(|AclBinding { pattern, entry }| DeleteAclsFilter {
            resource_type_filter: pattern.resource.code(),
            resource_name_filter: Some(pattern.name.clone()),
            pattern_type_filter: pattern.pattern.code(),
            principal_filter: Some(entry.principal.clone()),
            host_filter: Some(entry.host.clone()),
            operation: entry.operation.code(),
            permission_type: entry.permission.code(),
        });
        for result in self.0.change(&DeleteAclsRequest { filters: filters.collect() }).await?.filter_results {
            ApiError::check(result.error_code, result.error_message.as_deref())?;
        }
        Ok(())
    }
}

fn all_acls() -> DescribeAclsRequest {
    DescribeAclsRequest {
        resource_type_filter: ANY,
        resource_name_filter: None,
        pattern_type_filter: ANY,
        principal_filter: None,
        host_filter: None,
        operation: ANY,
        permission_type: ANY,
    }
}
