//! Decodes the records that `topic consume` prints. What cannot be decoded is printed as it is.

use std::sync::Arc;

use klamm_client::{Cluster, ConsumedRecord};
use klamm_registry::client::{Decoders, RegistryAddress, RegistryClient, Undecoded, find_registry};
use klamm_schema::{Dates, Framed, RecordPart, SchemaId, decimal_warning};

use crate::process::{WarningLimit, say};

/// A key or value as JSON in one line.
#[derive(Debug)]
pub(crate) struct Decoded {
    pub(crate) schema: SchemaId,
    pub(crate) guid: Option<Arc<str>>,
    pub(crate) json: String,
    /// Another way to read the bytes.
    pub(crate) warning: Option<String>,
}

#[derive(Debug, Default)]
pub(crate) struct DecodedRecord {
    pub(crate) key: Option<Decoded>,
    pub(crate) value: Option<Decoded>,
    /// The ids that key and value seem to have, if no registry has told their schemas.
    pub(crate) unknown_ids: Vec<(RecordPart, u32)>,
}

#[derive(Debug)]
enum Registry {
    /// No record has needed it yet.
    NotSearched(Option<RegistryAddress>),
    Found(RegistryClient),
    Absent,
}

#[derive(Debug)]
pub struct RecordDecoder {
    cluster: Cluster,
    registry: Registry,
    decoders: Decoders,
    warnings: WarningLimit,
}

impl RecordDecoder {
    /// Without an address, the registry is that of the cluster.
    pub fn new(cluster: Cluster, address: Option<RegistryAddress>, dates: Dates) -> Self {
        let registry = Registry::NotSearched(address);
        Self { cluster, registry, decoders: Decoders::new(dates), warnings: WarningLimit::default() }
    }

    /// If the schema is not to be had, its id is added to `unknown_ids`.
    pub(crate) async fn decode(
        &mut self,
        record: &ConsumedRecord,
        part: RecordPart,
        unknown_ids: &mut Vec<(RecordPart, u32)>,
    ) -> Option<Decoded> {
        if !Decoders::looks_framed(record, part) {
            return None;
        }
        if let Registry::NotSearched(address) = &self.registry {
            let timeout = self.cluster.options().operation_timeout;
            // Boxed, so that the future of every record stays small.
            let found = Box::pin(find_registry(&self.cluster, address.clone(), timeout)).await;
            if let Err(error) = &found {
                self.warn(&format!("{error}; --schema-registry names the registry"));
            }
            self.registry = found.ok().flatten().map_or(Registry::Absent, Registry::Found);
        }
        let Registry::Found(registry) = &self.registry else {
            unknown_ids.extend(probable_id(record, part));
            return None;
        };
        let decoding = self.decoders.decode(registry, record, part).await?;
        let is_number =
            may_be_number(record, part) && decoding.json.as_ref().is_err_and(Undecoded::is_unknown_id);
        if decoding.format.is_none() && !is_number {
            unknown_ids.extend(probable_id(record, part));
        }
        match decoding.json {
            // JSON has line ends only between its tokens.
            Ok(json) => {
                let bytes = if part == RecordPart::Key { &record.key } else { &record.value };
                let warning = decimal_warning(&Framed::find(part, bytes.as_ref()?, &record.headers)?, &json);
                if let Some(warning) = warning.as_ref().filter(|_| self.warnings.admits("decimal")) {
                    say(&format!(
                        "warning: {}:{}: {warning}; --json marks each such record",
                        record.partition, record.offset
                    ));
                }
                return Some(Decoded {
                    schema: decoding.schema,
                    guid: decoding.guid,
                    json: json.replace(['\r', '\n'], " "),
                    warning,
                });
            }
            Err(_) if is_number => {}
            Err(Undecoded::Request(error)) if error.is_not_found() => {
                self.warn(&format!("the registry has no schema {}", decoding.schema));
            }
            Err(Undecoded::Data(_)) => {
                self.warn(&format!("their data do not fit schema {}", decoding.schema));
            }
            Err(reason) => self.warn(&reason.to_string()),
        }
        None
    }

    fn warn(&mut self, reason: &str) {
        if self.warnings.admits(reason) {
            say(&format!("some records seem to have a schema, and are not decoded: {reason}"));
        }
    }
}

/// The numeric schema id of a key or value. Registries count from 1.
fn probable_id(record: &ConsumedRecord, part: RecordPart) -> Option<(RecordPart, u32)> {
    let bytes = if part == RecordPart::Key { &record.key } else { &record.value };
    match Framed::find(part, bytes.as_ref()?, &record.headers)?.schema {
        SchemaId::Number(id @ 1..) => Some((part, id)),
        _ => None,
    }
}

/// Whether the key or value has the size of a 64-bit number. Many of those begin like a schema id.
fn may_be_number(record: &ConsumedRecord, part: RecordPart) -> bool {
    let bytes = match part {
        RecordPart::Key => &record.key,
        RecordPart::Value => &record.value,
    };
    bytes.as_ref().is_some_and(|bytes| bytes.len() == size_of::<i64>())
}
