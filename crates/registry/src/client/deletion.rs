//! Deletes a subject or one version, and lists beforehand what the deletion would affect.

use super::messages::Usage;
use super::transport::{RegistryClient, RequestError};

#[derive(Clone, Debug)]
pub struct Deletion {
    pub subject: String,
    /// All versions if `None`.
    pub version: Option<u32>,
    /// Whether this is a hard deletion, which also removes the ids unless other subjects have them.
    pub is_permanent: bool,
}

impl Deletion {
    /// The versions that would be deleted.
    pub async fn versions(&self, registry: &RegistryClient) -> Result<Vec<u32>, RequestError> {
        match self.version {
            Some(version) => registry.version(&self.subject, Some(version)).await.map(|_| vec![version]),
            None => registry.versions(&self.subject, self.is_permanent).await,
        }
    }

    /// The live versions that prevent the deletion, each paired with the number of the version that it refers
    /// to.
    pub async fn referrers(&self, registry: &RegistryClient) -> Result<Vec<(u32, Usage)>, RequestError> {
        let mut found = Vec::new();
        for version in self.versions(registry).await? {
            for referrer in registry.referrers(&self.subject, version).await? {
                if self.version.is_some() || referrer.subject != self.subject {
                    found.push((version, referrer));
                }
            }
        }
        Ok(found)
    }

    /// Deletes the versions, and returns their numbers.
    pub async fn apply(&self, registry: &RegistryClient) -> Result<Vec<u32>, RequestError> {
        let soft = registry.delete(&self.subject, self.version, false).await;
        // A hard deletion needs a soft one first. "Not found" may mean that this has already happened.
        if self.is_permanent && soft.as_ref().err().is_none_or(RequestError::is_not_found) {
            return registry.delete(&self.subject, self.version, true).await;
        }
        soft
    }
}
