//! Decodes Protobuf messages and prints them as JSON text.
//!
//! A schema may define many message types. So Confluent's serializers write a *path* after the schema id: the
//! index of the record's type among the messages of the file, and then among the nested ones.

mod json;

use prost_reflect::{DynamicMessage, FileDescriptor, MessageDescriptor, ReflectMessage, Value};

use super::dates;
use super::encode::missing_field;
use super::load::load;
use crate::error::{DecodeError, SchemaError};
use crate::iso::Dates;
use crate::references::References;

/// The most types that are tried on data which does not name its type.
const GUESSES_MAX: usize = 32;

/// Reads messages of one schema.
#[derive(Debug)]
pub(crate) struct ProtobufDecoder {
    file: FileDescriptor,
    pub(crate) dates: Dates,
}

impl ProtobufDecoder {
    pub(crate) fn new(schema: &str, references: &References) -> Result<Self, SchemaError> {
        Ok(Self::of(load(schema, references)?.1))
    }

    pub(super) fn of(file: FileDescriptor) -> Self {
        Self { file, dates: Dates::Plain }
    }

    /// The full name of the type as which [`Self::decode`] reads the message.
    pub(super) fn message_name(&self, indexes: &[u8], data: Option<&[u8]>) -> Option<String> {
        Some(self.read(indexes, data).ok()?.descriptor().full_name().to_owned())
    }

    /// Reads a message. `indexes` begins with the path to its type. The message follows the path, unless
    /// `data` holds it.
    fn read(&self, indexes: &[u8], data: Option<&[u8]>) -> Result<DynamicMessage, DecodeError> {
        let named = path(indexes)
            .ok_or(DecodeError::DamagedMessagePath)
            .and_then(|(path, rest)| self.message(path, data.unwrap_or(rest)));
        match named {
            Err(error) if data.is_none() || indexes.is_empty() => {
                self.message_without_path(data.unwrap_or(indexes)).ok_or(error)
            }
            named => named,
        }
    }

    /// Returns why a consumer could not read the message. Generated code also refuses one that lacks a
    /// required field.
    pub(crate) fn problem(&self, indexes: &[u8], data: Option<&[u8]>) -> Option<String> {
        match self.read(indexes, data) {
            Ok(message) => missing_field(&message)
                .map(|path| format!("{}{path}: the required field is missing", message.descriptor().name()))
                .or_else(|| json::to_string(&message).err().map(|error| error.to_string())),
            Err(error) => Some(error.to_string()),
        }
    }

    pub(crate) fn decode(&self, indexes: &[u8], data: Option<&[u8]>) -> Result<String, DecodeError> {
        let message = self.read(indexes, data)?;
        let mut text = json::to_string(&message)?;
        // JSON has no form for fields that the schema lacks, so they are at least counted.
        let unknown = unknown_fields(&message);
        if unknown > 0 && text.ends_with('}') {
            let comma = if text == "{}" { "" } else { "," };
            text.insert_str(text.len() - 1, &format!("{comma}\"[fields not in the schema]\":{unknown}"));
        }
        Ok(dates::printed(&message.descriptor(), text, self.dates))
    }

    /// Decodes `data` as the type at `path`. Serializers disagree about the indexes: Python's counts the
    /// entry types of maps among the nested messages, but JavaScript's does not, nor does Java's with
    /// `normalize.schemas`. If the two ways lead to different types, the one with fewer unknown fields wins,
    /// and Python's on a tie.
    fn message(&self, path: Vec<usize>, data: &[u8]) -> Result<DynamicMessage, DecodeError> {
        let mut types: Vec<_> =
            [true, false].into_iter().filter_map(|counts_entries| self.find(&path, counts_entries)).collect();
        types.dedup();
        let attempts = types.into_iter().map(|descriptor| DynamicMessage::decode(descriptor, data));
        let best = attempts.min_by_key(|attempt| attempt.as_ref().map_or(usize::MAX, unknown_fields));
        Ok(best.ok_or(DecodeError::UnknownMessage { path })??)
    }

    /// The full names of the types that the path at the start of `indexes` may mean, and the bytes of that
    /// path.
    pub(crate) fn type_names<'a>(&self, indexes: &'a [u8]) -> Option<(Vec<String>, &'a [u8])> {
        let (path, rest) = path(indexes)?;
        let types = [true, false].into_iter().filter_map(|counts_entries| self.find(&path, counts_entries));
        let mut names: Vec<_> = types.map(|message| message.full_name().to_owned()).collect();
        names.dedup();
        Some((names, &indexes[..indexes.len() - rest.len()]))
    }

    /// Decodes data that has no path in front, as KafkaJS's client writes it. Its type is the first message
    /// of the file that has all of its fields. A path of up to three indexes is never mistaken for such data,
    /// since its first byte would be the tag of a field 0.
    fn message_without_path(&self, data: &[u8]) -> Option<DynamicMessage> {
        let types = self.file.messages().take(GUESSES_MAX);
        let mut attempts = types.filter_map(|descriptor| DynamicMessage::decode(descriptor, data).ok());
        attempts.find(|message| unknown_fields(message) == 0)
    }

    fn find(&self, path: &[usize], counts_entries: bool) -> Option<MessageDescriptor> {
        let (first, inner) = path.split_first()?;
        let outer = self.file.messages().nth(*first)?;
        inner.iter().try_fold(outer, |message, index| {
            let mut counted =
                message.child_messages().filter(|child| counts_entries || !child.is_map_entry());
            // A record never has the type of a map's entry.
            counted.nth(*index).filter(|child| !child.is_map_entry())
        })
    }
}

fn unknown_fields(message: &DynamicMessage) -> usize {
    fn within(value: &Value) -> usize {
        match value {
            Value::Message(message) => unknown_fields(message),
            Value::List(values) => values.iter().map(within).sum(),
            Value::Map(values) => values.values().map(within).sum(),
            _ => 0,
        }
    }
    message.unknown_fields().count() + message.fields().map(|(_, value)| within(value)).sum::<usize>()
}

/// Splits off the path to a message's type: the number of indexes and then the indexes, as zigzag varints. A
/// single 0 means the first message.
fn path(bytes: &[u8]) -> Option<(Vec<usize>, &[u8])> {
    let (count, mut rest) = varint(bytes)?;
    if count == 0 {
        return Some((vec![0], rest));
    }
    // Each index takes a byte at least.
    let count = usize::try_from(count).ok().filter(|count| *count <= rest.len())?;
    let mut path = Vec::with_capacity(count);
    for _ in 0..count {
        let (index, after) = varint(rest)?;
        path.push(usize::try_from(index).ok()?);
        rest = after;
    }
    Some((path, rest))
}

fn varint(bytes: &[u8]) -> Option<(i64, &[u8])> {
    let end = bytes.iter().position(|byte| *byte < 0x80).filter(|end| *end < 10)?;
    let (number, rest) = bytes.split_at(end + 1);
    let value = number.iter().rev().fold(0_u64, |value, byte| value << 7 | u64::from(byte & 0x7f));
    Some(((value >> 1).cast_signed() ^ -(value & 1).cast_signed(), rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_read_as_serialisers_write_them() {
        assert_eq!(path(&[0, 9]), Some((vec![0], &[9][..])));
        assert_eq!(path(&[4, 2, 0, 9]), Some((vec![1, 0], &[9][..])));
        assert_eq!((path(&[]), path(&[4, 2]), path(&[0xfe, 0xff, 0xff, 0x0f, 1])), (None, None, None));
    }
}
