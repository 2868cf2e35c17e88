//! Produces a new record, or a copy of an existing one.

use askama::Template;
use axum::Form;
use axum::extract::{Path, Query};
use axum::response::{IntoResponse as _, Redirect, Response};
use bytes::Bytes;
use klamm_client::{ConsumedRecord, OwnedRecord, TopicView, partition_of_key};
use klamm_registry::client::{Encoder, subject_of};
use klamm_schema::RecordPart;
use klamm_types::{PartitionId, TopicName, TopicPartition};
use serde::Deserialize;

use crate::app::App;
use crate::failure::Failure;
use crate::html::page::{self, Frame, Section};
use crate::html::text::now;
use crate::html::token::Token;
use crate::pages::subjects::registry;
use crate::pages::topics::topic::Head;

/// A larger record is sent again as it is, without passing through the form.
const EDITABLE_BYTES_MAX: u64 = 16 << 10;

/// The record to begin with.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Source {
    p: Option<i32>,
    o: Option<i64>,
}

/// A record as the form has it.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct ProduceForm {
    partition: String,
    key: String,
    value: String,
    /// `name: value`, one a line.
    headers: String,
    /// `on` for a null value (a tombstone).
    tombstone: String,
    /// Where the bytes come from, if they are not text: `partition:offset`.
    source: String,
    /// The subjects whose latest schemas encode the key and the value, which are then JSON. Empty for none.
    key_subject: String,
    value_subject: String,
    /// The Protobuf message of the value; the first one if empty.
    message: String,
}

#[derive(Template)]
#[template(path = "produce.html")]
struct ProducePage {
    frame: Frame,
    head: Head,
    token: Token,
    form: ProduceForm,
    problem: Option<String>,
}

/// `GET /topics/{name}/produce`
pub(crate) async fn ask(
    app: App,
    Path(name): Path<String>,
    Query(source): Query<Source>,
) -> Result<Response, Failure> {
    let topic = app.changeable(&name).await?;
    let form = match (source.p, source.o) {
        (Some(partition), Some(offset)) => {
            let record = crate::pages::topics::record::read(&app, &name, partition, offset).await?;
            ProduceForm::of(&record)
        }
        _ => ProduceForm {
            key_subject: existing_subject(&app, &name, RecordPart::Key).await,
            value_subject: existing_subject(&app, &name, RecordPart::Value).await,
            ..ProduceForm::default()
        },
    };
    Ok(page::show(&ProducePage {
        frame: app.frame(Section::Topics),
        head: Head::new(&topic, "produce"),
        token: app.token(),
        form,
        problem: None,
    }))
}

/// The subject of a topic's keys or values; empty if the registry lacks it or does not respond.
async fn existing_subject(app: &App, topic: &str, part: RecordPart) -> String {
    let Ok(registry) = registry(app).await else { return String::new() };
    let subject = subject_of(topic, part);
    if registry.versions(&subject, false).await.is_ok() { subject } else { String::new() }
}

/// Replaces JSON with its encoding by the latest version of `subject`, if the form names one.
async fn encode(
    app: &App,
    field: &'static str,
    subject: &str,
    message: &str,
    bytes: &mut Option<Bytes>,
) -> Result<(), Failure> {
    let subject = subject.trim();
    let Some(json) = bytes.as_ref().filter(|_| !subject.is_empty()) else { return Ok(()) };
    let encoder = Encoder::load(&registry(app).await?, subject, None).await?;
    let message = Some(message.trim()).filter(|message| !message.is_empty());
    let encoded = encoder.encode(&String::from_utf8_lossy(json), message);
    let problem = |error| Failure::form(field, format!("it does not fit the schema of {subject}: {error}"));
    *bytes = Some(encoded.map_err(problem)?.into());
    Ok(())
}

