//! The look-ups with which brokers validate records. A record names no context, so they see only the default
//! one. Soft-deleted versions count, since consumers still get their schemas.

use klamm_schema::{LookupError, References, SchemaId};

use super::{Name, RegistryError, State, Version};

impl State {
    /// The version whose schema consumers get for `id`.
    pub(crate) fn version_in_records(&self, id: SchemaId) -> Result<&Version, LookupError> {
        let found = match id {
            SchemaId::Number(id) => self.versions_with_id(".", id).next(),
            SchemaId::Guid(guid) => {
                self.by_guid(guid).find(|version| version.subject.is_in_default_context())
            }
        };
        found.ok_or(LookupError::UnknownId)
    }

    /// Checks that `id` is that of a version of `subject`, or of the subject that its alias names.
    pub(crate) fn check_subject_has(&self, subject: &str, id: SchemaId) -> Result<(), LookupError> {
        let subject = self.settings.follow_alias(Name::new(subject));
        let has_id = |version: &Version| match id {
            SchemaId::Number(id) => version.id == id,
            SchemaId::Guid(guid) => version.content.guid == guid,
        };
        // Most producers use one of the newest versions.
        if subject.is_in_default_context() && self.stored_versions(&subject).iter().rev().any(has_id) {
            return Ok(());
        }
        self.version_in_records(id).and(Err(LookupError::OtherSubject))
    }

    /// The texts of all schemas that `version` uses.
    pub(crate) fn texts_used_by(&self, version: &Version) -> Result<References, RegistryError> {
        self.referenced_texts(&version.subject, &version.content.attributes.references)
    }
}
