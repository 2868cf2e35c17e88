//! Empties a topic, or deletes its records before an offset or a time.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use klamm_client::status::{Cut, ResetTarget};
use klamm_client::{Operation, time};
use klamm_types::{Offset, TopicPartition};

use crate::app::App;
use crate::change::{Change, ChangeForm, Command, Field, Fields, Preview, Table, needs};
use crate::failure::Failure;
use crate::html::page::Section;
use crate::html::text::{count, counted};
use crate::pages::offset_choice::{OffsetChoice, Position, chosen_partitions, partitions_field};
use crate::state::topic::Topic;

/// The partitions whose records are deleted at the same time.
const CUTS_AT_ONCE: usize = 16;

/// `/topics/{name}/empty`
pub(crate) struct TrimTopic(Fields);

/// The cluster refuses these topics with a code that does not say why.
fn check_trimmable(topic: &Topic) -> Result<(), Failure> {
    let reason = if topic.is_mirror {
        "is a mirror, whose start follows its source. Delete the records there, or stop the mirror first"
    } else if topic.is_only_compacted {
        "is only compacted, so it cannot be emptied. Set its cleanup.policy to compact,delete first, which also \
         applies its retention, or send null for the keys that should go"
    } else {
        return Ok(());
    };
    Err(Failure::form("Topic", format!("{} {reason}", topic.name)))
}

impl Change for TrimTopic {
    /// The first offset that stays, by partition.
    type Plan = BTreeMap<TopicPartition, Offset>;
    type Form = ChangeForm;

    const FIELDS: &'static [&'static str] = &["to", "at", "partitions"];

    fn new(fields: Fields) -> Self {
        Self(fields)
    }

    async fn form(&self, app: &App) -> Result<ChangeForm, Failure> {
        let name = self.0.path("name");
        app.changeable(name).await?;
        let positions = [
            ("latest", "all records"),
            ("time", "the records before a time"),
            ("offset", "the records before an offset"),
        ];
        Ok(ChangeForm::new(Section::Topics, format!("Empty {name}"), format!("/topics/{name}"))
            .field(Field::select("to", "Delete").options(positions))
            .field(
                Field::text("at", "Time or offset")
                    .hint("A time as 2026-05-01 12:00, an age as 15m, 2h or 3d, or an offset"),
            )
            .field(partitions_field())
            .complete_if(self.0.has("to")))
    }

    async fn preview(&self, app: &App) -> Result<(Preview, Self::Plan), Failure> {
        let topic = app.changeable(self.0.path("name")).await?;
        check_trimmable(&topic)?;
        let choice = OffsetChoice::read(&self.0)?;
        let place = match choice.position {
            Position::Latest => "end".to_owned(),
            Position::Offset(offset) => offset.to_string(),
            Position::Time(time) => time::written(time),
            Position::Earliest | Position::Shift(_) => {
                return Err(Failure::form("Delete", "choose one from the list"));
            }
        };
        let (partitions, selection) = chosen_partitions(&self.0, &topic)?;
        let targets = choice.targets(app, &partitions).await?;
        let mut cuts = BTreeMap::new();
        let mut rows = Vec::new();
        let mut total = 0;
        for (at, log, target) in targets.found {
            let before = match target {
                ResetTarget::Offset(offset) | ResetTarget::FoundByTime(Some(offset)) => offset,
                _ => log.end,
            };
            let Some(cut) = Cut::new(log, before) else { continue };
            let records =
                cut.records().map_err(|error| Failure::form("Offset", format!("{at}: {}", error.text())))?;
            rows.push(vec![at.to_string(), count(log.start.0), count(before.0), count(records)]);
            total += records;
            cuts.insert(at, before);
        }
        if cuts.is_empty() {
            let effects = vec!["There is no record to delete in this choice.".to_owned()];
            return Ok((Preview { effects, warnings: targets.warnings, ..Preview::default() }, cuts));
        }
        let command = Command::costly("klamm topic trim", "deletes the records");
        let command = command.argument(&topic.name).option("--before", place);
        let preview = Preview {
            effects: vec![
                format!("This deletes {} of {}. They cannot come back.", counted(total, "record"), topic.name),
                "Records that arrive after this preview stay. Groups skip the deleted records that they have not read.".to_owned(),
            ],
            table: Some(Table::new(&["Partition", "First offset", "Afterwards", "Deleted"], rows.into_iter()).numbers(1..4)),
            warnings: targets.warnings,
            commands: vec![command.options("--partition", selection.split_once(':').map(|(_, numbers)| numbers))],
            button: "Delete the records",
            is_destructive: true,
            blocked: needs(topic.allows(Operation::Delete), Operation::Delete, "this topic"),
            typed_name: Some(topic.name.clone()),
            basis: format!("{:?}", topic.topic_id),
            pinned: choice.pin(&cuts)?,
            ..Preview::default()
        };
        Ok((preview, cuts))
    }

    async fn apply(&self, app: &App, cuts: Self::Plan) -> Result<String, Failure> {
        let cuts = Vec::from_iter(cuts);
        let mut failed = Vec::new();
        for chunk in cuts.chunks(CUTS_AT_ONCE) {
            let mut requests = Vec::new();
            for (at, before) in chunk {
                requests.push(app.admin().delete_records(at, Some(*before)));
            }
            let results = join_all(requests).await;
            failed.extend(
                chunk.iter().zip(results).filter_map(|((at, _), result)| Some((at.clone(), result.err()?))),
            );
        }
        let address = format!("/topics/{}/partitions", self.0.path("name"));
        Failure::of_partitions(failed, cuts.len()).map_or(Ok(address), Err)
    }
}
