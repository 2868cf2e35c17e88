//! The schemas of a registry: its subjects, their versions and what changed between them, and new versions.

use askama::Template;
use axum::Form;
use axum::extract::Query;
use axum::response::{IntoResponse as _, Redirect, Response};
use klamm_registry::client::{
    Compatibility, NewSchema, Reference, RegistryClient, RequestError, Setting, StoredSchema, Usage,
};
use serde::Deserialize;
use similar::{ChangeTag, TextDiff};

use crate::app::App;
use crate::change::Command;
use crate::failure::Failure;
use crate::html::page::{self, Frame, Pagination, Section};
use crate::html::text::urlencoded;
use crate::html::token::Token;
use crate::records::decode::indented;
use crate::state::topic::Topic;

/// Comparing longer schemas would take too long for a page.
const COMPARED_BYTES_MAX: usize = 256 << 10;
/// How many versions have a tab, and how many other subjects are named.
const VERSIONS_SHOWN_MAX: usize = 20;
const USAGES_SHOWN_MAX: usize = 10;

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct ListQuery {
    name: String,
    page: usize,
}

#[derive(Template)]
#[template(path = "schemas.html")]
struct SubjectsPage {
    frame: Frame,
    query: ListQuery,
    pagination: Pagination,
    rows: Vec<String>,
    total: usize,
}

/// `GET /schemas`
pub(crate) async fn list(app: App, Query(query): Query<ListQuery>) -> Result<Response, Failure> {
    let mut rows = registry(&app).await?.subjects(false).await?;
    rows.sort_unstable();
    let total = rows.len();
    let wanted = query.name.trim().to_lowercase();
    rows.retain(|subject| subject.to_lowercase().contains(&wanted));
    let pagination = Pagination::of(&mut rows, query.page);
    Ok(page::show(&SubjectsPage { frame: app.frame(Section::Schemas), query, pagination, rows, total }))
}

pub(crate) async fn registry(app: &App) -> Result<RegistryClient, Failure> {
    let missing = || Failure::NotFound {
        what:
            "schema registry here: set klamm.registry.listener on the brokers, or name another registry with \
               --schema-registry or klamm.console.schema.registry.url"
                .to_owned(),
    };
    app.schemas().registry().await?.ok_or_else(missing)
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct SubjectQuery {
    subject: String,
    /// The newest, if empty.
    version: String,
    /// The version to compare with: the one before if empty, or `none`.
    compare: String,
}

/// A line of a schema, and whether it was added, removed or unchanged.
struct Line {
    mark: char,
    class: &'static str,
    text: String,
}

struct Version {
    number: u32,
    /// Empty, `latest` or `deleted`.
    note: &'static str,
}

#[derive(Template)]
#[template(path = "schema.html")]
struct SubjectPage {
    frame: Frame,
    subject: String,
    /// The topic that the subject is named after, if it exists.
    topic: Option<String>,
    /// Those around the shown one, the newest first.
    versions: Vec<Version>,
    version_count: usize,
    version: u32,
    /// The version with which it is compared.
    compared: Option<u32>,
    is_too_large: bool,
    schema: StoredSchema,
    lines: Vec<Line>,
    compatibility: String,
    /// The first of the other subjects with the same schema, and their number.
    usages: Vec<Usage>,
    usage_count: usize,
    url: String,
}

impl SubjectPage {
    fn is_compared(&self, other: &Version) -> bool {
        self.compared == Some(other.number)
    }
}

/// `GET /schema?subject=`
pub(crate) async fn show(app: App, Query(query): Query<SubjectQuery>) -> Result<Response, Failure> {
    let registry = registry(&app).await?;
    let subject = query.subject;
    let (all, live) = tokio::join!(registry.versions(&subject, true), registry.live_versions(&subject));
    let (mut all, live) = (all?, live?);
    all.sort_unstable_by(|one, other| other.cmp(one));
    let latest = live.iter().copied().max();
    let version = query
        .version
        .parse()
        .ok()
        .or(latest)
        .or(all.first().copied())
        .filter(|version| all.contains(version));
    let version = version.ok_or_else(|| Failure::NotFound { what: format!("such version of {subject}") })?;
    let compared = match query.compare.as_str() {
        "" => live.iter().copied().filter(|other| *other < version).max(),
        chosen => chosen.parse().ok().filter(|other| all.contains(other)),
    };
    let schema = registry.version(&subject, Some(version)).await?;
    let text = readable(&schema);
    let old = match compared {
        Some(other) => readable(&registry.version(&subject, Some(other)).await?),
        None => text.clone(),
    };
    let is_too_large = compared.is_some() && old.len() + text.len() > COMPARED_BYTES_MAX;
    let compatibility = match registry.setting(Setting::Compatibility, Some(&subject)).await {
        Ok((level, is_own)) => {
            format!("{} ({})", level.to_lowercase(), if is_own { "own" } else { "global" })
        }
        Err(error) => error.to_string(),
    };
    let mut usages = match schema.id {
        Some(id) => registry.usages(id).await.unwrap_or_default(),
        None => Vec::new(),
    };
    usages.retain(|usage| usage.subject != subject);
    let topic = match subject.strip_suffix("-value").or_else(|| subject.strip_suffix("-key")) {
        Some(name) => Topic::describe(app.cluster(), name).await?.map(|topic| topic.view.name),
        None => None,
    };
    Ok(page::show(&SubjectPage {
        frame: app.frame(Section::Schemas),
        url: registry.url_of(&subject, version),
        subject,
        topic,
        versions: versions_around(version, &all, &live),
        version_count: all.len(),
        version,
        compared,
        is_too_large,
        lines: compare(if is_too_large { &text } else { &old }, &text),
        schema,
        compatibility,
        usage_count: usages.len(),
        usages: usages.into_iter().take(USAGES_SHOWN_MAX).collect(),
    }))
}

/// The tabs beside the shown version. `all` has the newest first.
fn versions_around(shown: u32, all: &[u32], live: &[u32]) -> Vec<Version> {
    let skipped = all.partition_point(|number| *number > shown).saturating_sub(VERSIONS_SHOWN_MAX / 2);
    let version = |number: &u32| {
        let note = if live.iter().max() == Some(number) {
            "latest"
        } else if live.contains(number) {
            ""
        } else {
            "deleted"
        };
        Version { number: *number, note }
    };
    all.iter().skip(skipped).take(VERSIONS_SHOWN_MAX).map(version).collect()
}

/// Avro and JSON Schema are often stored in one long line.
fn readable(schema: &StoredSchema) -> String {
    match schema.kind() {
        "PROTOBUF" => schema.schema.clone(),
        _ => indented(&schema.schema, usize::MAX).0,
    }
}

fn compare(old: &str, new: &str) -> Vec<Line> {
    let line = |mark, class, text: &str| Line { mark, class, text: text.trim_end_matches('\n').to_owned() };
    let diff = TextDiff::from_lines(old, new);
    let changes = diff.iter_all_changes().map(|change| match change.tag() {
        ChangeTag::Equal => line(' ', "", change.value()),
        ChangeTag::Insert => line('+', "new", change.value()),
        ChangeTag::Delete => line('-', "gone", change.value()),
    });
    changes.collect()
}

/// A new version as the form has it.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct SchemaForm {
    subject: String,
    kind: String,
    schema: String,
    /// As the registry's API has them: a JSON array, or nothing.
    references: String,
    /// `save`; otherwise it is only checked.
    operation: String,
}

