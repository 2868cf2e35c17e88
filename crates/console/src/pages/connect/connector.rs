//! One connector: why it has failed, its tasks, its topics with their lag, and its settings.

use std::collections::BTreeMap;

use askama::Template;
use axum::extract::Query;
use axum::response::Response;
use klamm_client::Operation;
use serde::Deserialize;

use super::gate;
use super::state::{State, group_of, running_tasks};
use crate::app::App;
use crate::connect::messages::{CLASS, Config, Info, Instance, Status, short_name};
use crate::connect::secrets::{Secrets, cut, exceptions_of};
use crate::connect::workers::{ConnectError, Workers};
use crate::failure::Failure;
use crate::html::page::{self, Frame, Pagination, Section};
use crate::html::text::urlencoded;
use crate::state::cached::DataAge;
use crate::state::lag::LagSums;

/// How many different failures, topics and settings the page shows.
const FAILURES_MAX: usize = 3;
const TOPICS_MAX: usize = 100;
const SETTINGS_MAX: usize = 300;
/// The characters of a stack trace, of one of its messages, and of a setting's value that the page shows.
const TRACE_CHARS_MAX: usize = 16_000;
const LINE_CHARS_MAX: usize = 1_000;

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct ConnectorQuery {
    name: String,
    /// The page of the tasks.
    page: usize,
}

struct TaskRow {
    id: u32,
    state: State,
    worker: String,
}

/// An error, without secrets, and the connector or the tasks that it has stopped.
struct Trouble {
    stopped: Vec<String>,
    /// The outermost and the innermost exception.
    causes: Vec<String>,
    trace: String,
}

#[derive(Template)]
#[template(path = "connector.html")]
struct ConnectorPage {
    frame: Frame,
    name: String,
    /// The query string that names the connector.
    link: String,
    state: State,
    is_paused: bool,
    is_stopped: bool,
    kind: String,
    plugin: String,
    running: String,
    troubles: Vec<Trouble>,
    tasks: Vec<TaskRow>,
    pagination: Pagination,
    /// The group of a sink, and its lag.
    group: Option<(String, String)>,
    /// Each topic with its lag, and the number of those that are left out.
    topics: Vec<(String, String)>,
    more_topics: usize,
    /// Why the workers do not name the topics.
    topics_problem: Option<String>,
    settings: Vec<(String, String)>,
    more_settings: usize,
    may_change: bool,
    data_age: DataAge,
}

/// The address of a connector's page.
pub(super) fn address(name: &str) -> String {
    format!("/connector?name={}", urlencoded(name))
}

pub(super) fn missing(name: &str) -> Failure {
    Failure::NotFound { what: format!("connector {name}") }
}

/// The settings and the status of a connector.
async fn describe(workers: &Workers, name: &str) -> Result<(Config, Status), Failure> {
    match tokio::try_join!(workers.config(name), workers.status(name)) {
        Ok((config, status)) => Ok((config.ok_or_else(|| missing(name))?, status.unwrap_or_default())),
        // The list has the connectors whose names the worker does not take in an address.
        Err(ConnectError::Unaddressable) => {
            let connector = workers.connectors().await?.remove(name).ok_or_else(|| missing(name))?;
            Ok((connector.info.map(Info::into_config).unwrap_or_default(), connector.status))
        }
        Err(error) => Err(error.into()),
    }
}

