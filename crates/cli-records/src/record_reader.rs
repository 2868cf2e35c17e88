//! Finds the records in the lines of `klamm topic produce`. A line is one record, unless the values have a
//! schema: their JSON may then span several lines, and an array may hold several records.

use bytes::Bytes;
use klamm_client::OwnedRecord;
use klamm_schema::{RecordPlace, Splitter};

use crate::encoding::EncodeError;
use crate::line::{LineArgs, LineError, WrittenRecord};
use crate::process::{WarningLimit, say};
use crate::record_parser::RecordParser;
use crate::writer_schemas::WriterSchemas;

/// A record that is ready to be sent.
#[derive(Debug)]
pub(crate) struct ReadRecord {
    pub(crate) place: RecordPlace,
    pub(crate) record: OwnedRecord,
    /// The partition that the line or an option names.
    pub(crate) partition: Option<i32>,
}

/// Why the input has no further record.
#[derive(Debug)]
pub enum ReadError {
    Line { number: u64, error: LineError },
    Encode(EncodeError),
}

/// Takes the lines in their order, and returns their records.
#[derive(Debug)]
pub struct RecordReader {
    parser: RecordParser,
    /// `None` if the values have no schema.
    splitter: Option<Splitter>,
    /// The other fields of the line in which the current value or array began.
    fields: WrittenRecord,
    schemas: WriterSchemas,
    warnings: WarningLimit,
}

impl RecordReader {
    pub fn new(mut parser: RecordParser, schemas: WriterSchemas) -> Self {
        parser.format.encodes_keys = parser.encoder.key.is_some();
        parser.format.encodes_values = parser.encoder.encodes_values();
        parser.format.given_partition = parser.partition;
        let has_objects = parser.line_format().is_some_and(LineArgs::is_json);
        let encoder = &parser.encoder;
        let splitter = (encoder.value.as_ref())
            .map(|schema| Splitter::new(has_objects || !schema.takes_arrays(encoder.message.as_deref())));
        Self {
            parser,
            splitter,
            fields: WrittenRecord::default(),
            schemas,
            warnings: WarningLimit::default(),
        }
    }

    /// Reads line `number`, and returns the first record that ends in it.
    pub(crate) async fn read(&mut self, number: u64, line: Bytes) -> Result<Option<ReadRecord>, ReadError> {
        let line_error = |error| ReadError::Line { number, error };
        let Some(splitter) = &mut self.splitter else {
            let Some(written) = self.parser.parse(number, &line).map_err(line_error)? else {
                return Ok(None);
            };
            return self.complete(RecordPlace::Line(number), written).await.map(Some);
        };
        let format = self.parser.line_format();
        let text = format.map_or(Ok(&line[..]), |format| format.without_bom(number, &line));
        let mut json = line.slice_ref(text.map_err(line_error)?);
        if !splitter.is_inside() && !format.is_some_and(LineArgs::is_json) {
            let Some(mut written) = self.parser.parse(number, &json).map_err(line_error)? else {
                return Ok(None);
            };
            // A tombstone has no JSON, and the encoder refuses an empty value.
            let Some(value) = written.value.take_if(|value| !value.trim_ascii().is_empty()) else {
                return self.complete(RecordPlace::Line(number), written).await.map(Some);
            };
            self.fields = written;
            json = value;
        }
        // Without a byte-order mark, UTF-16 shows by the zero in each ASCII character.
        if number == 1 && matches!(json[..], [0, 1..=0x7f, ..] | [1..=0x7f, 0, ..]) {
            return Err(line_error(LineError::Utf16));
        }
        splitter.push_line(number, json);
        self.next_record().await
    }

    /// Whether [`Self::next_record`] must be called before the next line is read.
    pub(crate) fn has_rest(&self) -> bool {
        self.splitter.as_ref().is_some_and(Splitter::has_rest)
    }

    /// Returns the next record that ends in the last line.
    pub(crate) async fn next_record(&mut self) -> Result<Option<ReadRecord>, ReadError> {
        let Some(splitter) = &mut self.splitter else { return Ok(None) };
        let format = self.parser.line_format();
        let next = splitter.next_value().map_err(|error| ReadError::Encode(error.into()))?;
        let Some((place, json)) = next else {
            if !format.is_some_and(LineArgs::continues_json) {
                self.finish()?;
            }
            return Ok(None);
        };
        let written = match format.filter(|format| format.is_json()) {
            Some(format) => {
                format.read(&json).map_err(|error| ReadError::Line { number: place.first_line(), error })?
            }
            None => WrittenRecord { value: Some(json), ..self.fields.clone() },
        };
        self.complete(place, written).await.map(Some)
    }

    /// Fails if the input has ended inside a value or an array.
    pub(crate) fn finish(&self) -> Result<(), ReadError> {
        let result = self.splitter.as_ref().map_or(Ok(()), Splitter::finish);
        result.map_err(|error| ReadError::Encode(error.into()))
    }

    async fn complete(
        &mut self,
        place: RecordPlace,
        mut written: WrittenRecord,
    ) -> Result<ReadRecord, ReadError> {
        let number = place.first_line();
        if !written.decoded.is_empty() || !written.schemas.is_empty() {
            // Boxed, so that the future of every record stays small.
            Box::pin(self.schemas.apply(&mut written))
                .await
                .map_err(|error| ReadError::Line { number, error })?;
        }
        for warning in written.warnings.iter().filter(|warning| self.warnings.admits(warning)) {
            say(&format!("warning: line {number} {warning} (not repeated for later lines)"));
        }
        let (record, partition) = self.parser.complete(place, written).map_err(ReadError::Encode)?;
        Ok(ReadRecord { place, record, partition })
    }
}
