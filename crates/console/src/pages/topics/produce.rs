//! The page that produces a new record, or a copy of an existing one. With a schema, it shows a generated
//! example beside the form, and the form may hold several values.

use askama::Template;
use axum::response::Response;
use klamm_client::{ConsumedRecord, OwnedRecord, TopicView, partition_of_key};
use klamm_registry::client::subject_of;
use klamm_schema::{RecordPart, RecordPlace};
use klamm_types::{PartitionId, TopicName, TopicPartition};

use crate::app::App;
use crate::change::{Change, Command, Fields, Layout, Preview, Steps};
use crate::failure::Failure;
use crate::html::page::{self, Frame, Section};
use crate::pages::subjects::registry;
use crate::pages::topics::draft::{Draft, PartSchema};
use crate::pages::topics::record;
use crate::pages::topics::topic::Head;
use crate::records::decode::one_line;
use crate::schemas::Decodings;

/// `/topics/{name}/produce`; with `?p=&o=`, the form begins with that record.
pub(crate) struct Produce(Fields);

/// A generated key or value.
struct Example {
    /// `key` or `value`.
    field: &'static str,
    /// The schema, as a sentence names it.
    schema: String,
    json: Option<String>,
    /// Why there is none, or why the schema refuses it as it is.
    problem: Option<String>,
    /// Whether an edit of this part of the source can change more than what was edited.
    is_inexact: bool,
}

#[derive(Template)]
#[template(path = "produce.html")]
pub(crate) struct ProducePage {
    frame: Frame,
    head: Head,
    steps: Steps,
    form: Draft,
    /// Whether the form was just filled in from a record.
    is_new_copy: bool,
    /// Why consumers of committed records do not get the record with which the form began.
    uncommitted: Option<&'static str>,
    examples: Vec<Example>,
    commands: Vec<Command>,
    /// Why there are no examples.
    problem: Option<String>,
}

impl Layout for ProducePage {
    fn render(self, _: &App, _: &Fields, steps: Steps) -> Response {
        let problem = self.problem.filter(|_| steps.problem().is_none());
        page::respond(steps.status(), &Self { steps, problem, ..self })
    }
}

impl Produce {
    fn topic(&self) -> &str {
        self.0.path("name")
    }

    /// The record with which a new form begins.
    async fn original(&self, app: &App) -> Result<Option<ConsumedRecord>, Failure> {
        if self.0.is_sent() || !self.0.has("p") || !self.0.has("o") {
            return Ok(None);
        }
        let (Ok(partition), Ok(offset)) = (self.0.get("p").parse(), self.0.get("o").parse()) else {
            return Err(Failure::form("Record", "the address needs a partition as p and an offset as o"));
        };
        Ok(Some(record::read(app, self.topic(), partition, offset).await?))
    }

    async fn draft(&self, app: &App, original: Option<&ConsumedRecord>) -> Draft {
        match original {
            Some(record) => Draft::of(record, &app.schemas().of(record).await),
            None if self.0.is_sent() => Draft::of_fields(&self.0),
            None => Draft {
                key_subject: existing_subject(app, self.topic(), RecordPart::Key).await,
                value_subject: existing_subject(app, self.topic(), RecordPart::Value).await,
                ..Draft::blank()
            },
        }
    }
}

impl Change for Produce {
    type Plan = (TopicPartition, Vec<(RecordPlace, OwnedRecord)>);
    type Form = ProducePage;

    const FIELDS: &'static [&'static str] = &[
        "p",
        "o",
        "partition",
        "key",
        "value",
        "headers",
        "tombstone",
        "source",
        "key_subject",
        "value_subject",
        "key_schema",
        "value_schema",
        "message",
    ];

    fn new(fields: Fields) -> Self {
        Self(fields)
    }

    /// A new topic of the same name has other records at the offset from which parts are copied.
    async fn origin(&self, app: &App) -> Result<String, Failure> {
        Ok(Preview::basis_of(&app.changeable(self.topic()).await?.topic_id))
    }

    /// If a schema cannot be loaded, the page says so and keeps what was typed.
    async fn form(&self, app: &App) -> Result<ProducePage, Failure> {
        let topic = app.changeable(self.topic()).await?;
        let original = self.original(app).await?;
        let uncommitted = match &original {
            Some(original) => Box::pin(record::uncommitted(app, original)).await?,
            None => None,
        };
        let mut form = self.draft(app, original.as_ref()).await;
        let examples = examples(app, &topic.name, &mut form).await;
        Ok(ProducePage {
            frame: app.frame(Section::Topics),
            head: Head::new(&topic, "produce"),
            steps: Steps::default(),
            // The command line cannot copy parts of an existing record.
            commands: Vec::from_iter(form.source.is_empty().then(|| command(&topic.name, &form))),
            form,
            is_new_copy: original.is_some(),
            uncommitted,
            problem: examples.as_ref().err().map(ToString::to_string),
            examples: examples.unwrap_or_default(),
        })
    }

    async fn preview(&self, app: &App) -> Result<(Preview, Self::Plan), Failure> {
        let name = self.topic();
        let topic = app.changeable(name).await?;
        let form = Draft::of_fields(&self.0);
        let records = form.records(app, name).await?;
        let topic_name = TopicName::new(name).map_err(|_| Failure::no_topic(name))?;
        // The records have the same key, and one partition keeps their order.
        let at = TopicPartition::new(topic_name, partition(&form.partition, &topic, &records[0].1)?);
        Ok((Preview::default(), (at, records)))
    }

    async fn apply(&self, app: &App, (at, mut records): Self::Plan) -> Result<String, Failure> {
        let name = self.topic();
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
}