impl ProduceForm {
    /// The record as a form can hold it; what it cannot hold unchanged is copied from its source when it is sent.
    fn of(record: &ConsumedRecord) -> Self {
        let text = |bytes: &Option<Bytes>| {
            let text = bytes.as_deref().map_or(Some(""), |bytes| std::str::from_utf8(bytes).ok());
            // A browser changes line ends, and drops the first.
            text.filter(|text| !text.contains(['\r', '\0']) && !text.starts_with('\n')).map(str::to_owned)
        };
        let header = |(name, value): &(Bytes, Option<Bytes>)| {
            let name =
                std::str::from_utf8(name).ok().filter(|name| !name.contains([':', '\n', '\r', '\0']))?;
            let value = std::str::from_utf8(value.as_ref()?).ok()?;
            let is_plain =
                value.trim() == value && name.trim() == name && !value.contains(['\n', '\r', '\0']);
            is_plain.then(|| format!("{name}: {value}\n"))
        };
        let headers: Option<String> = record.headers.iter().map(header).collect();
        // The field for the key has one line, and an empty one means null.
        let is_key_plain = record.key.as_ref().is_none_or(|key| !key.is_empty() && !key.contains(&b'\n'));
        let is_small = crate::records::scan::size(record) <= EDITABLE_BYTES_MAX;
        match (text(&record.key), text(&record.value), headers) {
            (Some(key), Some(value), Some(headers)) if is_key_plain && is_small => {
                let tombstone = if record.value.is_none() { "on" } else { "" }.to_owned();
                Self { key, value, headers, tombstone, ..Self::default() }
            }
            _ => Self {
                source: format!("{}:{}", record.partition.partition, record.offset),
                ..Self::default()
            },
        }
    }

    fn record(&self) -> Result<OwnedRecord, Failure> {
        let header = |line: &str| {
            let (name, value) = line.split_once(':')?;
            Some((Bytes::from(name.trim().to_owned()), Some(Bytes::from(value.trim().to_owned()))))
        };
        let lines = self.headers.lines().filter(|line| !line.trim().is_empty());
        let headers: Option<Vec<_>> = lines.map(header).collect();
        // Browsers send every line end as two characters.
        let bytes = |text: &str| Bytes::from(text.replace("\r\n", "\n"));
        Ok(OwnedRecord {
            timestamp: now(),
            key: (!self.key.is_empty()).then(|| bytes(&self.key)),
            value: self.tombstone.is_empty().then(|| bytes(&self.value)),
            headers: headers.ok_or_else(|| Failure::form("Headers", "write name: value, one a line"))?,
        })
    }

    /// As chosen; otherwise by key, as Kafka's producers do, or in turn.
    fn partition(&self, topic: &TopicView, record: &OwnedRecord) -> Result<PartitionId, Failure> {
        let count = topic.partitions.len();
        let index = match (self.partition.as_str(), &record.key) {
            ("" | "auto", Some(key)) => partition_of_key(key, count),
            ("" | "auto", None) => usize::try_from(record.timestamp.0).unwrap_or(0) % count.max(1),
            (chosen, _) => chosen
                .parse()
                .map_err(|_| Failure::form("Partition", "write the number of a partition, or nothing"))?,
        };
        let found = topic.partitions.get(index).map(|one| one.partition);
        found.ok_or_else(|| Failure::NotFound { what: format!("partition {index}") })
    }
}

/// `POST /topics/{name}/produce`
pub(crate) async fn send(
    app: App,
    Path(name): Path<String>,
    Form(form): Form<ProduceForm>,
) -> Result<Response, Failure> {
    let topic = app.changeable(&name).await?;
    let failure = match deliver(&app, &topic, &form).await {
        Ok(page) => return Ok(Redirect::to(&page).into_response()),
        Err(failure) => failure,
    };
    let problem = match failure {
        Failure::Produce(_) => format!("{failure}. {}", failure.advice()),
        _ => failure.to_string(),
    };
    let (frame, head) = (app.frame(Section::Topics), Head::new(&topic, "produce"));
    Ok(page::respond(
        failure.status(),
        &ProducePage { frame, head, token: app.token(), form, problem: Some(problem) },
    ))
}

/// Writes the record, and returns the address of its page.
async fn deliver(app: &App, topic: &TopicView, form: &ProduceForm) -> Result<String, Failure> {
    let name = &topic.name;
    let record = match form.source.split_once(':') {
        Some((partition, offset)) => {
            let (Ok(partition), Ok(offset)) = (partition.parse(), offset.parse()) else {
                return Err(Failure::form("Source", "this form is damaged: open it again"));
            };
            let source = crate::pages::topics::record::read(app, name, partition, offset).await?;
            OwnedRecord { timestamp: now(), key: source.key, value: source.value, headers: source.headers }
        }
        None => {
            let mut record = form.record()?;
            encode(app, "Key", &form.key_subject, "", &mut record.key).await?;
            encode(app, "Value", &form.value_subject, &form.message, &mut record.value).await?;
            record
        }
    };
    let topic_name = TopicName::new(name).map_err(|_| Failure::no_topic(name))?;
    let at = TopicPartition::new(topic_name, form.partition(topic, &record)?);
    let delivered = app.producer().send(&at, record).await?.wait().await?;
    Ok(match delivered.offset {
        Some(offset) => format!("/topics/{name}/record?p={}&o={offset}&sent=true", at.partition),
        None => format!("/topics/{name}"),
    })
}
