//! The search field of the menu: topics, groups and subjects by a part of their names.

use askama::Template;
use axum::extract::Query;
use axum::response::Response;
use serde::Deserialize;

use crate::app::App;
use crate::failure::Failure;
use crate::html::page::{self, Frame, Section};
use crate::state::cached::DataAge;

/// Names of each kind on the page; a link leads to the rest.
const NAMES_MAX: usize = 10;

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct SearchQuery {
    q: String,
}

/// The matches of one kind.
struct Matches {
    title: &'static str,
    /// The beginnings of two addresses: `page` is followed by the name of one match, and `list` by the search
    /// text, for the list of all matches.
    page: &'static str,
    list: &'static str,
    names: Vec<String>,
    total: usize,
}

#[derive(Template)]
#[template(path = "search.html")]
struct SearchPage {
    frame: Frame,
    text: String,
    kinds: Vec<Matches>,
    /// Lists that could not be searched.
    notes: Vec<String>,
    data_age: DataAge,
}

/// `GET /search?q=`
pub(crate) async fn show(app: App, Query(query): Query<SearchQuery>) -> Result<Response, Failure> {
    let snapshot = app.snapshot();
    let (topics, groups, subjects) =
        tokio::join!(snapshot.topics(), snapshot.group_list(), snapshot.subjects(app.schemas()));
    let text = query.q.trim().to_owned();
    let mut data_age = DataAge::default();
    let mut kinds = Vec::new();
    let mut notes = Vec::new();
    notes.extend(groups.as_ref().err().map(|error| format!("Groups were not searched: {error}")));
    notes.extend(subjects.as_ref().err().map(|error| format!("Schemas were not searched: {error}")));
    if let Some(topics) = data_age.note("topics", Ok(topics?)) {
        let names = topics.value.all.iter().map(|topic| &topic.name);
        kinds.push(find(&text, names, ["Topics", "/topics/", "/topics?internal=on&name="]));
    }
    if let Some(groups) = data_age.note("groups", groups) {
        let names = groups.value.iter().map(|group| &group.group);
        kinds.push(find(&text, names, ["Groups", "/group?id=", "/groups?name="]));
    }
    if let Some(subjects) = data_age.note("schemas", subjects) {
        kinds.push(find(&text, subjects.value.iter(), ["Schemas", "/schema?subject=", "/schemas?name="]));
    }
    kinds.retain(|kind| kind.total > 0);
    Ok(page::show(&SearchPage { frame: app.frame(Section::None), text, kinds, notes, data_age }))
}

fn find<'a>(
    text: &str,
    names: impl Iterator<Item = &'a String>,
    [title, page, list]: [&'static str; 3],
) -> Matches {
    let wanted = text.to_lowercase();
    let found: Vec<_> = names.filter(|name| name.to_lowercase().contains(&wanted)).collect();
    Matches {
        title,
        page,
        list,
        total: found.len(),
        names: found.into_iter().take(NAMES_MAX).cloned().collect(),
    }
}
