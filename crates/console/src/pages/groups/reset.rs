//! Resets the offsets of a group: first a preview, then the change itself.

use std::collections::BTreeMap;

use askama::Template;
use axum::Form;
use axum::extract::Query;
use axum::response::{IntoResponse as _, Redirect, Response};
use klamm_client::status::{LogRange, NoCommitToShift, ResetTarget};
use klamm_client::{CommittedOffset, GroupDescription};
use klamm_types::{Offset, PartitionId, TopicName, TopicPartition};
use serde::Deserialize;

use crate::app::App;
use crate::failure::Failure;
use crate::html::page::{self, Frame, Section};
use crate::html::text::{self, count};
use crate::html::token::Token;
use crate::state::bounds::{Bounds, partitions_of};
use crate::state::lag::describe;

/// Where a group shall go on.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct ResetForm {
    id: String,
    /// All topics of the group, if empty.
    topic: String,
    /// `earliest`, `latest`, `time`, `offset` or `shift`.
    to: String,
    at: String,
}

/// Partitions that a form can reset at once, and those that the preview lists.
const CHANGES_MAX: usize = 1_000;
const SHOWN_MAX: usize = 50;
/// The most bytes of offsets in a form.
const OFFSETS_BYTES_MAX: usize = 50_000;

struct Change {
    partition: TopicPartition,
    old: Option<Offset>,
    new: Offset,
    end: Offset,
}

impl Change {
    fn old_text(&self) -> String {
        self.old.map_or_else(|| "no commit".to_owned(), |offset| count(offset.0))
    }

    fn new_text(&self) -> String {
        count(self.new.0)
    }

    fn end_text(&self) -> String {
        count(self.end.0)
    }

    /// How many records are read again, or skipped.
    fn effect(&self) -> String {
        let Some(old) = self.old else { return "first commit".to_owned() };
        match self.new.0 - old.0 {
            0 => "no change".to_owned(),
            again if again < 0 => format!("{} read again", count(-again)),
            skipped => format!("{} skipped", count(skipped)),
        }
    }
}

#[derive(Template)]
#[template(path = "reset.html")]
struct ResetPage {
    frame: Frame,
    token: Token,
    form: ResetForm,
    /// Suggestions for the field; it takes any topic.
    topics: Vec<String>,
    members: usize,
    is_share: bool,
    changes: Vec<Change>,
    /// How many there are; the page shows the first.
    change_count: usize,
    /// What the second form sends: the offsets as they were shown.
    offsets: String,
    notes: Vec<String>,
}

impl ResetForm {
    fn is_to(&self, to: &str) -> bool {
        self.to == to
    }

    fn target(&self) -> Result<ResetTarget, Failure> {
        let number = || {
            let number = self.at.trim().parse::<i64>();
            number.map_err(|_| Failure::form("Offset", "write a number, as 1200, or -100 to shift back"))
        };
        match self.to.as_str() {
            // For a time, `Bounds::start_at` moves the starts.
            "earliest" | "time" => Ok(ResetTarget::Earliest),
            "latest" => Ok(ResetTarget::Latest),
            "offset" => Ok(ResetTarget::Offset(Offset(number()?))),
            "shift" => Ok(ResetTarget::Shift(number()?)),
            _ => Err(Failure::form("To", "choose earliest, latest, time, offset or shift")),
        }
    }
}

/// `GET /group/reset?id=`: without `to` only the form.
pub(crate) async fn preview(app: App, Query(form): Query<ResetForm>) -> Result<Response, Failure> {
    let group = describe(app.admin(), &form.id).await?;
    let Some(known) = app.snapshot().group(&form.id).await? else {
        return Ok(page::loading(app.frame(Section::Groups), "Reset offsets"));
    };
    let known = known.value;
    let (mut changes, mut notes) = (Vec::new(), Vec::new());
    if !form.to.is_empty() {
        if form.topic.is_empty() && known.partitions.len() > CHANGES_MAX {
            return Err(too_many(known.partitions.len()));
        }
        (changes, notes) = changes_of(&app, &group, &form).await?;
    }
    let offset = |change: &Change| format!("{}:{}", change.partition, change.new);
    let offsets = changes.iter().map(offset).collect::<Vec<_>>().join(",");
    if offsets.len() > OFFSETS_BYTES_MAX {
        return Err(too_many(changes.len()));
    }
    Ok(page::show(&ResetPage {
        frame: app.frame(Section::Groups),
        token: app.token(),
        topics: known.sums.topics.iter().take(SHOWN_MAX).map(|(topic, _)| topic.to_string()).collect(),
        members: group.members.len(),
        is_share: group.is_share(),
        offsets,
        change_count: changes.len(),
        changes: changes.into_iter().take(SHOWN_MAX).collect(),
        notes,
        form,
    }))
}

