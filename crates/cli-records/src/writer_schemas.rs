//! Applies the edits in a JSON line, using the schemas that its key and value were written with.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use bytes::Bytes;
use klamm_client::{Cluster, ConsumedRecord};
use klamm_record::TimestampType;
use klamm_registry::client::{Decoders, Encoder, RegistryAddress, RegistryClient, Undecoded, find_registry};
use klamm_schema::{Dates, Framed, RecordPart, SchemaFormat, SchemaId};
use klamm_types::{LeaderEpoch, Offset, PartitionId, ProducerId, Timestamp, TopicName, TopicPartition};
use tokio::sync::OnceCell;

use crate::encoding::message_indexes;
use crate::line::{Choice, DecodedField, LineError, WrittenRecord};

/// Loads the schemas that records name, once a line needs them.
#[derive(Debug)]
pub struct WriterSchemas {
    cluster: Cluster,
    address: Option<RegistryAddress>,
    topic: TopicName,
    registry: OnceCell<Option<RegistryClient>>,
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
        Self { cluster, address, topic, registry: OnceCell::new(), decoders, encoders: BTreeMap::new() }
    }

    /// Sets the key and the value to what must be sent, or to the JSON that an option will encode.
    pub(crate) async fn apply_edits(&mut self, record: &mut WrittenRecord) -> Result<(), LineError> {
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

    async fn registry(&self) -> Option<&RegistryClient> {
        let timeout = self.cluster.options().operation_timeout;
        let find = || async {
            Box::pin(find_registry(&self.cluster, self.address.clone(), timeout)).await.ok().flatten()
        };
        self.registry.get_or_init(find).await.as_ref()
    }

    /// What `topic consume` would print for this part, without and with `--iso-dates`.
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
        let Some(registry) = self.registry().await else { return readings };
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
        let registry = self.registry.get().and_then(Option::as_ref).ok_or_else(needs_option)?;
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
