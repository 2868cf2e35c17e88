//! The charts of one topic.

use askama::Template;
use axum::extract::{Path, Query};
use axum::response::Response;

use super::topic::Head;
use crate::app::App;
use crate::failure::Failure;
use crate::html::page::{self, Frame, Section};
use crate::pages::charts::{Charts, RangeQuery};

#[derive(Template)]
#[template(path = "topic_history.html")]
struct HistoryPage {
    frame: Frame,
    head: Head,
    charts: Charts,
}

/// `GET /topics/{name}/history`
pub(crate) async fn show(
    app: App,
    Path(name): Path<String>,
    Query(range): Query<RangeQuery>,
) -> Result<Response, Failure> {
    let topic = app.topic(&name).await?;
    Ok(page::show(&HistoryPage {
        frame: app.frame(Section::Topics),
        head: Head::new(&topic, "history"),
        charts: Charts::of_topic(app.history(), &range, &name),
    }))
}
