//! The pages of Kafka Connect.

mod action;
mod connector;
mod edit;
mod form;
mod gate;
mod list;
mod state;

use axum::Router;
use axum::routing::get;

use crate::auth::sessions::Site;
use crate::change;

pub(crate) fn routes() -> Router<Site> {
    Router::new()
        .route("/connect", get(list::show))
        .route("/connect/plugins", get(list::plugins))
        .route("/connector", get(connector::show))
        .route("/connector/action", change::route::<action::Action>())
        .route("/connector/edit", change::route::<edit::Edit>())
        .route("/new-connector", change::route::<edit::Edit>())
}
