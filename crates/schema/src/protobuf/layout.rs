//! How the messages of a schema are encoded, as tables that are made once. Reading a field then costs one look-up.

use std::collections::BTreeMap;
use std::ops::Index;

use prost_reflect::{EnumDescriptor, ExtensionDescriptor, FieldDescriptor, Kind, MessageDescriptor};

use super::wire::Wire;

/// Fields with lower numbers are found by an index, and the others by a search.
const INDEXED_NUMBERS: u32 = 128;
/// Stands for the required fields beyond the first 63. It is never set, so such a message is always looked at twice.
const FURTHER_REQUIRED: u64 = 1 << 63;

pub(super) type MessageId = usize;

/// All messages of a file and of its imports.
#[derive(Debug)]
pub(super) struct Layout {
    messages: Vec<Message>,
    ids: BTreeMap<String, MessageId>,
    pub(super) top_level: Vec<MessageId>,
}

#[derive(Debug)]
pub(super) struct Message {
    pub(super) descriptor: MessageDescriptor,
    pub(super) is_map_entry: bool,
    pub(super) children: Vec<MessageId>,
    /// The fields and extensions, sorted by their numbers.
    fields: Vec<Field>,
    /// The index in `fields` for each low number; 255 if there is no such field.
    indexes: Vec<u8>,
    /// The bits of all required fields.
    pub(super) required: u64,
}

#[derive(Debug)]
pub(super) struct Field {
    number: u32,
    pub(super) encoding: Encoding,
    pub(super) is_repeated: bool,
    /// Whether it is a map or in a oneof, where a later field can replace its message.
    pub(super) may_be_replaced: bool,
    /// One bit if the field is required, and otherwise 0.
    pub(super) required_bit: u64,
    /// The field's enum, if a number that it lacks makes an unknown field.
    pub(super) closed_enum: Option<EnumDescriptor>,
    pub(super) declared: Declared,
}

#[derive(Debug)]
pub(super) enum Declared {
    Field(FieldDescriptor),
    Extension(ExtensionDescriptor),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Encoding {
    Varint,
    Fixed32,
    Fixed64,
    /// `bytes`, or a string that readers do not verify.
    Bytes,
    Utf8,
    Message(MessageId),
    Group(MessageId),
}

impl Layout {
    pub(super) fn new(wire: &Wire) -> Self {
        let all: Vec<_> = wire.file.parent_pool().all_messages().collect();
        let ids: BTreeMap<_, _> = all.iter().map(|message| message.full_name().to_owned()).zip(0..).collect();
        let top_level = wire.file.messages().map(|message| ids[message.full_name()]).collect();
        let messages = all.into_iter().map(|message| Message::new(message, wire, &ids)).collect();
        Self { messages, ids, top_level }
    }

    pub(super) fn find(&self, full_name: &str) -> Option<MessageId> {
        self.ids.get(full_name).copied()
    }
}

impl Index<MessageId> for Layout {
    type Output = Message;

    #[inline]
    fn index(&self, id: MessageId) -> &Message {
        &self.messages[id]
    }
}

impl Message {
    fn new(descriptor: MessageDescriptor, wire: &Wire, ids: &BTreeMap<String, MessageId>) -> Self {
        let declared =
            descriptor.fields().map(Declared::Field).chain(descriptor.extensions().map(Declared::Extension));
        let mut fields: Vec<_> = declared.map(|declared| Field::new(declared, wire, ids)).collect();
        fields.sort_by_key(|field| field.number);
        let is_map_entry = descriptor.is_map_entry();
        let mut required = 0;
        for (place, field) in fields.iter_mut().filter(|field| field.is_required(is_map_entry)).enumerate() {
            let bit = 1 << place.min(63);
            required |= bit;
            field.required_bit = bit & !FURTHER_REQUIRED;
        }
        let end = fields.last().map_or(0, |last| INDEXED_NUMBERS.min(last.number + 1));
        let index_of =
            |number| fields.binary_search_by_key(&number, |field| field.number).ok()?.try_into().ok();
        let indexes = (0..end).map(|number| index_of(number).unwrap_or(u8::MAX)).collect();
        let children = descriptor.child_messages().map(|child| ids[child.full_name()]).collect();
        Self { descriptor, is_map_entry, children, fields, indexes, required }
    }

    /// A required field whose bit is not in `seen`.
    pub(super) fn missing_field(&self, seen: u64) -> Option<&Field> {
        self.fields.iter().find(|field| field.required_bit & !seen != 0)
    }

    #[inline]
    pub(super) fn field(&self, number: u32) -> Option<&Field> {
        match self.indexes.get(number as usize) {
            Some(&u8::MAX) => None,
            Some(index) => self.fields.get(usize::from(*index)),
            None => self
                .fields
                .binary_search_by_key(&number, |field| field.number)
                .ok()
                .map(|at| &self.fields[at]),
        }
    }
}

impl Field {
    fn new(declared: Declared, wire: &Wire, ids: &BTreeMap<String, MessageId>) -> Self {
        let (number, is_repeated, is_group) = match &declared {
            Declared::Field(field) => (field.number(), field.is_list() || field.is_map(), field.is_group()),
            Declared::Extension(field) => (field.number(), field.is_list(), field.is_group()),
        };
        let kind = declared.kind();
        let encoding = match (&kind, &declared) {
            (Kind::Message(message), _) if is_group => Encoding::Group(ids[message.full_name()]),
            (Kind::Message(message), _) => Encoding::Message(ids[message.full_name()]),
            (Kind::String, Declared::Field(field)) if wire.verifies_utf8(field) => Encoding::Utf8,
            (Kind::String, Declared::Extension(field)) if wire.verifies_utf8_in_extension(field) => {
                Encoding::Utf8
            }
            (Kind::String | Kind::Bytes, _) => Encoding::Bytes,
            (Kind::Float | Kind::Fixed32 | Kind::Sfixed32, _) => Encoding::Fixed32,
            (Kind::Double | Kind::Fixed64 | Kind::Sfixed64, _) => Encoding::Fixed64,
            _ => Encoding::Varint,
        };
        let closed_enum = kind.as_enum().filter(|of| wire.is_closed(of)).cloned();
        let may_be_replaced = matches!(&declared, Declared::Field(field) if field.is_map() || field.containing_oneof().is_some());
        Self { number, encoding, is_repeated, may_be_replaced, required_bit: 0, closed_enum, declared }
    }

    /// An entry of a map that lacks its value has an empty message there, which may lack a required field.
    fn is_required(&self, is_in_map_entry: bool) -> bool {
        let Declared::Field(field) = &self.declared else { return false };
        let has_required = |value: &MessageDescriptor| value.fields().any(|field| field.is_required());
        field.is_required() || is_in_map_entry && field.kind().as_message().is_some_and(has_required)
    }

    /// Whether readers take this varint for a value of the field.
    #[inline]
    pub(super) fn takes(&self, varint: u64) -> bool {
        self.closed_enum.as_ref().is_none_or(|of| of.get_value(varint as i32).is_some())
    }
}

impl Declared {
    pub(super) fn name(&self) -> &str {
        match self {
            Self::Field(field) => field.name(),
            Self::Extension(field) => field.name(),
        }
    }

    pub(super) fn kind(&self) -> Kind {
        match self {
            Self::Field(field) => field.kind(),
            Self::Extension(field) => field.kind(),
        }
    }
}
