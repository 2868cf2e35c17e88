//! Loads the schemas by which `topic produce` encodes keys and values.

use klamm_cli_records::{RecordEncoder, WriterSchemas};
use klamm_client::Cluster;
use klamm_registry::client::{Encoder, subject_of};
use klamm_schema::RecordPart;
use klamm_types::TopicName;

use crate::exit::Failure;
use crate::output::{say, warn_unused};
use crate::session::registry::RegistryArgs;

/// The schemas of the records.
#[derive(Debug, clap::Args)]
pub(crate) struct EncodingArgs {
    /// Values are JSON, which may span lines; encode them with the schema of this subject. Without a name:
    /// TOPIC-value. An array is one record per item, unless the schema allows arrays.
    #[arg(long, value_name = "SUBJECT", num_args = 0..=1)]
    schema: Option<Option<String>>,
    /// The version of that subject. Default: the latest.
    #[arg(long, value_name = "N", requires = "schema")]
    schema_version: Option<u32>,
    /// The Protobuf message of the values. Default: the first in the schema.
    #[arg(long, value_name = "NAME", requires = "schema")]
    message: Option<String>,
    /// Keys are JSON; encode them with the latest schema of this subject. Without a name: TOPIC-key.
    #[arg(long, value_name = "SUBJECT", num_args = 0..=1)]
    key_schema: Option<Option<String>>,
    #[command(flatten)]
    registry: RegistryArgs,
}

impl EncodingArgs {
    pub(crate) fn encodes_values(&self) -> bool {
        self.schema.is_some()
    }

    pub(crate) fn warn_of_unused_registry(&self) {
        if self.registry.is_named() && self.schema.is_none() && self.key_schema.is_none() {
            warn_unused("--schema-registry", "only --schema and --key-schema encode records");
        }
    }

    /// Most input needs no registry, so a bad address is only a warning here.
    pub(crate) fn writer_schemas(&self, cluster: &Cluster, topic: &TopicName) -> WriterSchemas {
        let address = self.registry.checked_address().inspect_err(|error| say(&format!("warning: {error}")));
        WriterSchemas::new(cluster.clone(), address.ok().flatten(), topic.clone())
    }

    /// Loads the schemas, if any are wanted.
    pub(crate) async fn encoder(
        &self,
        cluster: &Cluster,
        topic: &TopicName,
    ) -> Result<RecordEncoder, Failure> {
        let mut encoder = RecordEncoder { message: self.message.clone(), ..RecordEncoder::default() };
        if self.schema.is_none() && self.key_schema.is_none() {
            return Ok(encoder);
        }
        let registry = self.registry.of_cluster(cluster).await?;
        let subject =
            |name: &Option<String>, part| name.clone().unwrap_or_else(|| subject_of(topic.as_str(), part));
        if let Some(name) = &self.key_schema {
            encoder.key = Some(Encoder::load(&registry, &subject(name, RecordPart::Key), None).await?);
        }
        if let Some(name) = &self.schema {
            let subject = subject(name, RecordPart::Value);
            encoder.value = Some(Encoder::load(&registry, &subject, self.schema_version).await?);
        }
        for name in [&self.key_schema, &self.schema].into_iter().flatten().flatten() {
            if let Some((context, _)) = name.strip_prefix(":.").and_then(|rest| rest.split_once(':'))
                && !context.is_empty()
            {
                say(&format!(
                    "the id of {name} may mean another schema outside its context: read these records with \
                     --schema-registry {}/contexts/.{context}",
                    registry.url()
                ));
            }
        }
        Ok(encoder)
    }
}
