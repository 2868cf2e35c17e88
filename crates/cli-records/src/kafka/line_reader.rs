//! How `kafka-console-producer.sh` parses a line.

use bytes::Bytes;
use klamm_client::OwnedRecord;
use regex_lite::Regex;

use crate::process::now;

/// How a line becomes a record.
#[derive(Debug)]
pub struct LineReader {
    /// The separator after the key, if lines have keys.
    pub key: Option<String>,
    pub headers: Option<HeaderForm>,
    /// The text that stands for a missing key, value or header.
    pub null: Option<String>,
    pub ignores_errors: bool,
}

/// How the headers are written at the start of a line.
#[derive(Debug)]
pub struct HeaderForm {
    pub delimiter: String,
    pub separator: String,
    /// The separator as a regular expression, as Kafka reads it. `None` for texts such as `|` that mean themselves.
    pub pattern: Option<Regex>,
    pub key_separator: String,
}

impl LineReader {
    /// Parses line `number`. An error is the message of Kafka's tool.
    pub fn read(&self, line: &[u8], number: u64) -> Result<OwnedRecord, String> {
        let missing = |what: &str| {
            format!("No {what} found on line number {number}: '{}'", String::from_utf8_lossy(line))
        };
        let mut rest: &[u8] = line;
        let mut headers = Vec::new();
        if let Some(form) = &self.headers {
            match split(rest, form.delimiter.as_bytes()) {
                Some((written, after)) => {
                    headers = form.read(written, self.null.as_deref(), number)?;
                    rest = after;
                }
                None if self.ignores_errors => {}
                None => return Err(missing("headers delimiter")),
            }
        }
        let mut key = None;
        if let Some(separator) = &self.key {
            match split(rest, separator.as_bytes()) {
                Some((written, after)) => {
                    key = self.bytes(written);
                    rest = after;
                }
                None if self.ignores_errors => {}
                None => return Err(missing("key separator")),
            }
        }
        Ok(OwnedRecord { timestamp: now(), key, value: self.bytes(rest), headers })
    }

    fn bytes(&self, text: &[u8]) -> Option<Bytes> {
        let is_null = self.null.as_ref().is_some_and(|null| null.as_bytes() == text);
        (!is_null).then(|| Bytes::copy_from_slice(text))
    }
}

impl HeaderForm {
    /// The null marker may stand for all headers or for the value of one.
    fn read(
        &self,
        text: &[u8],
        null: Option<&str>,
        number: u64,
    ) -> Result<Vec<(Bytes, Option<Bytes>)>, String> {
        let text = String::from_utf8_lossy(text);
        let pairs: Vec<&str> = match &self.pattern {
            _ if null == Some(&*text) => Vec::new(),
            Some(pattern) => pattern.split(&text).collect(),
            None => text.split(&self.separator).collect(),
        };
        let header = |pair: &str| {
            let (name, value) = pair.split_once(&self.key_separator).ok_or_else(|| {
                format!("No header key separator found in pair '{pair}' on line number {number}")
            })?;
            if null == Some(name) {
                return Err(format!(
                    "Header keys should not be equal to the null marker '{name}' as they can't be null"
                ));
            }
            Ok((Bytes::from(name.to_owned()), (null != Some(value)).then(|| Bytes::from(value.to_owned()))))
        };
        pairs.into_iter().filter(|pair| !pair.is_empty()).map(header).collect()
    }
}

fn split<'a>(text: &'a [u8], separator: &[u8]) -> Option<(&'a [u8], &'a [u8])> {
    let at = text.windows(separator.len().max(1)).position(|window| window == separator)?;
    Some((text.get(..at)?, text.get(at + separator.len()..)?))
}