/// The command that sends a record with the same schemas.
fn command(topic: &str, form: &Draft) -> Command {
    let given = |text: &str| Some(text.trim().to_owned()).filter(|text| !text.is_empty());
    Command::new("klamm topic produce")
        .argument(topic)
        .options("--key-schema", given(&form.key_subject))
        .options("--schema", given(&form.value_subject))
        .options("--message", given(&form.value_subject).and(given(&form.message)))
        .options("--partition", given(&form.partition))
        .option("--key", "KEY")
        .option("--value", "VALUE")
}

/// Generates the examples, and writes the Protobuf message of the source into the form.
async fn examples(app: &App, topic: &str, form: &mut Draft) -> Result<Vec<Example>, Failure> {
    let has_schema = !form.key_schema.is_empty() || !form.value_schema.is_empty();
    let source = if has_schema { form.read_source(app, topic).await? } else { None };
    let value = form.schema(app, RecordPart::Value, source.as_ref()).await?;
    let key = form.schema(app, RecordPart::Key, source.as_ref()).await?;
    if let Some(message) = value.as_ref().and_then(|schema| schema.message.clone()) {
        form.message = message;
    }
    let decodings = match &source {
        Some(source) => app.schemas().of(source).await,
        None => Decodings::default(),
    };
    let example = |(field, part, schema): (&'static str, RecordPart, Option<PartSchema>)| {
        let schema = schema?;
        let is_inexact = source.as_ref().is_some_and(|source| schema.alters(source, part, &decodings));
        Some(Example::of(field, schema, is_inexact))
    };
    let parts = [("value", RecordPart::Value, value), ("key", RecordPart::Key, key)];
    Ok(parts.into_iter().filter_map(example).collect())
}

impl Example {
    fn of(field: &'static str, schema: PartSchema, is_inexact: bool) -> Self {
        let message = schema.message.as_deref();
        let json = schema.encoder.schema().example(message);
        let problem = match &json {
            Some(json) => {
                let error = schema.encoder.encode(json, message).err();
                error.map(|error| format!("It does not fit yet: {error}"))
            }
            None if message.is_some() => Some("The schema has no such Protobuf message.".to_owned()),
            None => Some("The schema has no value that is small enough to show.".to_owned()),
        };
        let json = if field == "key" { json.as_deref().map(one_line) } else { json };
        Self { field, schema: schema.name, json, problem, is_inexact }
    }
}

/// The subject of a topic's keys or values; empty if the registry lacks it or does not respond.
async fn existing_subject(app: &App, topic: &str, part: RecordPart) -> String {
    let Ok(registry) = registry(app).await else { return String::new() };
    let subject = subject_of(topic, part);
    if registry.versions(&subject, false).await.is_ok() { subject } else { String::new() }
}

/// As chosen; otherwise by key, as Kafka's producers do, or in turn.
fn partition(chosen: &str, topic: &TopicView, record: &OwnedRecord) -> Result<PartitionId, Failure> {
    let count = topic.partitions.len();
    let index = match (chosen, &record.key) {
        ("", Some(key)) => partition_of_key(key, count),
        ("", None) => usize::try_from(record.timestamp.0).unwrap_or(0) % count.max(1),
        (chosen, _) => chosen
            .parse()
            .map_err(|_| Failure::form("Partition", "write the number of a partition, or nothing"))?,
    };
    let found = topic.partitions.get(index).map(|one| one.partition);
    found.ok_or_else(|| Failure::NotFound { what: format!("partition {index}") })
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
