//! The deleted topics that can come back, and the forms that bring them back or erase them.

use std::time::Duration;

use askama::Template;
use axum::extract::Query;
use axum::response::Response;
use klamm_client::undelete::{DRAIN_SECONDS, Plan};
use klamm_client::{DeletedTopic, Trash, TrashAdmin, TrashOutlook, UndeleteRequest};
use klamm_types::TopicName;
use serde::Deserialize;

use super::topic::wait_for_partition_count;
use crate::app::App;
use crate::change::{Change, ChangeForm, Command, Field, Fields, Preview};
use crate::failure::Failure;
use crate::html::page::{self, Frame, Pagination, Section};
use crate::html::text::{bytes, span, time_element, urlencoded};

/// Returns the trash, or why the cluster has none.
async fn load(app: &App) -> Result<Result<Trash, String>, Failure> {
    Ok(TrashAdmin::new(app.admin().clone()).list().await?)
}

/// How long the topic `name` could come back after a deletion, and the warnings about the disks. There is no
/// time if it could not, or if that is not known.
pub(super) async fn grace(app: &App, name: &str) -> (Option<String>, Vec<String>) {
    let Ok(Ok(Trash { retention_ms: millis @ 1.., .. })) = load(app).await else { return (None, Vec::new()) };
    let outlook = TrashOutlook::before_deletion(app.admin(), &[name.to_owned()]).await;
    (outlook.unkept.is_empty().then(|| span(millis)), outlook.warnings)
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
            deleted_at: topic.deleted_at.map(time_element),
            expires_at: trash.expiry(topic).map(time_element),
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
    disk_warnings: Vec<String>,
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
    let mut disk_warnings = Vec::new();
    if let Ok(trash) = &trash {
        disk_warnings = TrashOutlook::of_deleted(app.admin(), trash).await.warnings;
        rows.extend(trash.topics.iter().rev().map(|topic| Row::new(trash, topic)));
    }
    let pagination = Pagination::of(&mut rows, query.page);
    let grace = trash.and_then(|trash| match trash.retention_ms {
        0 => Err("klamm.trash.retention.ms is 0".to_owned()),
        millis => Ok(span(millis)),
    });
    Ok(page::show(&ListPage { frame: app.frame(Section::Topics), grace, disk_warnings, pagination, rows }))
}

#[derive(Template)]
#[template(path = "deleted_topic.html")]
struct TopicPage {
    frame: Frame,
    row: Row,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct TopicQuery {
    id: String,
}

async fn find(app: &App, id: &str) -> Result<Row, Failure> {
    let found = load(app).await?.ok().and_then(|trash| {
        let topic =
            trash.topics.iter().find(|topic| id.parse().is_ok_and(|id| topic.id.is_same_topic(id)))?;
        Some(Row::new(&trash, topic))
    });
    found.ok_or_else(|| Failure::NotFound { what: format!("deleted topic with the id {id}") })
}

/// `GET /deleted-topic`
pub(crate) async fn show(app: App, Query(query): Query<TopicQuery>) -> Result<Response, Failure> {
    let row = find(&app, &query.id).await?;
    Ok(page::show(&TopicPage { frame: app.frame(Section::Topics), row }))
}

fn form_for(verb: &str, topic: &DeletedTopic) -> ChangeForm {
    let back = format!("/deleted-topic?id={}", urlencoded(&topic.id.to_string()));
    ChangeForm::new(Section::Topics, format!("{verb} {}", topic.name), back)
}

/// `/deleted-topic/undelete?id=`
pub(crate) struct Undelete(Fields);

impl Undelete {
    fn name<'a>(&'a self, topic: &'a DeletedTopic) -> &'a str {
        if self.0.has("name") { self.0.trimmed("name") } else { &topic.name }
    }
}

impl Change for Undelete {
    type Plan = Plan;
    type Form = ChangeForm;

    const FIELDS: &'static [&'static str] = &["id", "name", "accept_loss", "keep_acls"];

    fn new(fields: Fields) -> Self {
        Self(fields)
    }

