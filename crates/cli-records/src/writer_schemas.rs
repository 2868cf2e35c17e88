//! Adapts the key and the value of a JSON line to the target's registry, and applies the edits in the line.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use bytes::Bytes;
use klamm_client::{Cluster, ConsumedRecord};
use klamm_record::TimestampType;
use klamm_registry::client::{
    Decoders, DiscoveryError, Encoder, RegistryAddress, RegistryClient, Undecoded, find_registry,
};
use klamm_schema::{Dates, Framed, RecordPart, SchemaFormat, SchemaId};
use klamm_types::{LeaderEpoch, Offset, PartitionId, ProducerId, Timestamp, TopicName, TopicPartition};
use tokio::sync::OnceCell;

use crate::encoding::message_indexes;
use crate::line::{Choice, DecodedField, LineError, WrittenRecord};
use crate::schema_ids::{SchemaProblem, SourceSchema, TargetSchema, replace_id};

/// Loads the schemas that records name, once a line needs them.
#[derive(Debug)]
pub struct WriterSchemas {
    cluster: Cluster,
    address: Option<RegistryAddress>,
    topic: TopicName,
    registry: OnceCell<Result<Option<RegistryClient>, DiscoveryError>>,
    /// By the id and the GUID in the lines.
    targets: BTreeMap<(u32, Option<String>), TargetSchema>,
    decoders: [Decoders; 2],
    encoders: BTreeMap<SchemaId, Encoder>,
}

fn bytes_of(record: &mut WrittenRecord, part: RecordPart) -> &mut Option<Bytes> {
    if part == RecordPart::Key { &mut record.key } else { &mut record.value }
}

impl WriterSchemas {
    /// Without an address, the registry is that of the cluster.
    pub fn new(cluster: Cluster, address: Option<RegistryAddress>, topic: TopicName) -> Self {
        let decoders = [Dates::Plain, Dates::Iso].map(Decoders::new);
        Self {
            cluster,
            address,
            topic,
            registry: OnceCell::new(),
            targets: BTreeMap::new(),
            decoders,
            encoders: BTreeMap::new(),
        }
    }

    /// Sets the key and the value to what must be sent, or to the JSON that an option will encode.
    pub(crate) async fn apply(&mut self, record: &mut WrittenRecord) -> Result<(), LineError> {
        for source in std::mem::take(&mut record.schemas) {
            let name = if source.part == RecordPart::Key { "key" } else { "value" };
            let result = self.keep_schema(record, &source).await;
            result.map_err(|problem| LineError::Schema { name, id: source.id, problem })?;
        }
        for field in std::mem::take(&mut record.decoded) {
            let readings =
                if field.needs_readings() { self.readings(record, field.part).await } else { Vec::new() };
            let bytes = bytes_of(record, field.part).clone();
            let chosen =
                match field.choose(bytes.as_deref(), &record.headers, &readings, &mut record.warnings)? {
                    Choice::Bytes => {
                        record.former_value.take_if(|_| field.part == RecordPart::Value);
                        bytes
                    }
                    Choice::Null => None,
                    Choice::Json(json) if field.is_encoded => Some(json),
                    Choice::Json(json) => Some(self.encode(record, &field, &json).await?),
                };
            *bytes_of(record, field.part) = chosen;
        }
        Ok(())
    }

