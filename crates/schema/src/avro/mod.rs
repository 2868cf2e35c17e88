//! Avro: schemas, their compatibility, and values as JSON text.

mod decoder;

pub(crate) use decoder::AvroDecoder;

use crate::compatibility::Incompatibility;
use crate::decoder::References;
use crate::error::{EncodeError, InvalidSchema};
use crate::json::Json;

#[derive(Debug)]
pub(crate) struct AvroSchema(Json);

impl AvroSchema {
    pub(crate) fn parse(text: &str, references: &References) -> Result<Self, InvalidSchema> {
        Self::parse_stored(text, references)
    }

    pub(crate) fn parse_stored(text: &str, _: &References) -> Result<Self, InvalidSchema> {
        Json::parse(text).map(Self)
    }

    pub(crate) fn text(&self) -> String {
        self.0.compact()
    }

    pub(crate) fn normalized(&self) -> String {
        self.0.sorted().compact()
    }

    pub(crate) fn pretty(&self) -> String {
        self.0.pretty()
    }

    pub(crate) fn problems_reading(&self, _: &Self) -> Vec<Incompatibility> {
        vec![Incompatibility::too_complex()]
    }

    pub(crate) fn encode(&self, _: &str) -> Result<Vec<u8>, EncodeError> {
        Err(EncodeError("Avro is not supported".to_owned()))
    }
}
