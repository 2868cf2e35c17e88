//! The rows of the APIs for logins, users, access control lists, quotas and delegation tokens.

use std::sync::Arc;

use crate::cluster::Cluster;
use crate::handlers::alter_client_quotas::AlterClientQuotasHandler;
use crate::handlers::alter_user_scram_credentials::AlterUserScramCredentialsHandler;
use crate::handlers::create_acls::CreateAclsHandler;
use crate::handlers::create_delegation_token::CreateDelegationTokenHandler;
use crate::handlers::delete_acls::DeleteAclsHandler;
use crate::handlers::describe_acls::DescribeAclsHandler;
use crate::handlers::describe_client_quotas::DescribeClientQuotasHandler;
use crate::handlers::describe_delegation_token::DescribeDelegationTokenHandler;
use crate::handlers::describe_user_scram_credentials::DescribeUserScramCredentialsHandler;
use crate::handlers::expire_delegation_token::ExpireDelegationTokenHandler;
use crate::handlers::renew_delegation_token::RenewDelegationTokenHandler;
use crate::handlers::sasl_authenticate::SaslAuthenticateHandler;
use crate::handlers::sasl_handshake::SaslHandshakeHandler;
use crate::table::ApiTableBuilder;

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
