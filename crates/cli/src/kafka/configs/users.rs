//! `kafka-configs.sh --entity-type users`: SCRAM credentials.
//!
//! As with `klamm user set`, a password is set for both mechanisms.

use std::io::Write;

use klamm_client::{Admin, ApiError, ClientError, ConfigOperation, Secret, SecurityAdmin};
use klamm_protocol::messages::alter_user_scram_credentials_request::ScramCredentialDeletion;
use klamm_protocol::messages::{AlterUserScramCredentialsRequest, DescribeUserScramCredentialsRequest};

use super::Stopped;
use crate::kafka::{Ended, warn};

/// The mechanisms, with their numbers in the protocol.
const MECHANISMS: [(&str, i8); 2] = [("SCRAM-SHA-256", 1), ("SCRAM-SHA-512", 2)];
/// The iterations of [`SecurityAdmin::set_password`]. A request for more is refused instead of weakened.
const ITERATIONS: i32 = 8_192;

/// Prints the credentials of one user, or of all.
pub(super) async fn describe(admin: &Admin, name: Option<&str>, out: &mut impl Write) -> Result<(), Stopped> {
    let request = DescribeUserScramCredentialsRequest { users: None };
    let answer = admin.cluster().any_broker().await?.call(&request).await?;
    ApiError::check(answer.error_code, answer.error_message.as_deref()).map_err(ClientError::Api)?;
    for user in answer.results.iter().filter(|user| name.is_none_or(|name| user.user == name)) {
        let credentials = MECHANISMS.iter().filter_map(|(mechanism, code)| {
            let info = user.credential_infos.iter().find(|info| info.mechanism == *code)?;
            Some(format!("{mechanism}=iterations={}", info.iterations))
        });
        let credentials = credentials.collect::<Vec<_>>().join(", ");
        writeln!(out, "SCRAM credential configs for user-principal '{}' are {credentials}", user.user)?;
    }
    Ok(())
}

/// A change of one user's credentials.
pub(super) struct Change {
    user: String,
    password: Option<Secret>,
    /// The numbers of the mechanisms to delete.
    deleted: Vec<i8>,
}

impl Change {
    /// Whether a change is of credentials, and not of quotas.
    pub(super) fn is_meant(changes: &[(String, ConfigOperation)]) -> bool {
        changes.iter().any(|(name, _)| MECHANISMS.iter().any(|(mechanism, _)| mechanism == name))
    }

    pub(super) fn new(user: &str, changes: &[(String, ConfigOperation)]) -> Result<Self, Ended> {
        let (mut password, mut deleted) = (None, Vec::new());
        for (name, operation) in changes {
            let Some((_, code)) = MECHANISMS.iter().find(|(mechanism, _)| mechanism == name) else {
                return Err(Ended::err(
                    "Cannot alter both quota and SCRAM credential configs simultaneously",
                ));
            };
            let ConfigOperation::Set(credential) = operation else {
                deleted.push(*code);
                continue;
            };
            let given = password_of(credential).ok_or_else(|| {
                Ended::err(format!(
                    "Invalid credential property {name}: write [password=P] or [iterations=N,password=P], with N up to {ITERATIONS}"
                ))
            })?;
            if password.replace(given).is_some_and(|other| other != given) {
                return Err(Ended::err("Both mechanisms must have the same password"));
            }
        }
        if password.is_some() && changes.len() < MECHANISMS.len() {
            warn("The password applies to both SCRAM-SHA-256 and SCRAM-SHA-512.");
        }
        Ok(Self { user: user.to_owned(), password: password.map(Secret::new), deleted })
    }

    pub(super) async fn apply(self, admin: &Admin) -> Result<(), Stopped> {
        if let Some(password) = &self.password {
            SecurityAdmin::new(admin).set_password(&self.user, password).await?;
        }
        // A request may name a user only once.
        for mechanism in self.deleted {
            let deletions = vec![ScramCredentialDeletion { name: self.user.clone(), mechanism }];
            let request = AlterUserScramCredentialsRequest { deletions, upsertions: Vec::new() };
            for result in admin.cluster().any_broker().await?.call(&request).await?.results {
                ApiError::check(result.error_code, result.error_message.as_deref())
                    .map_err(ClientError::Api)?;
            }
        }
        Ok(())
    }
}

/// The password of `password=P` or `iterations=N,password=P`.
fn password_of(credential: &str) -> Option<&str> {
    let rest = match credential.strip_prefix("iterations=") {
        Some(rest) => {
            let (iterations, rest) = rest.split_once(',')?;
            (iterations.parse::<i32>().ok()? <= ITERATIONS).then_some(rest)?
        }
        None => credential,
    };
    rest.strip_prefix("password=").filter(|password| !password.is_empty())
}
