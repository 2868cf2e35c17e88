//! Adds and deletes schemas, and changes compatibility levels.

use klamm_registry::client::{Deletion, NewSchema, RequestError, Setting, StoredSchema};

use crate::app::App;
use crate::change::{Change, ChangeForm, Command, Field, Fields, Preview, Table};
use crate::failure::Failure;
use crate::html::page::Section;
use crate::html::text::{counted, urlencoded};
use crate::pages::subjects::{changed_lines, readable, registry};
use crate::records::decode::indented;

/// The most versions and referrers that a preview names.
const NAMED_MAX: usize = 20;

/// `/new-schema`; with `?subject=`, the form begins with the newest version of that subject.
pub(crate) struct AddSchema(Fields);

/// `/schema/delete?subject=`
pub(crate) struct DeleteSchema(Fields);

/// `/schema/level?subject=`; without a subject, the level of the registry.
pub(crate) struct SetLevel(Fields);

fn subject_address(subject: &str) -> String {
    if subject.is_empty() {
        "/schemas".to_owned()
    } else {
        format!("/schema?subject={}", urlencoded(subject))
    }
}

async fn newest(app: &App, subject: &str) -> Result<Option<StoredSchema>, Failure> {
    match registry(app).await?.version(subject, None).await {
        Err(error) if error.is_not_found() => Ok(None),
        found => Ok(Some(found?)),
    }
}

fn identity(schema: Option<&StoredSchema>) -> String {
    Preview::basis_of(&schema.map(|schema| (schema.version, schema.id, &schema.schema)))
}

/// Tells a schema that the registry does not take from a fault of the registry.
fn of_schema(error: RequestError) -> Failure {
    match error {
        RequestError::Rejected { status: 409 | 422, .. } => Failure::form("Schema", error.to_string()),
        _ => error.into(),
    }
}

impl AddSchema {
    fn subject(&self) -> &str {
        self.0.addressed("subject").unwrap_or_else(|| self.0.trimmed("subject"))
    }

    /// The version with which the form begins.
    async fn beginning(&self, app: &App) -> Result<Option<StoredSchema>, Failure> {
        match self.0.addressed("subject") {
            Some(subject) => newest(app, subject).await,
            None => registry(app).await.map(|_| None),
        }
    }

    fn schema(&self) -> Result<NewSchema, Failure> {
        let references = serde_json::from_str(self.0.given("references").unwrap_or("[]"));
        Ok(NewSchema {
            schema: self.0.get("schema").replace("\r\n", "\n"),
            schema_type: self.0.get("kind").to_owned(),
            references: references.map_err(|error| Failure::form("References", error.to_string()))?,
        })
    }
}

impl Change for AddSchema {
    type Plan = NewSchema;
    type Form = ChangeForm;

