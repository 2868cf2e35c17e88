//! Checks Protobuf messages, and prints them as JSON text.
//!
//! A schema may define many message types. So Confluent's serializers write a *path* after the schema id: the
//! index of the record's type among the messages of the file, and then among the nested ones.

mod json;
mod message;

use prost_reflect::ReflectMessage;

use self::message::Decoded;
use super::encode::missing_field;
use super::layout::{Layout, MessageId};
use super::load::load;
use super::wire::Wire;
use super::{dates, reader};
use crate::budget::Budget;
use crate::error::{DecodeError, Problem, SchemaError};
use crate::iso::Dates;
use crate::limits::PROTOBUF_NESTING_MAX;
use crate::references::References;

/// The most types that are tried on data which does not name its type.
const GUESSES_MAX: usize = 32;
/// The steps that building a message costs for each of its bytes.
const BUILDING_STEPS_PER_BYTE: usize = 50;
/// The largest message that a check builds, which can take 200 times as much memory.
const BUILT_BYTES_MAX: usize = 64 << 10;

/// Reads messages of one schema.
#[derive(Debug)]
pub(crate) struct ProtobufDecoder {
    layout: Layout,
    pub(crate) dates: Dates,
}

/// The types that a path may mean, and the data after it. Serializers disagree about the indexes: Python's counts
/// the entry types of maps among the nested messages, but JavaScript's does not, nor does Java's with
/// `normalize.schemas`. Python's type is the first.
struct Named<'a> {
    first: MessageId,
    second: Option<MessageId>,
    rest: &'a [u8],
}

impl ProtobufDecoder {
    pub(crate) fn new(schema: &str, references: &References) -> Result<Self, SchemaError> {
        Ok(Self::of(&load(schema, references)?.1))
    }

    pub(super) fn of(wire: &Wire) -> Self {
        Self { layout: Layout::new(wire), dates: Dates::Plain }
    }

    /// The full name of the type as which [`Self::decode`] reads the message.
    pub(super) fn message_name(&self, indexes: &[u8], data: Option<&[u8]>) -> Option<String> {
        Some(self.read(indexes, data).ok()?.message.descriptor().full_name().to_owned())
    }

    /// Checks that a consumer can read the message. `indexes` begins with the path to its type. The message follows
    /// the path, unless `data` holds it.
    pub(crate) fn check(
        &self,
        indexes: &[u8],
        data: Option<&[u8]>,
        budget: &mut Budget,
    ) -> Result<(), Problem> {
        let checked = self.named(indexes).and_then(|Named { first, second, rest }| {
            let mut check = |id| self.check_as(id, data.unwrap_or(rest), budget).map(drop);
            check(first).or_else(|problem| second.and_then(|second| check(second).ok()).ok_or(problem))
        });
        if checked.is_err()
            && data.is_none()
            && self.guesses().any(|id| self.check_as(id, indexes, budget) == Ok(0))
        {
            return Ok(());
        }
        checked.map_err(|problem| budget.exceeded().map_or(problem, Problem::from))
    }

    /// Returns the number of fields that the type lacks.
    fn check_as(&self, id: MessageId, data: &[u8], budget: &mut Budget) -> Result<usize, Problem> {
        let walked = reader::walk(&self.layout, id, data, budget)?;
        let Some((incomplete, seen)) = walked.incomplete else { return Ok(walked.unknown_fields) };
        // Readers merge the occurrences of a field before they look for what is missing.
        let is_small = data.len() <= BUILT_BYTES_MAX;
        budget.spend(if is_small { data.len() * BUILDING_STEPS_PER_BYTE } else { 0 })?;
        let missing = match is_small.then(|| Decoded::new(&self.layout, id, data).ok()).flatten() {
            Some(built) => missing_field(&built.message)
                .map(|path| format!("{}{path}", self.layout[id].descriptor.name())),
            None => {
                let field = incomplete.missing_field(seen).filter(|_| !walked.may_merge);
                field.map(|field| format!("{}.{}", incomplete.descriptor.name(), field.declared.name()))
            }
        };
        missing.map_or(Ok(walked.unknown_fields), |path| {
            Err(Problem::Invalid(format!("{path}: the required field is missing")))
        })
    }

