//! Lists the dead letters of a share group, and sends all or chosen ones back to their topic.

use std::collections::BTreeMap;

use askama::Template;
use axum::Form;
use axum::extract::Query;
use axum::response::Response;
use klamm_client::ShareGroup;
use klamm_client::replay::{DeadLetter, Outcome, RecordAddress, Replay};
use serde::Deserialize;

use crate::app::App;
use crate::change::Command;
use crate::failure::Failure;
use crate::html::page::{self, Frame, Pagination, Section};
use crate::html::text::{self, count};
use crate::html::token::Token;

/// The most records of a dead-letter topic. Each page reads all of them.
const LETTERS_MAX: u64 = 100_000;
/// The most records whose problem a page names.
const PROBLEMS_MAX: usize = 20;

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct ReplayQuery {
    id: String,
    page: usize,
}

struct Row {
    record: RecordAddress,
    letter: DeadLetter,
    time: String,
}

/// What a replay has done.
#[derive(Default)]
struct Report {
    sent: usize,
    failed: usize,
    problems: Vec<String>,
}

#[derive(Template)]
#[template(path = "replay.html")]
struct ReplayPage {
    frame: Frame,
    token: Token,
    id: String,
    report: Option<Report>,
    /// The records that have not been sent back yet.
    rows: Vec<Row>,
    pagination: Pagination,
    sent_before: usize,
    /// The last waiting letter in each partition of the dead-letter topic.
    last: Vec<RecordAddress>,
    commands: Vec<Command>,
}

/// `GET /group/replay?id=`
pub(crate) async fn list(app: App, Query(query): Query<ReplayQuery>) -> Result<Response, Failure> {
    show(&app, query, None).await
}

/// `POST /group/replay`, with the field `id`, and either `all` or one `record` for each chosen record.
/// With `last`, `all` leaves out the letters that have arrived since the page was loaded.
pub(crate) async fn send(app: App, Form(fields): Form<Vec<(String, String)>>) -> Result<Response, Failure> {
    let values =
        |name: &'static str| fields.iter().filter(move |(key, _)| key == name).map(|(_, value)| value);
    let id = values("id").next().cloned().unwrap_or_default();
    let is_all = values("all").next().is_some();
    let chosen = values("record").map(|text| text.parse()).collect::<Result<Vec<RecordAddress>, _>>();
    let chosen = chosen.map_err(|error| Failure::form("Record", error.to_string()))?;
    if !is_all && chosen.is_empty() {
        return Err(Failure::form("Record", "choose at least one"));
    }
    let mut replay = open(&app, &id).await?;
    if !is_all {
        replay.choose(&chosen)?;
    } else if values("last").next().is_some() {
        let last: BTreeMap<_, _> = values("last")
            .filter_map(|text| text.parse::<RecordAddress>().ok())
            .map(|last| (last.partition, last.offset))
            .collect();
        let was_shown = |at: &RecordAddress| last.get(&at.partition).is_some_and(|last| at.offset <= *last);
        let shown = replay.remaining().filter(|(_, letter, _)| was_shown(&letter.address));
        let shown: Vec<_> = shown.map(|(record, _, _)| record.clone()).collect();
        replay.choose(&shown)?;
    }
    let mut report = Report::default();
    while let Some(outcomes) = replay.step(text::now()).await? {
        for (record, outcome) in outcomes {
            report.sent += usize::from(outcome == Outcome::Sent);
            let Some(problem) = outcome.problem() else { continue };
            report.failed += 1;
            if report.problems.len() < PROBLEMS_MAX {
                report.problems.push(format!("{record} is not sent: {problem}"));
            }
        }
    }
    show(&app, ReplayQuery { id, page: 1 }, Some(report)).await
}

async fn open(app: &App, id: &str) -> Result<Replay, Failure> {
    let topic = ShareGroup::new(app.admin(), id).dead_letter_topic().await?;
    if let Some(records) = topic.and_then(|topic| topic.records).filter(|records| *records > LETTERS_MAX) {
        let problem = format!("{} are too many for a page: use klamm group replay", count(records));
        return Err(Failure::form("Dead letters", problem));
    }
    Ok(Replay::open(app.admin(), id).await?)
}

async fn show(app: &App, query: ReplayQuery, report: Option<Report>) -> Result<Response, Failure> {
    let replay = open(app, &query.id).await?;
    let (sent, mut waiting): (Vec<_>, Vec<_>) = replay.remaining().partition(|(_, _, is_sent)| *is_sent);
    let mut last = BTreeMap::new();
    for (_, DeadLetter { address, .. }, _) in &waiting {
        let known = last.entry(&address.partition).or_insert(address);
        *known = address.max(*known);
    }
    let last = last.into_values().cloned().collect();
    let pagination = Pagination::of(&mut waiting, query.page);
    let rows = waiting.into_iter().map(|(record, letter, _)| Row {
        record: record.clone(),
        letter: letter.clone(),
        time: text::time(letter.written_at),
    });
    Ok(page::show(&ReplayPage {
        frame: app.frame(Section::Groups),
        token: app.token(),
        commands: vec![Command::new("klamm group replay").argument(&query.id)],
        last,
        id: query.id,
        report,
        rows: rows.collect(),
        pagination,
        sent_before: sent.len(),
    }))
}
