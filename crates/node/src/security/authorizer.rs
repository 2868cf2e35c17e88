//! Builds the authorizer from a node's settings. The broker, the registry and the links between nodes use it.

use klamm_config::{ServerSettings, keys};
use klamm_security::{Authorizer, Principal};

/// Kafka's authorizer, and the class that it replaced.
const AUTHORIZERS: [&str; 2] = ["StandardAuthorizer", "AclAuthorizer"];

/// Returns the authorizer, if one is set. A class that is not Kafka's own is an error.
pub(crate) fn authorizer(settings: &ServerSettings) -> Result<Option<Authorizer>, String> {
    let class = settings.get(keys::AUTHORIZER_CLASS_NAME);
    if class.is_empty() {
        return Ok(None);
    }
    let name = class.rsplit('.').next().unwrap_or_default();
    if !AUTHORIZERS.contains(&name) {
        return Err(format!(
            "is {class}, and only Kafka's own can be used: org.apache.kafka.metadata.authorizer.StandardAuthorizer"
        ));
    }
    let users = settings.get(keys::SUPER_USERS).unwrap_or_default();
    let authorizer = Authorizer::new(&users, settings.get(keys::ALLOW_EVERYONE_IF_NO_ACL_FOUND));
    let prefix = format!("{}:", Principal::TYPE);
    if let Some(bad) = authorizer.super_users.iter().find(|user| !user.starts_with(&prefix)) {
        return Err(format!("needs super.users like User:admin, separated by semicolons, not {bad:?}"));
    }
    Ok(Some(authorizer))
}