    const FIELDS: &'static [&'static str] = &["subject", "kind", "schema", "references"];

    fn new(fields: Fields) -> Self {
        Self(fields)
    }

    async fn origin(&self, app: &App) -> Result<String, Failure> {
        Ok(self.beginning(app).await?.map(|schema| identity(Some(&schema))).unwrap_or_default())
    }

    async fn form(&self, app: &App) -> Result<ChangeForm, Failure> {
        let form = match self.0.addressed("subject") {
            Some(subject) => ChangeForm::new(
                Section::Schemas,
                format!("New schema of {subject}"),
                subject_address(subject),
            ),
            None => {
                let hint = "For the values of a topic its name and -value, for its keys -key";
                let subject = Field::text("subject", "Subject").required().hint(hint);
                ChangeForm::new(Section::Schemas, "New schema", "/schemas").field(subject)
            }
        };
        let old = self.beginning(app).await?;
        let references = old.as_ref().map(StoredSchema::references).filter(|all| !all.is_empty());
        let references = references.and_then(|all| serde_json::to_string(all).ok()).unwrap_or_default();
        let kinds = [("AVRO", "Avro"), ("PROTOBUF", "Protobuf"), ("JSON", "JSON Schema")];
        Ok(form
            .field(Field::select("kind", "Type").options(kinds).value(old.as_ref().map_or("AVRO", StoredSchema::kind)))
            .field(Field::area("schema", "Schema").required().value(old.as_ref().map(readable).unwrap_or_default()))
            .field(Field::area("references", "References").value(references).hint(
                r#"The schemas that this one uses, as [{"name": "shop.Customer", "subject": "customer", "version": 1}]"#,
            )))
    }

    async fn preview(&self, app: &App) -> Result<(Preview, NewSchema), Failure> {
        let subject = self.subject();
        if subject.is_empty() {
            return Err(Failure::form("Subject", "write its name, as orders-value"));
        }
        let schema = self.schema()?;
        let old = newest(app, subject).await?;
        match registry(app).await?.check(subject, &schema).await {
            Ok(result) if !result.is_compatible => {
                let reasons = result.messages.join("\n");
                let problem = format!("the subject's compatibility level rejects this version.\n{reasons}");
                return Err(Failure::form("Schema", problem));
            }
            // Older registries check only against a version that exists.
            Err(error) if old.is_some() || !error.is_not_found() => return Err(of_schema(error)),
            _ => {}
        }
        let effect = match &old {
            Some(old) => format!(
                "It fits, and follows v{} of {subject}, unless the subject has it already.",
                old.version
            ),
            None => format!("It fits, and becomes the first schema of {subject}."),
        };
        let is_json = schema.schema_type != "PROTOBUF";
        let text = if is_json { indented(&schema.schema, usize::MAX).0 } else { schema.schema.clone() };
        let lines = old.as_ref().and_then(|old| changed_lines(&readable(old), &text));
        let references =
            schema.references.iter().map(|to| format!("{}={}:{}", to.name, to.subject, to.version));
        let command = Command::new("klamm schema register").argument(subject).argument("FILE");
        let command = command.option("--type", schema.schema_type.to_lowercase());
        let preview = Preview {
            effects: vec![effect],
            table: lines
                .filter(|lines| !lines.is_empty())
                .map(|lines| Table::new(&["Change", "Line"], lines.into_iter())),
            commands: vec![command.options("--reference", references)],
            button: "Save",
            basis: identity(old.as_ref()),
            ..Preview::default()
        };
        Ok((preview, schema))
    }

    async fn apply(&self, app: &App, schema: NewSchema) -> Result<String, Failure> {
        registry(app).await?.register(self.subject(), &schema).await.map_err(of_schema)?;
        Ok(subject_address(self.subject()))
    }
}

impl Change for DeleteSchema {
    type Plan = Deletion;
    type Form = ChangeForm;

    const FIELDS: &'static [&'static str] = &["subject", "version", "permanent"];

    fn new(fields: Fields) -> Self {
        Self(fields)
    }

    async fn form(&self, _: &App) -> Result<ChangeForm, Failure> {
        let subject = self.0.get("subject");
        let permanent = Field::checks("permanent", "How").options([("on", "permanently, with the ids")]);
        Ok(ChangeForm::new(
            Section::Schemas,
            format!("Delete schemas of {subject}"),
            subject_address(subject),
        )
        .field(Field::text("version", "Version").hint("Its number; empty for all"))
        .field(permanent))
    }

    async fn preview(&self, app: &App) -> Result<(Preview, Deletion), Failure> {
        let version = self.0.given("version").map(str::parse::<u32>).transpose();
        let deletion = Deletion {
            subject: self.0.get("subject").to_owned(),
            version: version.map_err(|_| Failure::form("Version", "write its number, or nothing"))?,
            is_permanent: self.0.has("permanent"),
        };
        if deletion.subject.is_empty() {
            return Err(Failure::form("Subject", "choose one in the list of schemas"));
        }
        let registry = registry(app).await?;
        let versions = deletion.versions(&registry).await?;
        let referrers = deletion.referrers(&registry).await?;
        // A subject that was deleted permanently and made again has the same numbers with other schemas.
        let newest = registry.version(&deletion.subject, versions.iter().copied().max()).await?;

        let named =
            Vec::from_iter(versions.iter().take(NAMED_MAX).map(|version| format!("v{version}"))).join(", ");
        let more = if versions.len() > NAMED_MAX { ", and more" } else { "" };
        let mut effects = vec![format!(
            "This deletes {} of {}: {named}{more}.",
            counted(versions.len(), "version"),
            deletion.subject
        )];
        let mut warnings = Vec::new();
        if deletion.is_permanent {
            warnings.push("Their ids go too, unless other subjects have them. Records with these ids cannot be decoded any more.".to_owned());
        } else {
            effects.push(
                "Consumers still get these schemas by their ids, so all records stay readable.".to_owned(),
            );
        }
        let named = referrers
            .iter()
            .take(NAMED_MAX)
            .map(|(version, by)| format!("{} v{} refers to v{version}", by.subject, by.version));
        let named = Vec::from_iter(named).join("; ");
        let command = Command::new("klamm schema delete")
            .argument(&deletion.subject)
            .options("--version", deletion.version);
        let preview = Preview {
            effects,
            warnings,
            commands: vec![command.flag_if(deletion.is_permanent, "--permanent")],
            button: if deletion.is_permanent { "Delete permanently" } else { "Delete" },
            is_destructive: true,
            blocked: (!named.is_empty())
                .then(|| format!("First delete the versions that refer to these: {named}.")),
            basis: Preview::basis_of(&(versions, newest.id, newest.schema)),
            ..Preview::default()
        };
        Ok((preview, deletion))
    }

    async fn apply(&self, app: &App, deletion: Deletion) -> Result<String, Failure> {
        let registry = registry(app).await?;
        deletion.apply(&registry).await?;
        app.snapshot().on_subject_deleted();
        let has_more = registry.live_versions(&deletion.subject).await.is_ok_and(|live| !live.is_empty());
        Ok(subject_address(if has_more { &deletion.subject } else { "" }))
    }
}

