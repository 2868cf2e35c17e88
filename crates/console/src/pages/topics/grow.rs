//! Adds partitions to a topic.

use super::topic::wait_for_partition_count;
use crate::app::App;
use crate::change::{Change, ChangeForm, Command, Field, Fields, Preview};
use crate::failure::Failure;
use crate::html::page::Section;
use crate::html::text::counted;

/// `POST /topics/{name}/partitions`
pub(crate) struct AddPartitions(Fields);

impl Change for AddPartitions {
    /// The new number of partitions.
    type Plan = i32;
    type Form = ChangeForm;

    const FIELDS: &'static [&'static str] = &["partitions"];

    fn new(fields: Fields) -> Self {
        Self(fields)
    }

    async fn form(&self, _: &App) -> Result<ChangeForm, Failure> {
        let name = self.0.path("name");
        let back = format!("/topics/{name}/partitions");
        Ok(ChangeForm::new(Section::Topics, format!("Add partitions to {name}"), back)
            .field(Field::text("partitions", "Grow to").required()))
    }

    async fn preview(&self, app: &App) -> Result<(Preview, i32), Failure> {
        let topic = app.changeable(self.0.path("name")).await?;
        let total =
            self.0.trimmed("partitions").parse().map_err(|_| Failure::form("Grow to", "write a number"))?;
        app.admin().check_partitions(&topic.name, total, &[]).await?;
        let preview = Preview {
            effects: vec![
                format!(
                    "{} grows from {} to {total}.",
                    topic.name,
                    counted(topic.partitions.len(), "partition")
                ),
                "Keys may then go to other partitions than before. A topic cannot shrink.".to_owned(),
            ],
            commands: vec![
                Command::new("klamm topic add-partitions").argument(&topic.name).option("--to", total),
            ],
            button: "Add partitions",
            basis: format!("{:?} {}", topic.topic_id, topic.partitions.len()),
            ..Preview::default()
        };
        Ok((preview, total))
    }

    async fn apply(&self, app: &App, total: i32) -> Result<String, Failure> {
        let name = self.0.path("name");
        app.admin().create_partitions(name, total, &[]).await?;
        wait_for_partition_count(app, name, usize::try_from(total).ok()).await;
        Ok(format!("/topics/{name}/partitions"))
    }
}
