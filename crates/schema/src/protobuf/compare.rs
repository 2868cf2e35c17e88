//! Checks whether a reader's Protobuf schema can read the data of a writer's, by the rules of Confluent's
//! registry.
//!
//! Messages are paired by name and fields by number. Enums, services, options and extensions never conflict.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use prost_reflect::{FieldDescriptor, FileDescriptor, Kind, MessageDescriptor, Syntax};

use super::wire::has_presence;
use super::{declared_oneof, qualified, relative};
use crate::compatibility::Incompatibility;
use crate::limits::COMPARISONS_MAX;

pub(super) fn problems(reader: &FileDescriptor, writer: &FileDescriptor) -> Vec<Incompatibility> {
    let mut comparison = Comparison::default();
    if reader.package_name() != writer.package_name() {
        let description = format!(
            "the reader's package is '{}', the writer's is '{}'",
            reader.package_name(),
            writer.package_name()
        );
        comparison.report("PACKAGE_CHANGED", "", description);
    }
    comparison.pair_by_name(reader.messages().collect(), writer.messages().collect());
    let mut steps = 0;
    while let Some((reader, writer)) = comparison.queue.pop_front() {
        steps += 1 + reader.fields().len().max(writer.fields().len());
        if steps > COMPARISONS_MAX {
            return vec![Incompatibility::too_complex()];
        }
        comparison.messages(&reader, &writer);
    }
    comparison.problems
}

#[derive(Default)]
struct Comparison {
    /// The reader's and the writer's message of each pair that is still to be compared.
    queue: VecDeque<(MessageDescriptor, MessageDescriptor)>,
    /// The full names of all pairs that have been queued. Each is compared once, so recursive messages do not
    /// loop.
    queued: BTreeSet<(String, String)>,
    problems: Vec<Incompatibility>,
}

impl Comparison {
    fn report(&mut self, kind: &'static str, path: &str, description: String) {
        self.problems.push(Incompatibility { kind, path: path.to_owned(), description });
    }

    fn enqueue(&mut self, reader: &MessageDescriptor, writer: &MessageDescriptor) {
        if self.queued.insert((reader.full_name().to_owned(), writer.full_name().to_owned())) {
            self.queue.push_back((reader.clone(), writer.clone()));
        }
    }

    fn pair_by_name(&mut self, readers: Vec<MessageDescriptor>, writers: Vec<MessageDescriptor>) {
        let readers: BTreeMap<_, _> =
            readers.into_iter().map(|reader| (reader.name().to_owned(), reader)).collect();
        for writer in writers.into_iter().filter(|writer| !writer.is_map_entry()) {
            if let Some(reader) = readers.get(writer.name()) {
                self.enqueue(reader, &writer);
            } else {
                let description = format!("the reader lacks the writer's message {}", writer.name());
                self.report("MESSAGE_REMOVED", writer.full_name(), description);
            }
        }
    }

    fn messages(&mut self, reader: &MessageDescriptor, writer: &MessageDescriptor) {
        for written in writer.fields() {
            let read = reader.get_field(written.number());
            if written.is_required() && !read.as_ref().is_some_and(FieldDescriptor::is_required) {
                let description =
                    format!("field {} is required by the writer, but not by the reader", written.number());
                self.report("REQUIRED_FIELD_REMOVED", written.full_name(), description);
            }
            if let Some(read) = read {
                self.fields(&read, &written);
            }
        }
        for read in reader.fields().filter(FieldDescriptor::is_required) {
            if !writer.get_field(read.number()).is_some_and(|written| written.is_required()) {
                let description =
                    format!("field {} is required by the reader, but not by the writer", read.number());
                self.report("REQUIRED_FIELD_ADDED", read.full_name(), description);
            }
        }
        self.oneof_members_removed(reader, writer);
        self.fields_moved_into_oneofs(reader, writer);
        self.pair_by_name(reader.child_messages().collect(), writer.child_messages().collect());
    }

    fn fields(&mut self, read: &FieldDescriptor, written: &FieldDescriptor) {
        let problem = if read.is_map() != written.is_map() || read.is_group() != written.is_group() {
            Some("FIELD_KIND_CHANGED")
        } else if let (Some((read_key, read_value)), Some((key, value))) =
            (map_types(read), map_types(written))
        {
            self.types(&read_key, &key).or(self.types(&read_value, &value))
        } else {
            self.types(&read.kind(), &written.kind()).or_else(|| {
                let is_number = !matches!(Encoding::of(&read.kind()), Encoding::Bytes | Encoding::Message);
                let is_changed = read.is_list() != written.is_list() && has_label(read) && has_label(written);
                (is_number && is_changed).then_some("FIELD_NUMERIC_LABEL_CHANGED")
            })
        };
        if let Some(kind) = problem {
            let description = format!(
                "field {} is '{}' for the reader and '{}' for the writer",
                read.number(),
                declaration(read),
                declaration(written)
            );
            self.report(kind, read.full_name(), description);
        }
    }

