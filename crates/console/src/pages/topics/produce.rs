//! Produces a new record, or a copy of an existing one. With a schema, the form may hold several values.

use askama::Template;
use axum::Form;
use axum::extract::{Path, Query};
use axum::response::{IntoResponse as _, Redirect, Response};
use bytes::Bytes;
use klamm_client::{ConsumedRecord, OwnedRecord, TopicView, partition_of_key};
use klamm_registry::client::{Encoder, subject_of};
use klamm_schema::{NotJson, RecordPart, RecordPlace, Splitter};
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
/// The most records that one form sends. They are all encoded before the first is sent.
const RECORDS_MAX: usize = 1_000;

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

/// Loads the latest version of `subject`, if the form names one.
async fn encoder(app: &App, subject: &str) -> Result<Option<Encoder>, Failure> {
    if subject.is_empty() {
        return Ok(None);
    }
    Ok(Some(Encoder::load(&registry(app).await?, subject, None).await?))
}

/// Returns the records of the form with their keys and values encoded. One bad value fails them all.
async fn encoded_records(app: &App, form: &ProduceForm) -> Result<Vec<(RecordPlace, OwnedRecord)>, Failure> {
    let mut record = form.record()?;
    let subject = form.key_subject.trim();
    if let Some(key) = &mut record.key
        && let Some(encoder) = encoder(app, subject).await?
    {
        let problem =
            |error| Failure::form("Key", format!("it does not fit the schema of {subject}: {error}"));
        *key = encoder.encode(&String::from_utf8_lossy(key), None).map_err(problem)?.into();
    }
    let subject = form.value_subject.trim();
    let encoder = if record.value.is_some() { encoder(app, subject).await? } else { None };
    let (Some(encoder), Some(text)) = (encoder, &record.value) else {
        return Ok(vec![(RecordPlace::Line(1), record)]);
    };
    let message = Some(form.message.trim()).filter(|message| !message.is_empty());
    let values = split(text, !encoder.takes_arrays(message))?;
    let is_alone = values.len() == 1;
    let encode = |(place, json): (RecordPlace, Bytes)| {
        let value = encoder.encode(&String::from_utf8_lossy(&json), message).map_err(|error| {
            let what = if is_alone { "it".to_owned() } else { place.to_string() };
            Failure::form("Value", format!("{what} does not fit the schema of {subject}: {error}"))
        })?;
        Ok((place, OwnedRecord { value: Some(value.into()), ..record.clone() }))
    };
    values.into_iter().map(encode).collect()
}

/// Finds the JSON values in the field for the value. There is at least one.
fn split(text: &Bytes, splits_arrays: bool) -> Result<Vec<(RecordPlace, Bytes)>, Failure> {
    let not_json = |error: NotJson| Failure::form("Value", error.to_string());
    let mut splitter = Splitter::new(splits_arrays);
    let mut values = Vec::new();
    for (number, line) in (1..).zip(text.split(|byte| *byte == b'\n')) {
        splitter.push_line(number, text.slice_ref(line));
        while let Some(value) = splitter.next_value().map_err(not_json)? {
            if values.len() == RECORDS_MAX {
                let problem =
                    format!("it has over {RECORDS_MAX} records; send them with klamm topic produce");
                return Err(Failure::form("Value", problem));
            }
            values.push(value);
        }
    }
    splitter.finish().map_err(not_json)?;
    if values.is_empty() {
        return Err(Failure::form("Value", "it has no record; write JSON that fits the schema"));
    }
    Ok(values)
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

/// Writes the records, and returns the address of the page that shows them.
async fn deliver(app: &App, topic: &TopicView, form: &ProduceForm) -> Result<String, Failure> {
    let name = &topic.name;
    let mut records = match form.source.split_once(':') {
        Some((partition, offset)) => {
            let (Ok(partition), Ok(offset)) = (partition.parse(), offset.parse()) else {
                return Err(Failure::form("Source", "this form is damaged: open it again"));
            };
            let source = crate::pages::topics::record::read(app, name, partition, offset).await?;
            let record = OwnedRecord {
                timestamp: now(),
                key: source.key,
                value: source.value,
                headers: source.headers,
            };
            vec![(RecordPlace::Line(1), record)]
        }
        None => encoded_records(app, form).await?,
    };
    let topic_name = TopicName::new(name).map_err(|_| Failure::no_topic(name))?;
    // The records have the same key, and one partition keeps their order.
    let at = TopicPartition::new(topic_name, form.partition(topic, &records[0].1)?);
    let count = records.len();
    if count > 1 {
        deliver_all(app, &at, records).await?;
        return Ok(format!("/topics/{name}?partition={}&sent={count}", at.partition));
    }
    let (_, record) = records.remove(0);
    let delivered = app.producer().send(&at, record).await?.wait().await?;
    Ok(match delivered.offset {
        Some(offset) => format!("/topics/{name}/record?p={}&o={offset}&sent=true", at.partition),
        None => format!("/topics/{name}"),
    })
}

/// Writes several records. An error says how many have arrived, since sending the form again would repeat them.
async fn deliver_all(
    app: &App,
    at: &TopicPartition,
    records: Vec<(RecordPlace, OwnedRecord)>,
) -> Result<(), Failure> {
    let count = records.len();
    let mut deliveries = Vec::new();
    for (place, record) in records {
        deliveries.push((place, app.producer().send(at, record).await));
    }
    let mut failures = Vec::new();
    for (place, delivery) in deliveries {
        let result = match delivery {
            Ok(delivery) => delivery.wait().await,
            Err(error) => Err(error),
        };
        failures.extend(result.err().map(|error| (place, error)));
    }
    let Some((place, error)) = failures.first() else { return Ok(()) };
    let written = count - failures.len();
    let others =
        if failures.iter().all(|(_, error)| error.is_definite()) { "were not" } else { "may have been" };
    let problem = format!(
        "{written} of {count} records were written, and the others {others}. The first is {place}: {error}"
    );
    Err(Failure::form("Value", problem))
}
