//! Walks Protobuf's encoding along a [`Layout`], and builds no message. It does not recurse, since a recursive type
//! allows messages of any depth.
//!
//! As in Google's libraries, a field whose encoding differs from its declaration is an unknown field and no error.

use super::layout::{Encoding, Field, Layout, Message, MessageId};
use crate::budget::{Budget, Limit};
use crate::error::{Problem, path_text};
use crate::limits::VALUE_LEVELS_MAX;

/// Why bytes are no message.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub(super) enum Flaw {
    #[error("the data ends too early")]
    Truncated,
    #[error("a number has more than ten bytes")]
    LongVarint,
    #[error("{0} is not a valid field tag")]
    NoTag(u64),
    #[error("a group ends that has not begun")]
    StrayGroupEnd,
    #[error("the string is not UTF-8")]
    NoUtf8,
    #[error(transparent)]
    Limit(#[from] Limit),
}

/// What follows the tag of a field.
#[derive(Clone, Copy, Debug)]
pub(super) enum Payload<'a> {
    /// A varint or the bits of a fixed-size number, with that encoding.
    Number(Encoding, u64),
    Bytes(&'a [u8]),
    /// The fields of the group follow.
    GroupStart,
}

/// The bytes of a message that are not read yet.
#[derive(Clone, Copy)]
pub(super) struct Input<'a>(pub(super) &'a [u8]);

impl<'a> Input<'a> {
    #[inline]
    fn varint(&mut self) -> Result<u64, Flaw> {
        let mut number = 0;
        for shift in (0..64).step_by(7) {
            let [byte] = self.array()?;
            number |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(number);
            }
        }
        Err(Flaw::LongVarint)
    }

    #[inline]
    fn array<const N: usize>(&mut self) -> Result<[u8; N], Flaw> {
        let (taken, rest) = self.0.split_first_chunk().ok_or(Flaw::Truncated)?;
        self.0 = rest;
        Ok(*taken)
    }

    /// Reads a number, as packed fields hold them.
    #[inline]
    pub(super) fn number(&mut self, encoding: Encoding) -> Result<u64, Flaw> {
        match encoding {
            Encoding::Fixed32 => self.array().map(|bytes| u32::from_le_bytes(bytes).into()),
            Encoding::Fixed64 => self.array().map(u64::from_le_bytes),
            _ => self.varint(),
        }
    }

    /// Reads the number and the payload of the next field. Returns `None` at the end of the message, or at that of the
    /// group with the number `group`.
    #[inline]
    pub(super) fn field(&mut self, group: Option<u32>) -> Result<Option<(u32, Payload<'a>)>, Flaw> {
        if self.0.is_empty() && group.is_none() {
            return Ok(None);
        }
        let tag = self.varint()?;
        let number = u32::try_from(tag).ok().filter(|tag| *tag >= 8).ok_or(Flaw::NoTag(tag))? >> 3;
        let mut read = |encoding| self.number(encoding).map(|bits| Payload::Number(encoding, bits));
        let payload = match tag & 7 {
            0 => read(Encoding::Varint)?,
            1 => read(Encoding::Fixed64)?,
            5 => read(Encoding::Fixed32)?,
            2 => {
                let length = usize::try_from(self.varint()?).unwrap_or(usize::MAX);
                Payload::Bytes(self.0.split_off(..length).ok_or(Flaw::Truncated)?)
            }
            3 => Payload::GroupStart,
            4 => return if group == Some(number) { Ok(None) } else { Err(Flaw::StrayGroupEnd) },
            _ => return Err(Flaw::NoTag(tag)),
        };
        Ok(Some((number, payload)))
    }
}

impl Field {
    /// Whether bytes with a length hold several numbers of this field.
    #[inline]
    pub(super) fn may_be_packed(&self) -> bool {
        self.is_repeated && matches!(self.encoding, Encoding::Varint | Encoding::Fixed32 | Encoding::Fixed64)
    }
}

/// What a walk has noticed in a well-formed message.
#[derive(Default)]
pub(super) struct Walked<'a> {
    pub(super) unknown_fields: usize,
    /// A message that may lack a required field, and the bits of those that it has. Another occurrence of that
    /// message may have the field.
    pub(super) incomplete: Option<(&'a Message, u64)>,
    /// Whether a message may occur twice, so that readers merge or replace it.
    pub(super) may_merge: bool,
}

/// A message whose end has not been read.
#[derive(Clone, Copy)]
struct Level<'a> {
    /// `None` in an unknown group.
    message: Option<&'a Message>,
    input: Input<'a>,
    /// The number of its field, if the message is a group.
    group: Option<u32>,
    /// The bits of the required fields that have been seen.
    seen: u64,
    /// A bit for the number of each single message that has been seen.
    seen_messages: u64,
    /// The field that is being read.
    field: Option<&'a Field>,
}

