//! The rows of the APIs for logins, users, access control lists, quotas and delegation tokens.

pub(crate) mod acl_filter;
pub(crate) mod alter_client_quotas;
pub(crate) mod alter_user_scram_credentials;
pub(crate) mod change;
pub(crate) mod create_acls;
pub(crate) mod delete_acls;
pub(crate) mod describe_acls;
pub(crate) mod describe_client_quotas;
pub(crate) mod describe_user_scram_credentials;
pub(crate) mod sasl_authenticate;
pub(crate) mod sasl_handshake;

use std::sync::Arc;

use crate::dispatch::table::ApiTableBuilder;
use crate::handlers::cluster::Cluster;
use crate::handlers::delegation_tokens::create_delegation_token::CreateDelegationTokenHandler;
use crate::handlers::delegation_tokens::describe_delegation_token::DescribeDelegationTokenHandler;
use crate::handlers::delegation_tokens::expire_delegation_token::ExpireDelegationTokenHandler;
use crate::handlers::delegation_tokens::renew_delegation_token::RenewDelegationTokenHandler;
use crate::handlers::security::alter_client_quotas::AlterClientQuotasHandler;
use crate::handlers::security::alter_user_scram_credentials::AlterUserScramCredentialsHandler;
use crate::handlers::security::create_acls::CreateAclsHandler;
use crate::handlers::security::delete_acls::DeleteAclsHandler;
use crate::handlers::security::describe_acls::DescribeAclsHandler;
use crate::handlers::security::describe_client_quotas::DescribeClientQuotasHandler;
use crate::handlers::security::describe_user_scram_credentials::DescribeUserScramCredentialsHandler;
use crate::handlers::security::sasl_authenticate::SaslAuthenticateHandler;
use crate::handlers::security::sasl_handshake::SaslHandshakeHandler;

pub(crate) fn add_security_apis(table: ApiTableBuilder, cluster: &Arc<Cluster>) -> ApiTableBuilder {
    table
        .handler(SaslHandshakeHandler)
        .handler(SaslAuthenticateHandler)
        .handler(DescribeUserScramCredentialsHandler::new(cluster.clone()))
        .handler(AlterUserScramCredentialsHandler::new(cluster.clone()))
        .handler(DescribeAclsHandler::new(cluster.clone()))
        .handler(CreateAclsHandler::new(cluster.clone()))
        .handler(DeleteAclsHandler::new(cluster.clone()))
        .handler(DescribeClientQuotasHandler::new(cluster.clone()))
        .handler(AlterClientQuotasHandler::new(cluster.clone()))
        .handler(CreateDelegationTokenHandler::new(cluster.clone()))
        .handler(RenewDelegationTokenHandler::new(cluster.clone()))
        .handler(ExpireDelegationTokenHandler::new(cluster.clone()))
        .handler(DescribeDelegationTokenHandler::new(cluster.clone()))
}
