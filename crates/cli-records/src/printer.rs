//! Prints what `klamm topic consume` has read, and what `klamm topic produce` has delivered.

use std::collections::BTreeMap;
use std::io::{self, BufWriter, Write};

use futures_util::future::LocalBoxFuture;
use klamm_client::ConsumedRecord;
use klamm_schema::RecordPart;
use klamm_types::{Offset, TopicPartition};
use serde::Serialize;

use crate::decoding::{DecodedRecord, RecordDecoder};
use crate::line::LineArgs;
use crate::process::say;
use crate::shown::json_line;

/// Prints records as lines.
pub struct LinePrinter<'a> {
    out: BufWriter<&'a mut dyn Write>,
    format: LineArgs,
    decoder: Option<RecordDecoder>,
    /// The number of lines that were checked, for as long as lines are checked.
    checked: Option<u64>,
}

impl<'a> LinePrinter<'a> {
    /// Without a decoder, keys and values that have a schema are printed unchanged.
    pub fn new(out: &'a mut dyn Write, format: LineArgs, decoder: Option<RecordDecoder>) -> Self {
        Self { out: BufWriter::new(out), format, decoder, checked: None }
    }

    /// Warns of the first record that `topic produce` would not get back from its line. JSON loses nothing.
    pub fn warn_of_loss(&mut self) {
        self.checked = (!self.format.is_json()).then_some(0);
    }

    /// Prints the records, and flushes the output.
    pub fn print<'b>(&'b mut self, records: &'b [ConsumedRecord]) -> LocalBoxFuture<'b, io::Result<()>> {
        Box::pin(async move {
            let decodes_keys = self.format.shows_decoded(RecordPart::Key);
            let decodes_values = self.format.shows_decoded(RecordPart::Value);
            let mut line = Vec::new();
            for record in records {
                let mut decoded = DecodedRecord::default();
                if decodes_keys && let Some(decoder) = &mut self.decoder {
                    decoded.key = decoder.decode(record, RecordPart::Key, &mut decoded.unknown_ids).await;
                }
                if decodes_values && let Some(decoder) = &mut self.decoder {
                    decoded.value = decoder.decode(record, RecordPart::Value, &mut decoded.unknown_ids).await;
                }
                line.clear();
                self.format.write(&mut line, record, &decoded)?;
                self.check(&line, record, &decoded);
                self.out.write_all(&line)?;
            }
            self.out.flush()
        })
    }

    fn check(&mut self, line: &[u8], record: &ConsumedRecord, decoded: &DecodedRecord) {
        let Some(number) = &mut self.checked else { return };
        *number += 1;
        if let Some(reason) = self.format.loss(*number, line, record, decoded) {
            self.checked = None;
            say(&format!(
                "this output is no exact copy of {}:{}, since {reason}; --format json keeps all bytes",
                record.partition, record.offset
            ));
        }
    }
}

/// Keeps only the records that lie before the end of their partition in `ends`.
pub fn retain_before(records: &mut Vec<ConsumedRecord>, ends: &BTreeMap<TopicPartition, Offset>) {
    records.retain(|record| ends.get(&record.partition).is_some_and(|end| record.offset < *end));
}

/// Prints as JSON where a record has arrived, and flushes the output.
pub fn print_delivery(out: &mut dyn Write, at: &TopicPartition, offset: Option<Offset>) -> io::Result<()> {
    #[derive(Serialize)]
    struct Row<'a> {
        topic: &'a str,
        partition: i32,
        offset: Option<i64>,
    }
    let row =
        Row { topic: at.topic.as_str(), partition: at.partition.0, offset: offset.map(|offset| offset.0) };
    let mut line = Vec::with_capacity(128);
    json_line(&mut line, &row)?;
    out.write_all(&line)?;
    out.flush()
}
