//! The settings of a topic, and the rows in which all settings are shown.

use askama::Template;
use axum::extract::{Path, Query};
use axum::response::Response;
use klamm_client::{ConfigEntry, ConfigResource, ConfigSource};
use serde::Deserialize;

use crate::app::App;
use crate::failure::Failure;
use crate::html::page::{self, Frame, Section};
use crate::html::setting;
use crate::html::token::Token;
use crate::pages::topics::topic::Head;

pub(crate) struct SettingRow {
    pub(crate) name: String,
    pub(crate) value: String,
    /// In words, where the number is hard to read.
    pub(crate) meaning: String,
    pub(crate) explanation: String,
    pub(crate) source: &'static str,
    /// Whether it is set for the topic itself, or for the broker whose page shows it.
    pub(crate) is_own: bool,
}

#[derive(Template)]
#[template(path = "settings.html")]
struct SettingsPage {
    frame: Frame,
    head: Head,
    token: Token,
    rows: Vec<SettingRow>,
    /// What the form starts with.
    edited: (String, String),
}

/// The setting that the form shows.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct EditQuery {
    edit: String,
}

/// `GET /topics/{name}/settings`
pub(crate) async fn show(
    app: App,
    Path(name): Path<String>,
    Query(query): Query<EditQuery>,
) -> Result<Response, Failure> {
    let topic = app.topic(&name).await?;
    let entries = ConfigEntry::explained(app.admin(), &ConfigResource::Topic(name)).await?;
    let mut rows: Vec<_> = entries.into_iter().map(SettingRow::from).collect();
    rows.sort_by_key(|row| !row.is_own);
    let edited = rows.iter().find(|row| row.name == query.edit);
    let edited = edited.map(|row| (row.name.clone(), row.value.clone())).unwrap_or_default();
    Ok(page::show(&SettingsPage {
        frame: app.frame(Section::Topics),
        head: Head::new(&topic, "settings"),
        token: app.token(),
        rows,
        edited,
    }))
}

impl From<(ConfigEntry, String)> for SettingRow {
    fn from((entry, documentation): (ConfigEntry, String)) -> Self {
        let value =
            entry.value.unwrap_or_else(|| if entry.is_sensitive { "(secret)" } else { "" }.to_owned());
        let meaning = setting::meaning(&entry.name, &value).unwrap_or_default();
        let source = match entry.source {
            ConfigSource::Topic => "this topic",
            ConfigSource::DynamicBroker | ConfigSource::StaticBroker => "broker",
            ConfigSource::DynamicDefaultBroker => "all brokers",
            ConfigSource::Default => "default",
            _ => "elsewhere",
        };
        let explanation = setting::explanation(&documentation);
        let is_own = entry.source == ConfigSource::Topic;
        Self { name: entry.name, value, meaning, explanation, source, is_own }
    }
}