    /// Returns the kind of the conflict between the two types themselves, and queues their contents.
    fn types(&mut self, read: &Kind, written: &Kind) -> Option<&'static str> {
        match (read, written) {
            (Kind::Message(reader), Kind::Message(writer)) => {
                if name_in_package(reader) != name_in_package(writer) {
                    return Some("FIELD_NAMED_TYPE_CHANGED");
                }
                self.enqueue(reader, writer);
                None
            }
            (Kind::Message(_), _) | (_, Kind::Message(_)) => Some("FIELD_KIND_CHANGED"),
            _ => (Encoding::of(read) != Encoding::of(written)).then_some("FIELD_SCALAR_KIND_CHANGED"),
        }
    }

    /// Reports members of a writer's oneof whose numbers the reader lacks, since it could not tell such a
    /// member from an unset oneof. A member may move out of its oneof, and a oneof may go as a whole.
    fn oneof_members_removed(&mut self, reader: &MessageDescriptor, writer: &MessageDescriptor) {
        let names: BTreeSet<_> = reader.fields().filter_map(|field| oneof_name(&field)).collect();
        for oneof in writer.oneofs().filter(|oneof| oneof.fields().all(|one| declared_oneof(&one).is_some()))
        {
            let removed: Vec<_> =
                oneof.fields().filter(|written| reader.get_field(written.number()).is_none()).collect();
            if removed.len() == oneof.fields().len() && !names.contains(oneof.name()) {
                continue;
            }
            for written in removed {
                let description = format!(
                    "field {} is in the writer's oneof {}, but the reader lacks it",
                    written.number(),
                    oneof.name()
                );
                self.report("ONEOF_FIELD_REMOVED", written.full_name(), description);
            }
        }
    }

    /// Reports a reader's oneof that combines fields which the writer can set together, since the reader
    /// would keep only one of them.
    fn fields_moved_into_oneofs(&mut self, reader: &MessageDescriptor, writer: &MessageDescriptor) {
        for oneof in reader.oneofs() {
            let written: Vec<_> = oneof.fields().filter_map(|read| writer.get_field(read.number())).collect();
            let Some((first, others)) = written.split_first() else { continue };
            let origin = oneof_name(first);
            let Some(other) = others.iter().find(|other| origin.is_none() || oneof_name(other) != origin)
            else {
                continue;
            };
            let singles = written.iter().filter(|field| declared_oneof(field).is_none()).count();
            let kind =
                if singles > 1 { "MULTIPLE_FIELDS_MOVED_TO_ONEOF" } else { "FIELD_MOVED_TO_EXISTING_ONEOF" };
            let description = format!(
                "the writer may set both {} and {}, of which the reader's oneof keeps one",
                first.name(),
                other.name()
            );
            self.report(kind, &qualified(reader.full_name(), oneof.name()), description);
        }
    }
}

/// How a type is encoded on the wire. Types with the same encoding may replace each other.
#[derive(PartialEq, Eq)]
enum Encoding {
    Varint,
    ZigZag,
    Fixed32,
    Fixed64,
    Float,
    Double,
    Bytes,
    Message,
}

impl Encoding {
    fn of(kind: &Kind) -> Self {
        match kind {
            Kind::Int32 | Kind::Int64 | Kind::Uint32 | Kind::Uint64 | Kind::Bool | Kind::Enum(_) => {
                Self::Varint
            }
            Kind::Sint32 | Kind::Sint64 => Self::ZigZag,
            Kind::Fixed32 | Kind::Sfixed32 => Self::Fixed32,
            Kind::Fixed64 | Kind::Sfixed64 => Self::Fixed64,
            Kind::Float => Self::Float,
            Kind::Double => Self::Double,
            Kind::String | Kind::Bytes => Self::Bytes,
            Kind::Message(_) => Self::Message,
        }
    }
}

fn name_in_package(message: &MessageDescriptor) -> &str {
    relative(message.package_name(), message.full_name()).unwrap_or(message.full_name())
}

fn oneof_name(field: &FieldDescriptor) -> Option<String> {
    declared_oneof(field).map(|oneof| oneof.name().to_owned())
}

fn map_types(field: &FieldDescriptor) -> Option<(Kind, Kind)> {
    let kind = field.kind();
    let entry = kind.as_message().filter(|_| field.is_map())?;
    Some((entry.map_entry_key_field().kind(), entry.map_entry_value_field().kind()))
}

/// Whether the field's text says `optional`, `required` or `repeated`.
fn has_label(field: &FieldDescriptor) -> bool {
    field.is_list()
        || field.field_descriptor_proto().proto3_optional()
        || (field.parent_file().syntax() == Syntax::Proto2
            && has_presence(field)
            && field.containing_oneof().is_none())
}

fn declaration(field: &FieldDescriptor) -> String {
    if let Some((key, value)) = map_types(field) {
        return format!("map<{key:?}, {value:?}> {}", field.name());
    }
    let label = match field {
        _ if field.is_list() => "repeated ",
        _ if field.is_required() => "required ",
        _ if has_label(field) => "optional ",
        _ => "",
    };
    let group = if field.is_group() { "group " } else { "" };
    format!("{label}{group}{:?} {}", field.kind(), field.name())
}
