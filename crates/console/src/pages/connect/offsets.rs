//! The offsets of a connector (KIP-875): its page, and the change that resets them all.
//!
//! The offsets of a sink are those of its group. A source defines its own, as JSON that may quote its settings, so
//! only users who may change connectors see those.

pub(super) mod sink;
pub(super) mod source;

use askama::Template;
use axum::extract::Query;
use axum::http::Method;
use axum::response::Response;
use klamm_client::Operation;
use serde::Deserialize;

use super::connector::missing;
use super::gate;
use super::state::State;
use crate::app::App;
use crate::change::{Change, ChangeForm, Fields, Preview, Table};
use crate::connect::messages::{Config, PartitionOffset, Status};
use crate::connect::secrets::{Secrets, cut};
use crate::connect::workers::{Call, ConnectError, Workers};
use crate::failure::Failure;
use crate::html::page::{self, Frame, Pagination, Section};
use crate::html::text::{count, urlencoded};

/// The characters of a source's partition or offset in a table.
const CELL_CHARS_MAX: usize = 1_000;

/// A connector with its offsets, sorted by partition.
struct Current {
    name: String,
    config: Config,
    status: Status,
    offsets: Vec<PartitionOffset>,
    secrets: Secrets,
}

impl Current {
    /// Unless the user `may_change` connectors, this leaves out the offsets of a source and the worker's messages.
    async fn load(workers: &Workers, name: &str, may_change: bool) -> Result<Self, Failure> {
        let (config, status) = tokio::try_join!(workers.config(name), workers.status(name))?;
        let config = config.ok_or_else(|| missing(name))?;
        let status = status.unwrap_or_default();
        let secrets = Secrets::of(workers, &[&config]).await?;
        let offsets =
            if may_change || status.is_sink() { workers.offsets(name).await } else { Ok(Vec::new()) };
        let mut offsets = offsets.map_err(|error| match error {
            ConnectError::Rejected { status: 404, .. } => {
                Failure::NotFound { what: "list of offsets on this worker: it needs Connect 3.5".to_owned() }
            }
            error if may_change => secrets.mask_error(error).into(),
            error => error
                .map_message(|_| "its message needs the ACL operation Alter on the cluster".to_owned())
                .into(),
        })?;
        offsets.retain(|one| !one.offset.is_null());
        offsets.sort_by_cached_key(|one| (one.of_sink().map(|(at, _)| at), one.partition.to_string()));
        Ok(Self { name: name.to_owned(), config, status, offsets, secrets })
    }

    async fn to_change(app: &App, name: &str) -> Result<Self, Failure> {
        Self::load(gate::to_change(app).await?, name, true).await
    }

    /// The partition and the offset as a page shows them.
    fn cells(&self, one: &PartitionOffset) -> Vec<String> {
        if let Some((at, offset)) = one.of_sink().filter(|_| self.status.is_sink()) {
            return vec![at.to_string(), count(offset.0)];
        }
        let cell = |value| cut(self.secrets.mask_json(value).to_string(), CELL_CHARS_MAX);
        vec![cell(&one.partition), cell(&one.offset)]
    }

    /// What the previews of all changes of offsets have in common. `shown` is their request without secrets.
    async fn preview(&self, app: &App, button: &'static str, shown: &Call) -> Result<Preview, Failure> {
        let blocked = "Connect changes offsets only while the connector is stopped. Stop it first.";
        Ok(Preview {
            commands: vec![gate::command(gate::to_change(app).await?, shown)],
            button,
            is_destructive: true,
            blocked: (!self.status.is_stopped()).then(|| blocked.to_owned()),
            basis: self.basis(),
            ..Preview::default()
        })
    }

    fn basis(&self) -> String {
        let offsets = Vec::from_iter(self.offsets.iter().map(|one| one.to_json().to_string()));
        Preview::basis_of(&(&self.config, offsets))
    }

    /// The request that sets these offsets, and leaves the others.
    fn patch(&self, offsets: &[PartitionOffset]) -> Call {
        Call { body: Some(PartitionOffset::body(offsets)), ..Call::on(Method::PATCH, &self.name, "/offsets") }
    }

    async fn apply(&self, app: &App, call: Call) -> Result<String, Failure> {
        gate::change(app, &self.name, call).await?.map_err(|error| self.secrets.mask_error(error))?;
        Ok(address(&self.name))
    }
}

fn address(name: &str) -> String {
    format!("/connector/offsets?name={}", urlencoded(name))
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct OffsetsQuery {
    name: String,
    page: usize,
}

#[derive(Template)]
#[template(path = "connector_offsets.html")]
struct OffsetsPage {
    frame: Frame,
    name: String,
    /// The query string that names the connector.
    link: String,
    state: State,
    is_sink: bool,
    is_stopped: bool,
    may_change: bool,
    rows: Vec<Vec<String>>,
    pagination: Pagination,
}

/// `GET /connector/offsets?name=`
pub(super) async fn show(app: App, Query(query): Query<OffsetsQuery>) -> Result<Response, Failure> {
    let workers = gate::to_look(&app).await?;
    let may_change = app.may(Operation::Alter).await?;
    let current = Current::load(workers, &query.name, may_change).await?;
    let mut shown = Vec::from_iter(&current.offsets);
    let pagination = Pagination::of(&mut shown, query.page);
    Ok(page::show(&OffsetsPage {
        frame: app.frame(Section::Connect),
        link: format!("name={}", urlencoded(&query.name)),
        name: query.name,
        state: State::of_connector(&current.status),
        is_sink: current.status.is_sink(),
        is_stopped: current.status.is_stopped(),
        may_change,
        rows: shown.into_iter().map(|one| current.cells(one)).collect(),
        pagination,
    }))
}

/// `/connector/offsets/reset?name=`
pub(super) struct Reset(Fields);

/// A connector, and the request that changes its offsets.
pub(crate) struct Plan(Current, Call);

impl Change for Reset {
    type Plan = Plan;
    type Form = ChangeForm;

    const FIELDS: &'static [&'static str] = &["name"];

    fn new(fields: Fields) -> Self {
        Self(fields)
    }

    async fn form(&self, _: &App) -> Result<ChangeForm, Failure> {
        let name = self.0.get("name");
        Ok(ChangeForm::new(Section::Connect, format!("Reset the offsets of {name}"), address(name)))
    }

    async fn preview(&self, app: &App) -> Result<(Preview, Plan), Failure> {
        let current = Current::to_change(app, self.0.get("name")).await?;
        let call = Call::on(Method::DELETE, &current.name, "/offsets");
        let effect = match current.status.is_sink() {
            true => {
                "Connect deletes the connector's group. When it is resumed, it starts where its auto.offset.reset \
                 says: by default at the first record, so that it copies everything again."
            }
            false => {
                "Connect forgets how far the connector has read. When it is resumed, it starts as a new one would, \
                 which may copy everything again."
            }
        };
        let rows = current.offsets.iter().map(|one| current.cells(one));
        let preview = Preview {
            effects: vec![effect.to_owned()],
            table: (rows.len() > 0).then(|| Table::new(&["Partition", "Offset that is lost"], rows)),
            typed_name: Some(current.name.trim().to_owned()),
            ..current.preview(app, "Reset the offsets", &call).await?
        };
        Ok((preview, Plan(current, call)))
    }

    async fn apply(&self, app: &App, Plan(current, call): Plan) -> Result<String, Failure> {
        current.apply(app, call).await
    }
}
