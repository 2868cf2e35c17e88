//! The schemas of a registry: its subjects, their versions, and what changed between them.

use askama::Template;
use axum::extract::Query;
use axum::response::Response;
use klamm_registry::client::{RegistryClient, Setting, StoredSchema, Usage};
use serde::Deserialize;
use similar::{ChangeTag, TextDiff};

use crate::app::App;
use crate::failure::Failure;
use crate::html::page::{self, Frame, Pagination, Section};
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
pub(super) fn readable(schema: &StoredSchema) -> String {
    match schema.kind() {
        "PROTOBUF" => schema.schema.clone(),
        _ => indented(&schema.schema, usize::MAX).0,
    }
}

/// The lines that a new text removes or adds, each with its mark. Returns `None` if the texts are too long.
pub(super) fn changed_lines(old: &str, new: &str) -> Option<Vec<Vec<String>>> {
    (old.len() + new.len() <= COMPARED_BYTES_MAX).then(|| {
        let lines = compare(&format!("{}\n", old.trim_end()), &format!("{}\n", new.trim_end()));
        let changed = lines.into_iter().filter(|line| line.mark != ' ');
        changed
            .map(|line| vec![if line.mark == '+' { "added" } else { "removed" }.to_owned(), line.text])
            .collect()
    })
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