    /// Gives a key or value the id that its schema has in the target's registry.
    async fn keep_schema(
        &mut self,
        record: &mut WrittenRecord,
        source: &SourceSchema,
    ) -> Result<(), SchemaProblem> {
        let bytes = bytes_of(record, source.part).clone();
        let Some(mut bytes) = bytes.filter(|bytes| source.is_named_by(bytes, &record.headers)) else {
            return Ok(());
        };
        let target = self.target(source).await?;
        let id = match target {
            TargetSchema::Same(id) | TargetSchema::Candidate(id) => id,
            TargetSchema::Unchecked(reason) => {
                record
                    .warnings
                    .push(format!("seems to have a schema id, which is sent unchecked, since {reason}"));
                return Ok(());
            }
        };
        if id != source.id {
            replace_id(source.part, &mut bytes, &mut record.headers, id);
            *bytes_of(record, source.part) = Some(bytes.clone());
        }
        if let TargetSchema::Candidate(_) = target {
            let readings = self.readings(record, source.part).await;
            match record.decoded.iter().find(|field| field.part == source.part) {
                Some(field) if readings.iter().any(|reading| field.agrees_with(&bytes, reading)) => {}
                Some(_) => return Err(SchemaProblem::Different(id)),
                // These may be plain bytes that only begin like an id. Nobody can take them for another record.
                None if readings == [Bytes::new()] => {
                    record
                        .warnings
                        .push(format!("seems to have the schema id {id}, whose schema here does not fit it"));
                }
                None => return Err(SchemaProblem::NotDecoded(id)),
            }
        }
        Ok(())
    }

    async fn target(&mut self, source: &SourceSchema) -> Result<TargetSchema, SchemaProblem> {
        let key = (source.id, source.guid.clone());
        if let Some(known) = self.targets.get(&key) {
            return Ok(*known);
        }
        let registry = self.registry().await.clone()?;
        let target = source.find_in(registry.as_ref()).await?;
        self.targets.insert(key, target);
        Ok(target)
    }

    async fn registry(&self) -> &Result<Option<RegistryClient>, DiscoveryError> {
        let timeout = self.cluster.options().operation_timeout;
        let find = || Box::pin(find_registry(&self.cluster, self.address.clone(), timeout));
        self.registry.get_or_init(find).await
    }

    /// What `topic consume` would print for this part, without and with `--iso-dates`. Empty if the bytes do not fit.
    async fn readings(&self, written: &WrittenRecord, part: RecordPart) -> Vec<Bytes> {
        let record = ConsumedRecord {
            partition: TopicPartition::new(self.topic.clone(), PartitionId(0)),
            offset: Offset(0),
            leader_epoch: LeaderEpoch(0),
            producer_id: ProducerId(-1),
            timestamp: Timestamp::NONE,
            timestamp_type: TimestampType::CreateTime,
            key: written.key.clone(),
            value: written.value.clone(),
            headers: written.headers.clone(),
        };
        let mut readings = Vec::new();
        let Ok(Some(registry)) = self.registry().await else { return readings };
        for decoders in &self.decoders {
            let decoding = decoders.decode(registry, &record, part).await;
            match decoding.map(|decoding| decoding.json) {
                Some(Ok(json)) => readings.push(json.into()),
                Some(Err(Undecoded::Data(_))) => readings.push(Bytes::new()),
                _ => {}
            }
        }
        readings.dedup();
        readings
    }

    /// Encodes edited JSON like the bytes that it replaces. A schema id in a header, or a Protobuf message other
    /// than the first, needs the user's options.
    async fn encode(
        &mut self,
        record: &mut WrittenRecord,
        field: &DecodedField,
        json: &[u8],
    ) -> Result<Bytes, LineError> {
        let needs_option = || LineError::DecodedEdited(field.name());
        let former = bytes_of(record, field.part).clone().unwrap_or_default();
        let id = Framed::find(field.part, &former, &record.headers).map(|framed| framed.schema);
        let id = id.filter(|id| former.starts_with(&id.prefix())).ok_or_else(needs_option)?;
        let Some(Ok(Some(registry))) = self.registry.get() else { return Err(needs_option()) };
        let encoder = match self.encoders.entry(id) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(entry) => {
                entry.insert(Encoder::of_id(registry, id).await.map_err(|_| needs_option())?)
            }
        };
        if encoder.schema().format() == SchemaFormat::Protobuf
            && !matches!(message_indexes(&former), Some([0]))
        {
            return Err(needs_option());
        }
        let encoded = encoder.encode(&String::from_utf8_lossy(json), None);
        encoded.map(Bytes::from).map_err(|error| LineError::Mismatch(field.name(), error.to_string()))
    }
}
