//! Deletes a topic.

use std::sync::Arc;

use askama::Template;
use klamm_client::Operation;

use super::topic::wait_for_partition_count;
use crate::app::App;
use crate::change::{Change, ChangeForm, Command, Fields, Preview, needs};
use crate::failure::Failure;
use crate::html::page::Section;
use crate::state::bounds::{Bounds, RecordCount, partitions_of};
use crate::state::cached::{Aged, DataAge};
use crate::state::loader::SLICE_PARTITIONS;
use crate::state::readers::Readers;

/// `/topics/{name}/delete`
pub(crate) struct DeleteTopic(Fields);

/// What is lost. These figures are refreshed while the page is open, so they are no part of the preview.
#[derive(Template)]
#[template(path = "delete_topic.html")]
struct AtStake {
    count: Option<Arc<RecordCount>>,
    /// How long the topic can come back, if it can.
    grace: Option<String>,
    disk_warnings: Vec<String>,
    readers: Option<Readers>,
    data_age: DataAge,
}

impl Change for DeleteTopic {
    type Plan = String;
    type Form = ChangeForm;

    const FIELDS: &'static [&'static str] = &[];

    fn new(fields: Fields) -> Self {
        Self(fields)
    }

    async fn form(&self, app: &App) -> Result<ChangeForm, Failure> {
        let name = self.0.path("name");
        let topic = app.changeable(name).await?;
        let count = async {
            if topic.partitions.len() > SLICE_PARTITIONS {
                return app.snapshot().record_count(&topic).await;
            }
            Ok(Some(Aged::current(Bounds::of(app.cluster(), &partitions_of(&topic)).await.record_count())))
        };
        let (count, readers, (grace, disk_warnings)) =
            tokio::join!(count, app.snapshot().readers(), super::deleted::grace(app, name));
        let mut data_age = DataAge::default();
        let count = data_age.note("the number of records", Ok(count?)).map(|count| count.value);
        let readers = data_age.note("the groups that read it", Ok(readers?));
        let readers = readers.map(|readers| readers.value.of_topic(name, 1));
        let form = ChangeForm::new(Section::Topics, format!("Delete {name}"), format!("/topics/{name}"));
        Ok(form.introduction(&AtStake { count, grace, disk_warnings, readers, data_age }))
    }

    async fn preview(&self, app: &App) -> Result<(Preview, String), Failure> {
        let topic = app.changeable(self.0.path("name")).await?;
        let name = topic.name.clone();
        let preview = Preview {
            effects: vec![format!(
                "This deletes the topic {name}, also with the records that arrive from now on."
            )],
            commands: vec![Command::costly("klamm topic delete", "deletes the records").argument(&name)],
            button: "Delete the topic",
            is_destructive: true,
            blocked: needs(topic.allows(Operation::Delete), Operation::Delete, "this topic"),
            typed_name: Some(name.clone()),
            basis: format!("{:?}", topic.topic_id),
            ..Preview::default()
        };
        Ok((preview, name))
    }

    async fn apply(&self, app: &App, name: String) -> Result<String, Failure> {
        for (_, result) in app.admin().delete_topics(std::slice::from_ref(&name)).await? {
            result?;
        }
        wait_for_partition_count(app, &name, None).await;
        Ok("/topics".to_owned())
    }
}