#[derive(Template)]
#[template(path = "new_schema.html")]
struct SchemaFormPage {
    frame: Frame,
    token: Token,
    form: SchemaForm,
    result: Option<Compatibility>,
    problem: Option<String>,
    /// Empty until the form has been checked.
    commands: Vec<Command>,
}

/// `GET /new-schema`: with the newest version, if the subject has one.
pub(crate) async fn ask(app: App, Query(query): Query<SubjectQuery>) -> Result<Response, Failure> {
    let registry = registry(&app).await?;
    let mut form = SchemaForm { subject: query.subject, ..SchemaForm::default() };
    if !form.subject.is_empty()
        && let Ok(newest) = registry.version(&form.subject, None).await
    {
        form.kind = newest.kind().to_owned();
        form.schema = readable(&newest);
        if !newest.references().is_empty() {
            form.references = serde_json::to_string(newest.references()).unwrap_or_default();
        }
    }
    Ok(form_page(&app, form, None, None))
}

fn form_page(
    app: &App,
    form: SchemaForm,
    result: Option<Compatibility>,
    problem: Option<String>,
) -> Response {
    let frame = app.frame(Section::Schemas);
    let references: Vec<Reference> = serde_json::from_str(&form.references).unwrap_or_default();
    let references = references.iter().map(|to| format!("{}={}:{}", to.name, to.subject, to.version));
    let command = Command::new("klamm schema register").argument(&form.subject).argument("FILE");
    let command = command.option("--type", form.kind.to_lowercase()).options("--reference", references);
    let commands = Vec::from_iter((result.is_some() || problem.is_some()).then_some(command));
    page::show(&SchemaFormPage { frame, token: app.token(), form, result, problem, commands })
}

/// `POST /new-schema`: checks it, or saves it.
pub(crate) async fn add(app: App, Form(mut form): Form<SchemaForm>) -> Result<Response, Failure> {
    let registry = registry(&app).await?;
    form.subject = form.subject.trim().to_owned();
    if form.subject.is_empty() {
        return Ok(form_page(&app, form, None, Some("Subject: write its name, as orders-value".to_owned())));
    }
    let references = if form.references.trim().is_empty() { "[]" } else { &form.references };
    let references = match serde_json::from_str(references) {
        Ok(references) => references,
        Err(error) => return Ok(form_page(&app, form, None, Some(format!("References: {error}")))),
    };
    let schema =
        NewSchema { schema: form.schema.replace("\r\n", "\n"), schema_type: form.kind.clone(), references };
    if form.operation != "save" {
        return Ok(match registry.check(&form.subject, &schema).await {
            Ok(result) => form_page(&app, form, Some(result), None),
            Err(error) => form_page(&app, form, None, Some(error.to_string())),
        });
    }
    match registry.register(&form.subject, &schema).await {
        Ok(_) => Ok(Redirect::to(&format!("/schema?subject={}", urlencoded(&form.subject))).into_response()),
        Err(error) => {
            // The check lists the reasons one by one.
            let is_conflict = matches!(error, RequestError::Rejected { status: 409, .. });
            let result = if is_conflict { registry.check(&form.subject, &schema).await.ok() } else { None };
            let result = result.filter(|result| !result.is_compatible);
            let problem = result.is_none().then(|| error.to_string());
            Ok(form_page(&app, form, result, problem))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_changed_is_marked() {
        let lines = compare("a\nb\nc\n", "a\nx\nc\n");
        let marks: Vec<_> = lines.iter().map(|line| (line.mark, line.text.as_str())).collect();
        assert_eq!(marks, [(' ', "a"), ('-', "b"), ('+', "x"), (' ', "c")]);
    }
}
