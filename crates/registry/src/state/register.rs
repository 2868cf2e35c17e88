//! Decides on a registration: gives a schema its version and its id, or imports it with the ones that it
//! brings.
//!
//! Nothing is changed here: a `Decision` holds the records that the store then appends. `Candidate`, the
//! submitted schema, is defined in `identity`.

use std::sync::Arc;

use super::content::Attributes;
use super::content::rules::VERSION_PROPERTY;
use super::identity::{Candidate, Parsed, missing_reference};
use super::record::Key;
use super::{
    Content, Decision, IMPORTED_ID_MAX, NUMBER_MAX, Name, Record, RegistryError, State, Submission, Version,
};

impl State {
    /// Registers or imports a schema. If the subject already has it, that version is returned without
    /// records, even in a read-only mode.
    pub(crate) fn register(
        &self,
        subject: &Name,
        submission: Submission,
    ) -> Result<Decision<Version>, RegistryError> {
        if self.stored_versions(subject).is_empty() {
            subject.check_subject()?;
        }
        let id = u32::try_from(submission.id).ok().filter(|&id| id > 0);
        let Submission { version: wanted, force, .. } = submission;
        let candidate = Candidate::new(self, subject, submission)?;
        let is_importing = self.settings.mode(subject).is_importing();
        if let (true, Some(id)) = (is_importing, id) {
            return candidate.import(id, wanted);
        }
        if let Some(known) = candidate.find_live(wanted)?.filter(|known| id.is_none_or(|id| id == known.id)) {
            return Ok(Decision { records: Vec::new(), outcome: known.clone() });
        }
        self.settings.require_writable(subject)?;
        if is_importing {
            let reason = format!("Subject {subject} is not in read-write mode: an import needs an id");
            return Err(RegistryError::not_permitted(reason));
        }
        if id.is_some() {
            return Err(RegistryError::not_permitted(format!("Subject {subject} is not in import mode")));
        }
        candidate.add_version(wanted, force)
    }
}

