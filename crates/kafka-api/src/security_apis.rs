//! The rows of the APIs for logins, users, access control lists and quotas.

use std::sync::Arc;

use crate::cluster::Cluster;
use crate::handlers::alter_client_quotas::AlterClientQuotasHandler;
use crate::handlers::alter_user_scram_credentials::AlterUserScramCredentialsHandler;
use crate::handlers::create_acls::CreateAclsHandler;
use crate::handlers::delete_acls::DeleteAclsHandler;
use crate::handlers::describe_acls::DescribeAclsHandler;
use crate::handlers::describe_client_quotas::DescribeClientQuotasHandler;
use crate::handlers::describe_user_scram_credentials::DescribeUserScramCredentialsHandler;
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
}