    pub(crate) fn decode(&self, indexes: &[u8], data: Option<&[u8]>) -> Result<String, DecodeError> {
        let Decoded { message, unknown_fields, .. } = self.read(indexes, data)?;
        let mut text = json::to_string(&self.layout, &message)?;
        // JSON has no form for fields that the schema lacks, so they are at least counted.
        if unknown_fields > 0 && text.ends_with('}') {
            let comma = if text == "{}" { "" } else { "," };
            text.insert_str(
                text.len() - 1,
                &format!("{comma}\"[fields not in the schema]\":{unknown_fields}"),
            );
        }
        Ok(dates::printed(&message.descriptor(), text, self.dates))
    }

    /// Decodes a message. If its path can mean two types, the one that fits better wins.
    fn read(&self, indexes: &[u8], data: Option<&[u8]>) -> Result<Decoded, DecodeError> {
        let named =
            self.named(indexes).map_err(DecodeError::from).and_then(|Named { first, second, rest }| {
                let decode = |id| Decoded::new(&self.layout, id, data.unwrap_or(rest));
                let misfits =
                    |decoded: &Result<Decoded, _>| decoded.as_ref().map_or(usize::MAX, Decoded::misfits);
                let first = decode(first);
                second.map(decode).filter(|second| misfits(second) < misfits(&first)).unwrap_or(first)
            });
        match named {
            Err(error) if data.is_none() || indexes.is_empty() => {
                let decode = |id| Decoded::new(&self.layout, id, data.unwrap_or(indexes)).ok();
                self.guesses().filter_map(decode).find(|decoded| decoded.misfits() == 0).ok_or(error)
            }
            named => named,
        }
    }

    /// The full names of the types that the path at the start of `indexes` may mean, and the bytes of that
    /// path.
    pub(crate) fn type_names<'a>(&self, indexes: &'a [u8]) -> Option<(Vec<String>, &'a [u8])> {
        let Named { first, second, rest } = self.named(indexes).ok()?;
        let types = std::iter::once(first).chain(second);
        let names = types.map(|id| self.layout[id].descriptor.full_name().to_owned());
        Some((names.collect(), &indexes[..indexes.len() - rest.len()]))
    }

    /// The types that are tried on data without a path in front, as KafkaJS's client writes it. Its type is the first
    /// that has all of its fields. A path of up to three indexes is never mistaken for such data, since its first
    /// byte would be the tag of a field 0.
    fn guesses(&self) -> impl Iterator<Item = MessageId> {
        self.layout.top_level.iter().copied().take(GUESSES_MAX)
    }

    #[inline]
    fn named<'a>(&self, indexes: &'a [u8]) -> Result<Named<'a>, Problem> {
        if let ([0, rest @ ..], Some(first)) = (indexes, self.layout.top_level.first()) {
            return Ok(Named { first: *first, second: None, rest });
        }
        let damaged = || Problem::Invalid("the path to the message's type is corrupt".to_owned());
        let (path, rest) = path(indexes).ok_or_else(damaged)?;
        let mut types =
            [true, false].into_iter().filter_map(|counts_entries| self.find(&path, counts_entries));
        let first =
            types.next().ok_or_else(|| Problem::Invalid(format!("the schema has no message {path:?}")))?;
        Ok(Named { first, second: types.find(|second| *second != first), rest })
    }

    fn find(&self, path: &[usize], counts_entries: bool) -> Option<MessageId> {
        let is_entry = |id: MessageId| self.layout[id].is_map_entry;
        let (first, inner) = path.split_first()?;
        inner.iter().try_fold(*self.layout.top_level.get(*first)?, |outer, index| {
            let children = self.layout[outer].children.iter().copied();
            // A record never has the type of a map's entry.
            children.filter(|id| counts_entries || !is_entry(*id)).nth(*index).filter(|id| !is_entry(*id))
        })
    }
}

/// Splits off the path to a message's type: the number of indexes and then the indexes, as zigzag varints. A
/// single 0 means the first message.
fn path(bytes: &[u8]) -> Option<(Vec<usize>, &[u8])> {
    let (count, mut rest) = varint(bytes)?;
    if count == 0 {
        return Some((vec![0], rest));
    }
    let count = usize::try_from(count).ok().filter(|count| *count <= PROTOBUF_NESTING_MAX)?;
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
