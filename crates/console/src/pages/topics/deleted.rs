//! The deleted topics that can come back, and the forms that bring them back or erase them.

use askama::Template;
use axum::Form;
use axum::extract::Query;
use axum::response::{IntoResponse as _, Redirect, Response};
use klamm_client::{DeletedTopic, Trash, TrashAdmin};
use serde::Deserialize;

use super::topic::wait_for_partition_count;
use crate::app::App;
use crate::change::Command;
use crate::failure::Failure;
use crate::html::page::{self, Frame, Pagination, Section};
use crate::html::text::{bytes, span, time};
use crate::html::token::Token;

/// Returns the trash, or why the cluster has none.
async fn load(app: &App) -> Result<Result<Trash, String>, Failure> {
    Ok(TrashAdmin::new(app.admin().clone()).list().await?)
}

/// How long a topic that is deleted now can come back; `None` if it cannot, or if that is not known.
pub(super) async fn grace(app: &App) -> Option<String> {
    let trash = load(app).await.ok()?.ok()?;
    (trash.retention_ms > 0).then(|| span(trash.retention_ms))
}

struct Row {
    topic: DeletedTopic,
    deleted_at: Option<String>,
    expires_at: Option<String>,
    remote: Option<String>,
}

impl Row {
    fn new(trash: &Trash, topic: &DeletedTopic) -> Self {
        Self {
            deleted_at: topic.deleted_at.map(time),
            expires_at: trash.expiry(topic).map(time),
            remote: (topic.remote_bytes > 0).then(|| bytes(topic.remote_bytes)),
            topic: topic.clone(),
        }
    }
}

#[derive(Template)]
#[template(path = "deleted_topics.html")]
struct ListPage {
    frame: Frame,
    /// How long topics stay, or why they do not.
    grace: Result<String, String>,
    pagination: Pagination,
    rows: Vec<Row>,
}

/// Which part of the list.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct ListQuery {
    page: usize,
}

/// `GET /deleted-topics`
pub(crate) async fn list(app: App, Query(query): Query<ListQuery>) -> Result<Response, Failure> {
    let trash = load(&app).await?;
    let mut rows = Vec::new();
    if let Ok(trash) = &trash {
        rows.extend(trash.topics.iter().rev().map(|topic| Row::new(trash, topic)));
    }
    let pagination = Pagination::of(&mut rows, query.page);
    let grace = trash.and_then(|trash| match trash.retention_ms {
        0 => Err("klamm.trash.retention.ms is 0".to_owned()),
        millis => Ok(span(millis)),
    });
    Ok(page::show(&ListPage { frame: app.frame(Section::Topics), grace, pagination, rows }))
}

#[derive(Template)]
#[template(path = "deleted_topic.html")]
struct TopicPage {
    frame: Frame,
    token: Token,
    row: Row,
    undelete: [Command; 1],
    erase: [Command; 1],
}

/// A deleted topic, and what a form says about it.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct TopicForm {
    id: String,
    /// The new name for an undelete, or the old one as the confirmation of an erasure.
    name: String,
    accept_loss: String,
}

async fn find(app: &App, id: &str) -> Result<Row, Failure> {
    let found = load(app).await?.ok().and_then(|trash| {
        let topic = trash.topics.iter().find(|topic| id.parse() == Ok(topic.id))?;
        Some(Row::new(&trash, topic))
    });
    found.ok_or_else(|| Failure::NotFound { what: format!("deleted topic with the id {id}") })
}

/// `GET /deleted-topic`
pub(crate) async fn show(app: App, Query(query): Query<TopicForm>) -> Result<Response, Failure> {
    let row = find(&app, &query.id).await?;
    let named = |command: Command| command.argument(&row.topic.name).option("--id", row.topic.id);
    let is_incomplete = row.topic.incomplete_partitions > 0;
    let undelete = [named(Command::new("klamm topic undelete")).flag_if(is_incomplete, "--accept-loss")];
    let erase = [named(Command::costly("klamm topic delete", "erases the records")).flag("--permanently")];
    Ok(page::show(&TopicPage { frame: app.frame(Section::Topics), token: app.token(), row, undelete, erase }))
}

/// `POST /deleted-topic/undelete`
pub(crate) async fn undelete(app: App, Form(form): Form<TopicForm>) -> Result<Response, Failure> {
    let topic = find(&app, &form.id).await?.topic;
    let name = form.name.trim();
    TrashAdmin::new(app.admin().clone()).undelete(&topic, name, !form.accept_loss.is_empty()).await?;
    // The topic is back even if this times out, and its page shows the partitions without a leader.
    _ = app.admin().wait_for_leaders(name).await;
    wait_for_partition_count(&app, name, Some(topic.partitions)).await;
    Ok(Redirect::to(&format!("/topics/{name}/partitions")).into_response())
}

/// `POST /deleted-topic/erase`
pub(crate) async fn erase(app: App, Form(form): Form<TopicForm>) -> Result<Response, Failure> {
    let topic = find(&app, &form.id).await?.topic;
    if form.name.trim() != topic.name {
        return Err(Failure::form(
            "Name",
            format!("to erase this topic, write {}; nothing was erased", topic.name),
        ));
    }
    TrashAdmin::new(app.admin().clone()).erase(&topic.name, topic.id).await?;
    Ok(Redirect::to("/deleted-topics").into_response())
}