impl SetLevel {
    fn subject(&self) -> Option<&str> {
        Some(self.0.get("subject")).filter(|subject| !subject.is_empty())
    }
}

impl Change for SetLevel {
    /// The level, or the word that removes it.
    type Plan = String;
    type Form = ChangeForm;

    const FIELDS: &'static [&'static str] = &["subject", "level"];

    fn new(fields: Fields) -> Self {
        Self(fields)
    }

    async fn form(&self, app: &App) -> Result<ChangeForm, Failure> {
        let (level, is_own) = registry(app).await?.setting(Setting::Compatibility, self.subject()).await?;
        let levels = Setting::Compatibility.values().iter().copied().chain([Setting::DEFAULT]);
        let field = Field::select("level", "Level")
            .options(levels.map(|level| (level, level.to_lowercase())))
            .value(if is_own { level } else { Setting::DEFAULT.to_owned() })
            .hint("default removes the level, so that the inherited one applies");
        let title = format!("Compatibility level of {}", self.subject().unwrap_or("the registry"));
        Ok(ChangeForm::new(Section::Schemas, title, subject_address(self.0.get("subject"))).field(field))
    }

    async fn preview(&self, app: &App) -> Result<(Preview, String), Failure> {
        let level = Setting::Compatibility
            .parse(self.0.get("level"))
            .map_err(|problem| Failure::form("Level", problem))?;
        let (old, is_own) = registry(app).await?.setting(Setting::Compatibility, self.subject()).await?;
        let owner = self.subject().unwrap_or("the registry, and so of each subject without its own,");
        let inherited = if is_own { "" } else { " (inherited)" };
        let new = level.to_lowercase();
        let mut effects =
            vec![format!("The level of {owner} changes from {}{inherited} to {new}.", old.to_lowercase())];
        effects.extend(meaning(&level));
        let warning = "The registry will accept every new version, also one that consumers cannot read.";
        let preview = Preview {
            basis: Preview::basis_of(&effects),
            effects,
            warnings: Vec::from_iter((level == "NONE").then(|| warning.to_owned())),
            commands: vec![
                Command::new("klamm schema config").arguments(self.subject()).option("--compatibility", new),
            ],
            button: "Change the level",
            ..Preview::default()
        };
        Ok((preview, level))
    }

    async fn apply(&self, app: &App, level: String) -> Result<String, Failure> {
        registry(app).await?.change(Setting::Compatibility, self.subject(), &level).await?;
        Ok(subject_address(self.0.get("subject")))
    }
}

/// What a level demands of a new version.
fn meaning(level: &str) -> Option<String> {
    let (direction, others) = match level.strip_suffix("_TRANSITIVE") {
        Some(direction) => (direction, "every earlier version"),
        None => (level, "the version before it"),
    };
    let demand = match direction {
        "BACKWARD" => format!("A new version must be able to read the records of {others}."),
        "FORWARD" => format!("The records of a new version must be readable with {others}."),
        "FULL" => format!("A new version and {others} must be able to read each other's records."),
        _ => return None,
    };
    Some(format!("{demand} Existing versions are not checked again."))
}
