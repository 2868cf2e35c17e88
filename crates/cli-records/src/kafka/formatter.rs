//! How `kafka-console-consumer.sh` prints a record.

use std::io::{self, BufWriter, Write};

use klamm_client::ConsumedRecord;
use klamm_protocol::DecodeError;
use klamm_record::TimestampType;
use klamm_types::Offset;

use super::coordinator_records::RecordKind;

/// What `--formatter` selects.
#[derive(Debug)]
pub enum Formatter {
    Fields(Fields),
    Coordinator(RecordKind),
    Nothing,
}

impl Formatter {
    /// Prints the records, and flushes the output. A record that cannot be read is passed to `skip`, or else ends the
    /// printing.
    pub fn print_all(
        &self,
        out: &mut dyn Write,
        records: &[ConsumedRecord],
        skip: Option<fn(&PrintError)>,
    ) -> Result<(), PrintError> {
        let mut out = BufWriter::new(out);
        for record in records {
            match (self.print(&mut out, record), skip) {
                (Ok(()), _) => {}
                (Err(error @ PrintError::Output(_)), _) | (Err(error), None) => return Err(error),
                (Err(error), Some(skip)) => skip(&error),
            }
        }
        Ok(out.flush()?)
    }

    /// Kafka's formatters put nothing between two JSON objects. Here each has its line.
    fn print(&self, out: &mut impl Write, record: &ConsumedRecord) -> Result<(), PrintError> {
        match (self, &record.key) {
            (Self::Fields(fields), _) => {
                fields.check(record)?;
                fields.print(out, record)?;
            }
            (Self::Coordinator(kind), Some(key)) => {
                let unreadable = |source| PrintError::Unreadable { offset: record.offset, source };
                if let Some(json) = kind.json(key, record.value.as_ref()).map_err(unreadable)? {
                    writeln!(out, "{json}")?;
                }
            }
            (Self::Coordinator(_), None) | (Self::Nothing, _) => {}
        }
        Ok(())
    }
}

#[derive(Debug, thiserror::Error)]
pub enum PrintError {
    #[error("Could not read record at offset {offset} due to: {source}")]
    Unreadable { offset: Offset, source: DecodeError },
    #[error("Could not read record at offset {offset} due to: its {part} has {found} bytes, not {expected}")]
    WrongLength { offset: Offset, part: &'static str, found: usize, expected: usize },
    #[error(transparent)]
    Output(#[from] io::Error),
}

/// The fields to print, in the order of Kafka's default formatter.
#[derive(Debug)]
pub struct Fields {
    pub timestamp: bool,
    pub partition: bool,
    pub offset: bool,
    pub delivery: bool,
    pub epoch: bool,
    pub headers: bool,
    pub key: bool,
    pub value: bool,
    pub separator: String,
    pub line_separator: String,
    pub headers_separator: String,
    pub null: String,
    pub key_deserializer: Deserializer,
    pub value_deserializer: Deserializer,
}

/// How to print bytes, according to the Java deserializer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Deserializer {
    Text,
    Short,
    Integer,
    Long,
    Float,
    Double,
}

impl Deserializer {
    /// The length of the number in bytes.
    fn length(self) -> Option<usize> {
        match self {
            Self::Text => None,
            Self::Short => Some(2),
            Self::Integer | Self::Float => Some(4),
            Self::Long | Self::Double => Some(8),
        }
    }

    fn print(self, out: &mut impl Write, bytes: &[u8]) -> io::Result<()> {
        let number = match self {
            Self::Text => None,
            Self::Short => bytes.try_into().ok().map(|bytes| i16::from_be_bytes(bytes).to_string()),
            Self::Integer => bytes.try_into().ok().map(|bytes| i32::from_be_bytes(bytes).to_string()),
            Self::Long => bytes.try_into().ok().map(|bytes| i64::from_be_bytes(bytes).to_string()),
            Self::Float => bytes.try_into().ok().map(|bytes| format!("{:?}", f32::from_be_bytes(bytes))),
            Self::Double => bytes.try_into().ok().map(|bytes| format!("{:?}", f64::from_be_bytes(bytes))),
        };
        match number {
            Some(number) => out.write_all(number.as_bytes()),
            None => out.write_all(bytes),
        }
    }
}

impl Fields {
    /// As in Kafka, a number of the wrong length is an error. It is found before a part of the line is printed.
    fn check(&self, record: &ConsumedRecord) -> Result<(), PrintError> {
        let key = ("key", record.key.as_ref().filter(|_| self.key), self.key_deserializer);
        let value = ("value", record.value.as_ref().filter(|_| self.value), self.value_deserializer);
        for (part, bytes, kind) in [key, value] {
            if let Some((found, expected)) = bytes.map(bytes::Bytes::len).zip(kind.length())
                && found != expected
            {
                return Err(PrintError::WrongLength { offset: record.offset, part, found, expected });
            }
        }
        Ok(())
    }

    fn print(&self, out: &mut impl Write, record: &ConsumedRecord) -> io::Result<()> {
        let mut is_first = true;
        let mut between = |out: &mut dyn Write| {
            let text = if std::mem::take(&mut is_first) { "" } else { &self.separator };
            out.write_all(text.as_bytes())
        };
        if self.timestamp {
            between(out)?;
            let kind = match record.timestamp_type {
                TimestampType::CreateTime => "CreateTime",
                TimestampType::LogAppendTime => "LogAppendTime",
            };
            write!(out, "{kind}:{}", record.timestamp.0)?;
        }
        if self.partition {
            between(out)?;
            write!(out, "Partition:{}", record.partition.partition)?;
        }
        if self.offset {
            between(out)?;
            write!(out, "Offset:{}", record.offset)?;
        }
        if self.delivery {
            between(out)?;
            // Only records of share groups have a delivery count.
            write!(out, "Delivery:NOT_PRESENT")?;
        }
        if self.epoch {
            between(out)?;
            // Kafka's tool does not hand the epoch on to its formatter.
            write!(out, "Epoch:NOT_PRESENT")?;
        }
        if self.headers {
            between(out)?;
            self.print_headers(out, record)?;
        }
        for (is_shown, bytes, kind) in [
            (self.key, &record.key, self.key_deserializer),
            (self.value, &record.value, self.value_deserializer),
        ] {
            if is_shown {
                between(out)?;
                match bytes {
                    Some(bytes) => kind.print(out, bytes)?,
                    None => out.write_all(self.null.as_bytes())?,
                }
            }
        }
        out.write_all(self.line_separator.as_bytes())
    }

    fn print_headers(&self, out: &mut impl Write, record: &ConsumedRecord) -> io::Result<()> {
        if record.headers.is_empty() {
            return write!(out, "NO_HEADERS");
        }
        for (at, (name, value)) in record.headers.iter().enumerate() {
            if at > 0 {
                out.write_all(self.headers_separator.as_bytes())?;
            }
            out.write_all(name)?;
            out.write_all(b":")?;
            out.write_all(value.as_deref().unwrap_or(self.null.as_bytes()))?;
        }
        Ok(())
    }
}
