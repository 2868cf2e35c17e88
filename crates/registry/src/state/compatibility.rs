//! Applies a subject's compatibility level: chooses the versions that a new schema is compared with, and the
//! direction. `klamm-schema` does the comparison itself.

use klamm_schema::Schema;

use super::content::Attributes;
use super::identity::Candidate;
use super::{Deleted, Level, Name, RegistryError, Selector, State, Submission, Version};

/// The most reasons that one response gives.
const REASONS_MAX: usize = 100;

impl State {
    /// Returns the reasons why the submitted schema is not compatible, or nothing if it is. It is compared
    /// with the version that `selector` names, or else with those that the subject's level requires.
    pub(crate) fn check_compatibility(
        &self,
        subject: &Name,
        selector: Option<Selector>,
        submission: Submission,
    ) -> Result<Vec<String>, RegistryError> {
        let earlier: Vec<&Version> = match selector {
            None => self.live_versions(subject).collect(),
            Some(Selector::Latest) => self.live_versions(subject).take(1).collect(),
            Some(Selector::Number(number)) => {
                let version = self.version(subject, Selector::Number(number), Deleted::Hidden);
                vec![version.map_err(|_| RegistryError::version_not_found(number))?]
            }
        };
        let candidate = Candidate::new(self, subject, submission)?;
        let parsed = match candidate.parsed() {
            Ok(parsed) => parsed,
            // A registration of this text would succeed, by returning the stored version.
            Err(_) if earlier.iter().any(|version| candidate.is(&version.content)) => return Ok(Vec::new()),
            Err(error) => return Err(error),
        };
        if let Some(fault) = &parsed.fault {
            return Err(fault.clone());
        }
        Ok(candidate.incompatibilities(&parsed.schema, &candidate.inherited_attributes(), &earlier))
    }
}

impl Candidate<'_> {
    /// Returns the problems with the newest version that is incompatible. `earlier` must have the newest
    /// version first.
    pub(super) fn incompatibilities(
        &self,
        new: &Schema,
        attributes: &Attributes,
        earlier: &[&Version],
    ) -> Vec<String> {
        let config = &self.config;
        let level = config.compatibility_level.unwrap_or_default();
        let count = match level {
            Level::None => 0,
            Level::Backward | Level::Forward | Level::Full => 1,
            Level::BackwardTransitive | Level::ForwardTransitive | Level::FullTransitive => usize::MAX,
        };
        let is_in_group = |version: &Version| {
            let group = config.compatibility_group.as_deref();
            group.is_none_or(|key| version.content.attributes.property(key) == attributes.property(key))
        };
        let compared = earlier.iter().filter(|version| is_in_group(version)).take(count);
        let mut reasons = compared.map(|version| self.compare(new, level, version));
        reasons.find(|reasons| !reasons.is_empty()).unwrap_or_default()
    }

    fn compare(&self, new: &Schema, level: Level, version: &Version) -> Vec<String> {
        let number = version.number;
        let old = match self.state.parse(&version.subject, &version.content) {
            Ok(old) => old,
            // A stored version that does not parse here was accepted by another registry. It counts as
            // compatible, or no corrected version could be registered.
            Err(_) if version.content.format == self.format => return Vec::new(),
            Err(error) => return vec![format!("version {number} cannot be compared: {error}")],
        };
        let policy = self.config.policy();
        let mut reasons = Vec::new();
        if !matches!(level, Level::Forward | Level::ForwardTransitive) {
            reasons.extend(new.problems_reading(&old, policy).iter().map(|problem| {
                format!("the new schema (reader) cannot read data of version {number} (writer): {problem}")
            }));
        }
        if !matches!(level, Level::Backward | Level::BackwardTransitive) {
            reasons.extend(old.problems_reading(new, policy).iter().map(|problem| {
                format!("version {number} (reader) cannot read data of the new schema (writer): {problem}")
            }));
        }
        reasons.truncate(REASONS_MAX);
        reasons
    }
}