    async fn form(&self, app: &App) -> Result<ChangeForm, Failure> {
        let topic = find(app, self.0.get("id")).await?.topic;
        let name = Field::text("name", "Bring it back as").value(&topic.name).required();
        let name = name.hint("If a new topic has the old name, that topic is put aside under another");
        let acls = [("on", "Do not bring back the ACLs that were removed with the topic")];
        let acls = Field::checks("keep_acls", "ACLs").options(acls);
        let form = form_for("Undelete", &topic).field(name).field(acls).complete_if(true);
        let loss = [("on", "Bring back what is left, and lose the rest")];
        let loss = Field::checks("accept_loss", "Lost records").options(loss);
        Ok(if topic.incomplete_partitions > 0 || self.0.has("accept_loss") { form.field(loss) } else { form })
    }

    async fn preview(&self, app: &App) -> Result<(Preview, Plan), Failure> {
        let topic = find(app, self.0.get("id")).await?.topic;
        let name = self.name(&topic);
        TopicName::new(name).map_err(|error| Failure::form("Name", error.to_string()))?;
        let accepts_loss = self.0.has("accept_loss");
        let loses = topic.incomplete_partitions > 0;
        let request = UndeleteRequest {
            new_name: name.to_owned(),
            accept_loss: accepts_loss,
            keeps_acls: self.0.has("keep_acls"),
            ..UndeleteRequest::default()
        };
        let plan = Box::pin(Plan::new(app.admin(), topic.clone(), request)).await?;
        let next_page = plan.request.aside_name.as_ref().map(|aside| {
            format!(
                "If groups have not finished {aside} by then, the next page lists them. Let them read it too."
            )
        });
        let command = Command::new("klamm topic undelete").argument(&topic.name).option("--id", topic.id);
        let command = command.options("--as", (name != topic.name).then_some(name));
        let preview = Preview {
            effects: plan.effects().into_iter().chain(next_page).collect(),
            commands: vec![
                command
                    .flag_if(accepts_loss, "--accept-loss")
                    .flag_if(plan.request.keeps_acls, "--keep-acls"),
            ],
            button: "Undelete",
            is_destructive: loses,
            blocked: (loses && !accepts_loss)
                .then(|| "This loses records. Accept the loss in the form first.".to_owned()),
            warnings: plan.warnings(),
            basis: format!("{} {:?} {:?}", topic.incomplete_partitions, plan.request.aside_name, plan.facts),
            ..Preview::default()
        };
        Ok((preview, plan))
    }

    async fn apply(&self, app: &App, plan: Plan) -> Result<String, Failure> {
        let name = &plan.request.new_name;
        // The topic is back even if a partition has no leader, which its page shows.
        let outcome = Box::pin(plan.apply(app.admin(), Duration::from_secs(DRAIN_SECONDS))).await?;
        wait_for_partition_count(app, name, Some(plan.topic.partitions)).await;
        let Some((aside, interim)) = plan.request.aside_name.as_ref().zip(plan.interim.as_ref()) else {
            return Ok(format!("/topics/{name}/partitions"));
        };
        wait_for_partition_count(app, aside, Some(interim.partitions.len())).await;
        Ok(match outcome.unfinished_groups.is_some_and(|groups| groups.is_empty()) {
            true => format!("/topics/{name}/partitions"),
            false => format!("/topics/{aside}/groups"),
        })
    }
}

/// `/deleted-topic/erase?id=`
pub(crate) struct Erase(Fields);

impl Change for Erase {
    type Plan = DeletedTopic;
    type Form = ChangeForm;

    const FIELDS: &'static [&'static str] = &["id"];

    fn new(fields: Fields) -> Self {
        Self(fields)
    }

    async fn form(&self, app: &App) -> Result<ChangeForm, Failure> {
        Ok(form_for("Erase", &find(app, self.0.get("id")).await?.topic))
    }

    async fn preview(&self, app: &App) -> Result<(Preview, DeletedTopic), Failure> {
        let topic = find(app, self.0.get("id")).await?.topic;
        let command = Command::costly("klamm topic delete", "erases the records");
        let preview = Preview {
            effects: vec![format!("This erases the records of {} now. They cannot come back.", topic.name)],
            commands: vec![command.argument(&topic.name).option("--id", topic.id).flag("--permanently")],
            button: "Erase the topic",
            is_destructive: true,
            typed_name: Some(topic.name.clone()),
            ..Preview::default()
        };
        Ok((preview, topic))
    }

    async fn apply(&self, app: &App, topic: DeletedTopic) -> Result<String, Failure> {
        TrashAdmin::new(app.admin().clone()).erase(&topic.name, topic.id).await?;
        Ok("/deleted-topics".to_owned())
    }
}