fn too_many(partitions: usize) -> Failure {
    let advice = "choose one topic, or use klamm group reset-offsets";
    Failure::form("Topic", format!("{partitions} partitions are too many for a page: {advice}"))
}

/// The changes, from current offsets, and notes on the partitions that are left out.
async fn changes_of(
    app: &App,
    group: &GroupDescription,
    form: &ResetForm,
) -> Result<(Vec<Change>, Vec<String>), Failure> {
    let (committed, partitions) = if form.topic.is_empty() {
        let committed = CommittedOffset::of_group(app.admin(), &form.id, group.kind).await?;
        let partitions: Vec<_> = committed.keys().cloned().collect();
        (committed, partitions)
    } else {
        // All partitions of the topic, also those without a commit.
        let partitions = partitions_of(&app.topic(form.topic.trim()).await?.view);
        let committed = if group.is_share() {
            CommittedOffset::of_group(app.admin(), &form.id, group.kind).await?
        } else {
            CommittedOffset::of_partitions(app.admin(), &form.id, &partitions).await?
        };
        (committed, partitions)
    };
    if partitions.len() > CHANGES_MAX {
        return Err(too_many(partitions.len()));
    }
    let mut bounds = Bounds::of(app.cluster(), &partitions).await;
    if form.to == "time" {
        let time = text::read_time(&form.at, text::now()).ok_or_else(|| {
            Failure::form("Time", "write it in UTC as 2026-05-01 12:00, or as 15m, 2h or 3d ago")
        })?;
        bounds.start_at(app.cluster(), time).await;
    }
    let mut notes = bounds.notes();
    let target = form.target()?;
    let mut changes = Vec::new();
    let mut uncommitted = Vec::new();
    for (partition, (start, end)) in bounds.found {
        let old = committed.get(&partition).map(|committed| committed.offset);
        match target.new_offset(old, LogRange { start, end }) {
            Ok(new) => changes.push(Change { partition, old, new, end }),
            Err(NoCommitToShift) => uncommitted.push(partition),
        }
    }
    notes.extend(match uncommitted.as_slice() {
        [] => None,
        [only] => Some(format!("partition {only} has no commit to shift from")),
        [first, more @ ..] => {
            Some(format!("partition {first} and {} more have no commit to shift from", more.len()))
        }
    });
    Ok((changes, notes))
}

/// The offsets that were shown.
#[derive(Debug, Deserialize)]
pub(crate) struct ApplyForm {
    id: String,
    offsets: String,
}

/// `POST /group/reset`
pub(crate) async fn apply(app: App, Form(form): Form<ApplyForm>) -> Result<Response, Failure> {
    let read = |item: &str| {
        let (partition, offset) = item.rsplit_once(':')?;
        let (topic, number) = partition.rsplit_once('-')?;
        let at = TopicPartition::new(TopicName::new(topic).ok()?, PartitionId(number.parse().ok()?));
        Some((at, Offset(offset.parse().ok().filter(|offset| *offset >= 0)?)))
    };
    let offsets: Option<BTreeMap<_, _>> = form.offsets.split(',').map(read).collect();
    let offsets =
        offsets.ok_or_else(|| Failure::form("Offsets", "this form is damaged: preview the reset again"))?;
    let group = describe(app.admin(), &form.id).await?;
    let results = CommittedOffset::reset(app.admin(), &form.id, group.kind, &offsets).await;
    app.snapshot().on_offsets_reset(&form.id);
    for (at, result) in results? {
        if let Err(error) = result {
            return Err(Failure::form("Offsets", format!("{at}: {}", error.text())));
        }
    }
    let id = text::urlencoded(&form.id);
    Ok(Redirect::to(&format!("/group?id={id}")).into_response())
}