struct Reader<'a> {
    layout: &'a Layout,
    level: Level<'a>,
    outer: Vec<Level<'a>>,
    walked: Walked<'a>,
}

/// Checks that `data` is a well-formed message of the type `id`.
pub(super) fn walk<'a>(
    layout: &'a Layout,
    id: MessageId,
    data: &'a [u8],
    budget: &mut Budget,
) -> Result<Walked<'a>, Problem> {
    let level = Level {
        message: Some(&layout[id]),
        input: Input(data),
        group: None,
        seen: 0,
        seen_messages: 0,
        field: None,
    };
    let mut reader = Reader { layout, level, outer: Vec::new(), walked: Walked::default() };
    match reader.all(budget) {
        Ok(()) => Ok(reader.walked),
        Err(Flaw::Limit(limit)) => Err(budget.exceed(limit).into()),
        Err(flaw) => {
            let fields = reader.outer.iter().chain([&reader.level]).filter_map(|level| level.field);
            let steps = fields.map(|field| format!(".{:.100}", field.declared.name()));
            let steps = std::iter::once(layout[id].descriptor.name().to_owned()).chain(steps);
            Err(Problem::Invalid(format!("{}{flaw}", path_text(steps))))
        }
    }
}

impl<'a> Reader<'a> {
    fn all(&mut self, budget: &mut Budget) -> Result<(), Flaw> {
        // A field has two bytes at least, and most have far more.
        budget.spend(1 + self.level.input.0.len() / 8)?;
        loop {
            self.level.field = None;
            if let Some((number, payload)) = self.level.input.field(self.level.group)? {
                self.field(number, payload)?;
                continue;
            }
            let ended = self.level;
            if let Some(message) = ended.message.filter(|message| message.required != ended.seen) {
                self.walked.incomplete = Some((message, ended.seen));
            }
            let Some(outer) = self.outer.pop() else { return Ok(()) };
            self.level =
                Level { input: if ended.group.is_some() { ended.input } else { outer.input }, ..outer };
        }
    }

    #[inline]
    fn field(&mut self, number: u32, payload: Payload<'a>) -> Result<(), Flaw> {
        self.level.field = self.level.message.and_then(|message| message.field(number));
        let Some(field) = self.level.field else { return self.unknown(number, payload) };
        let mut inner = None;
        match (payload, field.encoding) {
            (Payload::Number(found, bits), declared) if found == declared && field.takes(bits) => {}
            (Payload::Bytes(_), Encoding::Bytes) => {}
            (Payload::Bytes(text), Encoding::Utf8) => {
                if !text.is_ascii() && str::from_utf8(text).is_err() {
                    return Err(Flaw::NoUtf8);
                }
            }
            (Payload::Bytes(bytes), Encoding::Message(id)) => inner = Some((id, Input(bytes), None)),
            (Payload::GroupStart, Encoding::Group(id)) => inner = Some((id, self.level.input, Some(number))),
            (Payload::Bytes(bytes), encoding) if field.may_be_packed() => {
                let mut packed = Input(bytes);
                while !packed.0.is_empty() {
                    packed.number(encoding)?;
                }
            }
            _ => return self.unknown(number, payload),
        }
        self.level.seen |= field.required_bit;
        self.walked.may_merge |= inner.is_some() && field.may_be_replaced;
        if inner.is_some() && !field.is_repeated {
            let bit = 1 << (number % 64);
            self.walked.may_merge |= self.level.seen_messages & bit != 0;
            self.level.seen_messages |= bit;
        }
        inner.map_or(Ok(()), |(id, input, group)| self.enter(Some(&self.layout[id]), input, group))
    }

    fn unknown(&mut self, number: u32, payload: Payload<'a>) -> Result<(), Flaw> {
        self.walked.unknown_fields += 1;
        if let Payload::GroupStart = payload {
            self.enter(None, self.level.input, Some(number))
        } else {
            Ok(())
        }
    }

    #[inline]
    fn enter(
        &mut self,
        message: Option<&'a Message>,
        input: Input<'a>,
        group: Option<u32>,
    ) -> Result<(), Flaw> {
        if self.outer.len() + 1 == VALUE_LEVELS_MAX {
            return Err(Limit::Levels.into());
        }
        self.outer.push(self.level);
        self.level = Level { message, input, group, seen: 0, seen_messages: 0, field: None };
        Ok(())
    }
}