impl Candidate<'_> {
    /// Finds the live version with this schema among those that `wanted` allows (see
    /// [`Submission::version`]).
    fn find_live(&self, wanted: i32) -> Result<Option<&Version>, RegistryError> {
        let mut versions: Vec<&Version> = self.state.live_versions(self.subject).collect();
        match u32::try_from(wanted) {
            Ok(0) => versions.reverse(),
            Ok(number) => versions.retain(|version| version.number == number),
            Err(_) => versions.truncate(1),
        }
        self.find_among(&versions)
    }

    fn add_version(&self, wanted: i32, force: bool) -> Result<Decision<Version>, RegistryError> {
        let subject = self.subject;
        let parsed = self.parsed()?;
        self.require_valid(parsed)?;
        let number = self.next_number()?;
        if wanted > 0 && wanted.unsigned_abs() != number {
            let reason = format!("Version is not one more than previous version; the next is {number}");
            return Err(RegistryError::invalid_schema(reason));
        }
        let mut attributes = self.inherited_attributes();
        if wanted != 0 || attributes.property(VERSION_PROPERTY).is_some() {
            let properties = &mut attributes.metadata.get_or_insert_default().properties;
            properties.insert(VERSION_PROPERTY.to_owned(), number.to_string());
        }
        if !force {
            self.require_compatible(&attributes, parsed)?;
        }
        let (id, content) = if let Some((id, content)) = self.find_id(&attributes, parsed) {
            (id, Arc::clone(content))
        } else {
            let content = Content::new(self.format, self.text(parsed).to_owned(), attributes);
            let id = self.state.next_id(subject.context());
            (id.ok_or_else(|| used_up("ids of this context"))?, Arc::new(content))
        };
        let mut decision =
            self.append(Version { subject: subject.clone(), number, id, is_deleted: false, content });
        // Remove the soft-deleted versions with this id only after the new one is written, so that the id
        // never goes missing.
        let replaced =
            self.state.stored_versions(subject).iter().filter(|old| old.is_deleted && old.id == id);
        let replaced: Vec<_> = replaced.filter(|old| self.state.referrers(old).next().is_none()).collect();
        decision.records.extend(self.state.purge(&replaced));
        Ok(decision)
    }

    fn require_valid(&self, parsed: &Parsed) -> Result<(), RegistryError> {
        if let Some(fault) = &parsed.fault {
            return Err(fault.clone());
        }
        for reference in &self.attributes.references {
            let (subject, number) = reference.target(self.subject);
            if self.state.stored(&subject, number).is_none_or(|target| target.is_deleted) {
                return Err(missing_reference(reference));
            }
        }
        self.attributes.rule_set.as_ref().map_or(Ok(()), |rules| rules.check())
    }

    fn require_compatible(&self, attributes: &Attributes, parsed: &Parsed) -> Result<(), RegistryError> {
        let subject = self.subject;
        let earlier: Vec<&Version> = self.state.live_versions(subject).collect();
        let reasons = self.incompatibilities(&parsed.schema, attributes, &earlier);
        if reasons.is_empty() {
            return Ok(());
        }
        let level = self.config.compatibility_level.unwrap_or_default();
        let message = format!(
            "Schema being registered is incompatible with an earlier schema for subject \"{subject}\" under {level}, \
             details: [{}]",
            reasons.join("; ")
        );
        Err(RegistryError::new(409, message))
    }

    /// Imports the schema with the given id. Compatibility is not checked, nothing is inherited, and
    /// references may be soft-deleted.
    fn import(&self, id: u32, wanted: i32) -> Result<Decision<Version>, RegistryError> {
        let subject = self.subject;
        let held = self.state.content_of(subject.context(), id);
        if held.is_some_and(|held| !self.is(held)) {
            self.parsed()?;
            let reason =
                format!("Overwrite new schema with id {id} is not permitted: the id has another schema.");
            return Err(RegistryError::not_permitted(reason));
        }
        if held.is_none() && id > IMPORTED_ID_MAX.max(self.state.last_given_id(subject.context())) {
            let reason =
                format!("The id {id} leaves too little room for new schemas; the limit is {IMPORTED_ID_MAX}");
            return Err(RegistryError::not_permitted(reason));
        }
        let number = if wanted > 0 {
            wanted.unsigned_abs()
        } else if let Some(known) = self.state.live_versions(subject).find(|known| known.id == id) {
            known.number
        } else {
            self.next_number()?
        };
        if let Some(known) = self.state.stored(subject, number) {
            return self.import_again(id, known);
        }
        let content = if let Some(held) = held {
            Arc::clone(held)
        } else {
            let text = self.imported_text(self.parsed()?).to_owned();
            Arc::new(Content::new(self.format, text, self.attributes.clone()))
        };
        Ok(self.append(Version { subject: subject.clone(), number, id, is_deleted: false, content }))
    }

    fn import_again(&self, id: u32, known: &Version) -> Result<Decision<Version>, RegistryError> {
        let Version { subject, number, id: known_id, .. } = known;
        if !self.is(&known.content) {
            let reason = format!("Version {number} of subject {subject} already has another schema");
            return Err(RegistryError::not_permitted(reason));
        }
        if *known_id != id {
            let message = format!("Schema already registered with id {known_id} instead of input id {id}");
            return Err(RegistryError::new(42207, message));
        }
        let outcome = Version { is_deleted: false, ..known.clone() };
        Ok(Decision {
            records: if known.is_deleted { self.state.rewrite(&outcome) } else { Vec::new() },
            outcome,
        })
    }

    fn next_number(&self) -> Result<u32, RegistryError> {
        let last = self.state.stored_versions(self.subject).last().map_or(0, |last| last.number);
        if last < NUMBER_MAX { Ok(last + 1) } else { Err(used_up("versions of this subject")) }
    }

    fn append(&self, version: Version) -> Decision<Version> {
        let context = version.subject.context();
        let mut records = Vec::new();
        if !version.subject.is_in_default_context() && !self.state.has(&Key::Context(context.into())) {
            records.push(Record::context(context));
        }
        records.push(Record::version(&version));
        Decision { records, outcome: version }
    }
}

fn used_up(what: &str) -> RegistryError {
    RegistryError::not_permitted(format!("The {what} have reached {NUMBER_MAX}"))
}
