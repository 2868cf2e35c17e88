//! The schemas of a registry: its subjects, their versions and what changed between them, and new versions.

use askama::Template;
use axum::Form;
use axum::extract::Query;
use axum::response::{IntoResponse as _, Redirect, Response};
use serde::Deserialize;
use similar::{ChangeTag, TextDiff};

use crate::decode::indented;
use crate::failure::Failure;
use crate::guard::Token;
use crate::page::{self, Cut, Frame, Section};
use crate::schemas::registry::{Compatibility, NewSchema, Registry, Schema};
use crate::server::App;
use crate::text::urlencoded;
use crate::topic::Topic;

/// Comparing longer schemas would take too long for a page.
const COMPARED_BYTES_MAX: usize = 256 << 10;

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
    cut: Cut,
    rows: Vec<String>,
    total: usize,
}

/// `GET /schemas`
pub(crate) async fn list(app: App, Query(query): Query<ListQuery>) -> Result<Response, Failure> {
    let mut rows = registry(&app)?.subjects().await?;
    rows.sort_unstable();
    let total = rows.len();
    let wanted = query.name.trim().to_lowercase();
    rows.retain(|subject| subject.to_lowercase().contains(&wanted));
    let cut = Cut::of(&mut rows, query.page);
    Ok(page::show(&SubjectsPage { frame: app.frame(Section::Schemas), query, cut, rows, total }))
}

fn registry(app: &App) -> Result<&Registry, Failure> {
    let missing = || Failure::NotFound {
        what: "schema registry here: start the console with --schema-registry, or set \
               klamm.console.schema.registry.url"
            .to_owned(),
    };
    app.schemas().registry().ok_or_else(missing)
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct SubjectQuery {
    subject: String,
    /// The newest, if empty.
    version: String,
}

/// A line of a schema, and whether it is new, gone or as before.
struct Line {
    mark: char,
    class: &'static str,
    text: String,
}

#[derive(Template)]
#[template(path = "schema.html")]
struct SubjectPage {
    frame: Frame,
    subject: String,
    /// The topic that the subject is named after, if it exists.
    topic: Option<String>,
    versions: Vec<u32>,
    version: u32,
    /// The version before, with which it is compared.
    before: Option<u32>,
    schema: Schema,
    lines: Vec<Line>,
    compatibility: String,
}

/// `GET /schema?subject=`
pub(crate) async fn show(app: App, Query(query): Query<SubjectQuery>) -> Result<Response, Failure> {
    let registry = registry(&app)?;
    let subject = query.subject;
    let versions = registry.versions(&subject).await?;
    let wanted = query.version.parse().ok().or_else(|| versions.last().copied());
    let version = wanted.filter(|version| versions.contains(version));
    let version = version.ok_or_else(|| Failure::NotFound { what: format!("such version of {subject}") })?;
    let before = versions.iter().copied().filter(|other| *other < version).max();
    let schema = registry.version(&subject, &version.to_string()).await?;
    let text = readable(&schema);
    let old = match before {
        Some(before) => readable(&registry.version(&subject, &before.to_string()).await?),
        None => text.clone(),
    };
    let compatibility = registry.compatibility(&subject).await.unwrap_or_else(|error| error.to_string());
    let name = subject.strip_suffix("-value").or_else(|| subject.strip_suffix("-key"));
    let topic = match name {
        Some(name) => Topic::describe(app.cluster(), name).await?.map(|topic| topic.view.name),
        None => None,
    };
    Ok(page::show(&SubjectPage {
        frame: app.frame(Section::Schemas),
        subject,
        topic,
        versions,
        version,
        before,
        lines: compare(&old, &text),
        schema,
        compatibility,
    }))
}

/// Avro and JSON Schema are often stored in one long line.
fn readable(schema: &Schema) -> String {
    match schema.kind() {
        "PROTOBUF" => schema.schema.clone(),
        _ => indented(&schema.schema, usize::MAX).0,
    }
}

fn compare(old: &str, new: &str) -> Vec<Line> {
    let line = |mark, class, text: &str| Line { mark, class, text: text.trim_end_matches('\n').to_owned() };
    if old.len() + new.len() > COMPARED_BYTES_MAX {
        return new.lines().map(|text| line(' ', "", text)).collect();
    }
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
}

/// `GET /new-schema`: with the newest version, if the subject has one.
pub(crate) async fn ask(app: App, Query(query): Query<SubjectQuery>) -> Result<Response, Failure> {
    let registry = registry(&app)?;
    let mut form = SchemaForm { subject: query.subject, ..SchemaForm::default() };
    if !form.subject.is_empty()
        && let Ok(newest) = registry.version(&form.subject, "latest").await
    {
        form.kind = newest.kind().to_owned();
        form.schema = readable(&newest);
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
    page::show(&SchemaFormPage { frame, token: app.token(), form, result, problem })
}

/// `POST /new-schema`: checks it, or saves it.
pub(crate) async fn add(app: App, Form(mut form): Form<SchemaForm>) -> Result<Response, Failure> {
    let registry = registry(&app)?;
    form.subject = form.subject.trim().to_owned();
    if form.subject.is_empty() {
        return Ok(form_page(&app, form, None, Some("Subject: write its name, as orders-value".to_owned())));
    }
    let schema = NewSchema { schema: form.schema.replace("\r\n", "\n"), schema_type: form.kind.clone() };
    if form.operation != "save" {
        return Ok(match registry.check(&form.subject, &schema).await {
            Ok(result) => form_page(&app, form, Some(result), None),
            Err(error) => form_page(&app, form, None, Some(error.to_string())),
        });
    }
    match registry.register(&form.subject, &schema).await {
        Ok(_) => Ok(Redirect::to(&format!("/schema?subject={}", urlencoded(&form.subject))).into_response()),
        Err(error) => Ok(form_page(&app, form, None, Some(error.to_string()))),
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