/// `GET /connector?name=`
pub(crate) async fn show(app: App, Query(query): Query<ConnectorQuery>) -> Result<Response, Failure> {
    let workers = gate::to_look(&app).await?;
    let name = query.name;
    let (config, status) = describe(workers, &name).await?;
    let configs = [&config];
    let (secrets, active, may_change) =
        tokio::join!(Secrets::of(workers, &configs), workers.topics(&name), app.may(Operation::Alter));
    let secrets = secrets?;
    let may_change = may_change?;
    let mut tasks: Vec<_> = status.tasks.iter().collect();
    tasks.sort_by_key(|task| (!task.has_failed(), task.id));
    let pagination = Pagination::of(&mut tasks, query.page);
    let mut data_age = DataAge::default();
    let group = group_of(&name, &status, &config);
    let lag = match &group {
        Some(group) => data_age.note("the lag", app.snapshot().group(group).await),
        None => None,
    };
    let sums = lag.as_ref().filter(|lag| lag.is_complete).map(|lag| &lag.value.sums);
    let mut topics: BTreeMap<_, _> =
        active.iter().flatten().map(|topic| (topic.clone(), "–".to_owned())).collect();
    topics.extend(
        sums.into_iter().flat_map(|sums| &sums.topics).map(|(topic, lag)| (topic.to_string(), lag.text())),
    );
    let setting = |(name, value): (&String, &String)| {
        let shown =
            if may_change { secrets.shown(name, value) } else { secrets.shown_to_viewer(name, value) };
        (name.clone(), cut(shown.to_owned(), LINE_CHARS_MAX))
    };
    let task = |task: &&Instance| TaskRow {
        id: task.id,
        state: State::of_instance(task),
        worker: task.worker_id.clone().unwrap_or_default(),
    };
    Ok(page::show(&ConnectorPage {
        frame: app.frame(Section::Connect),
        link: format!("name={}", urlencoded(&name)),
        name,
        state: State::of_connector(&status),
        is_paused: status.is_paused(),
        is_stopped: status.is_stopped(),
        kind: status.kind.clone(),
        plugin: config.get(CLASS).map_or("", |class| short_name(class)).to_owned(),
        running: running_tasks(&status),
        troubles: troubles(&status.connector, &tasks, may_change.then_some(&secrets)),
        tasks: tasks.iter().map(task).collect(),
        pagination,
        group: group.map(|group| (group, total_lag(sums))),
        more_topics: topics.len().saturating_sub(TOPICS_MAX),
        topics: topics.into_iter().take(TOPICS_MAX).collect(),
        topics_problem: active.err().map(|error| secrets.mask_error(error).to_string()),
        settings: config.iter().take(SETTINGS_MAX).map(setting).collect(),
        more_settings: config.len().saturating_sub(SETTINGS_MAX),
        may_change,
        data_age,
    }))
}

fn total_lag(sums: Option<&LagSums>) -> String {
    match sums {
        Some(sums) if sums.uncommitted == sums.total.partitions => "no commit".to_owned(),
        Some(sums) => sums.total.text(),
        None => "unknown".to_owned(),
    }
}

/// The first different errors. The tasks of a connector usually fail alike. Without `secrets`, their messages
/// are left out.
fn troubles(connector: &Instance, tasks: &[&Instance], secrets: Option<&Secrets>) -> Vec<Trouble> {
    let named = tasks.iter().map(|task| (format!("task {}", task.id), *task));
    let mut by_trace: Vec<(&str, Vec<String>)> = Vec::new();
    for (name, instance) in [("the connector".to_owned(), connector)].into_iter().chain(named) {
        let Some(trace) = instance.trace.as_deref().filter(|_| instance.has_failed()) else { continue };
        match by_trace.iter_mut().find(|(known, _)| *known == trace) {
            Some((_, stopped)) => stopped.push(name),
            None => by_trace.push((trace, vec![name])),
        }
    }
    let trouble = |(trace, stopped): (&str, Vec<String>)| {
        // A cut before the masking could leave the beginning of a secret.
        let trace =
            secrets.map_or_else(|| exceptions_of(trace), |secrets| secrets.mask(trace)).replace("\r\n", "\n");
        let innermost = trace.lines().filter_map(|line| line.strip_prefix("Caused by: ")).next_back();
        let causes = trace.lines().take(1).chain(innermost).map(|line| cut(line.to_owned(), LINE_CHARS_MAX));
        Trouble { stopped, causes: causes.collect(), trace: cut(trace, TRACE_CHARS_MAX) }
    };
    by_trace.into_iter().take(FAILURES_MAX).map(trouble).collect()
}
