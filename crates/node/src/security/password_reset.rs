//! Sets the password of a user when no administrator can log in.
//!
//! The command calls the controllers as a node, with that node's credentials and the ids in its directories. So it gives
//! no right to a person who could not already act as a node.

use std::time::Duration;

use klamm_broker::controller::client::{
    ControllerApi as _, ControllerClient, ControllerClientConfig, ControllerError,
};
use klamm_pb::controller::v1::submit_response::Outcome;
use klamm_rpc::{KnownQuorum, NodeIdentity};
use klamm_security::scram::ScramMechanism;

use crate::error::NodeError;
use crate::security::first_user::FirstUser;
use crate::security::node_links::NodeLinks;
use crate::settings::checked::CheckedSettings;
use crate::settings::sources::Sources;
use crate::storage::known_controllers::KnownControllers;
use crate::storage::metadata_tool::properties;

const TIMEOUT: Duration = Duration::from_secs(30);

/// Why a password was not reset.
#[derive(Debug, thiserror::Error)]
pub enum PasswordResetError {
    #[error(transparent)]
    Node(#[from] NodeError),
    #[error("{0}")]
    Input(String),
    #[error(
        "cannot read meta.properties in {0}; run this on a node of the cluster, as root or as the owner of its data"
    )]
    NoIdentity(String),
    #[error("the controllers do not accept this node's settings: {0}")]
    NotAccepted(String),
    #[error("{0}; check that a majority of the controllers are running, and repeat the command")]
    Controller(ControllerError),
    #[error("the controller has refused the password: {0}")]
    Refused(String),
}

/// Sets the password for both SCRAM mechanisms, and creates the user if it is missing.
pub fn reset_password(sources: &Sources, user: &str, password: &str) -> Result<(), PasswordResetError> {
    klamm_client::access::check_user_name(user).map_err(PasswordResetError::Input)?;
    let user =
        FirstUser::with_mechanisms(user, password, ScramMechanism::ALL).filter(|_| !password.is_empty());
    let empty = "the password is empty; write it into the first line of standard input";
    let user = user.ok_or_else(|| PasswordResetError::Input(empty.to_owned()))?;
    let CheckedSettings { loaded, config, .. } = CheckedSettings::read(sources)?;
    let links = NodeLinks::read(&loaded, &config).map_err(NodeError::from)?;
    let dir = &config.metadata_dir;
    let stored = properties(dir).ok_or_else(|| PasswordResetError::NoIdentity(dir.display().to_string()))?;
    let identity =
        NodeIdentity::new(&stored.cluster_id, config.node_id).of_quorum(KnownQuorum::new(stored.quorum_id));
    let addresses = KnownControllers::new(&config.log_dirs[0], config.quorum.addresses.clone()).addresses();
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
    let runtime = runtime.map_err(|source| NodeError::System { what: "start a runtime", source })?;
    let submitted = runtime.block_on(async {
        let channels = links.channels(&config.listeners.to_controllers);
        let client = ControllerClient::new(ControllerClientConfig::new(identity, addresses), channels);
        client.submit(FirstUser::change(&[user]), TIMEOUT).await
    });
    match submitted.map(|submitted| submitted.outcome) {
        Ok(Outcome::AlterConfigs(outcome)) => {
            let refusal = outcome.resources.into_iter().find_map(|resource| resource.refusal);
            refusal.map_or(Ok(()), |refusal| Err(PasswordResetError::Refused(refusal.message)))
        }
        Ok(_) => Err(PasswordResetError::Controller(ControllerError::MissingField("outcome"))),
        Err(ControllerError::Impossible(cause)) => Err(PasswordResetError::NotAccepted(cause.to_string())),
        Err(error) => Err(PasswordResetError::Controller(error)),
    }
}
