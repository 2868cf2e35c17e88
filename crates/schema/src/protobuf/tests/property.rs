//! Where the verdict is compatible, the reader gets the values that the writer wrote.
//!
//! Confluent's rules allow three changes for which this is false for some values. [`Gap`] says for which.

use std::collections::BTreeMap;

use prost_reflect::prost::Message;
use prost_reflect::{DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, ReflectMessage, Value};

use super::*;
use crate::protobuf::encode::missing_field;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Gap {
    /// `bytes` became `string`, and the value is not UTF-8. The reader refuses the message.
    NotUtf8,
    /// An integer is outside the range of the reader's type, and is read as another number.
    OutOfRange,
    /// A repeated field became single, and has several elements or is packed. The reader keeps the last
    /// element, merges messages, and cannot read packed numbers.
    NoLongerRepeated,
}

const TYPES: [&str; 21] = [
    "int32", "int64", "uint32", "uint64", "bool", "E", "sint32", "sint64", "string", "bytes", "string",
    "bytes", "fixed32", "sfixed32", "fixed64", "sfixed64", "float", "double", "Imported", "Imported", "Root",
];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Place {
    Absent,
    Single,
    Optional,
    Required,
    Repeated,
    Map(&'static str),
    Oneof(u8),
}

/// Five fields of the message `Root`, and then five of the message `Imported`.
#[derive(Clone)]
struct Model {
    is_proto2: bool,
    /// The place of each field, and the index of its type in [`TYPES`].
    fields: Vec<(Place, usize)>,
}

impl Model {
    fn new(random: &mut Random) -> Self {
        let fields = (0..10).map(|_| (Self::place(random), random.below(TYPES.len()))).collect();
        Self { is_proto2: random.below(3) == 0, fields }
    }

    fn place(random: &mut Random) -> Place {
        let map = Place::Map(random.pick(&["string", "int32", "int64", "sint32"]));
        let oneof = Place::Oneof(random.pick(&[0, 0, 1]));
        random.pick(&[
            Place::Absent,
            Place::Single,
            Place::Optional,
            Place::Required,
            Place::Repeated,
            map,
            oneof,
            oneof,
        ])
    }

    fn changed(&self, random: &mut Random) -> Self {
        let mut changed = self.clone();
        changed.is_proto2 ^= random.below(10) == 0;
        for _ in 0..=random.below(3) {
            let (place, kind) = &mut changed.fields[random.below(10)];
            match random.below(5) {
                0 | 1 => *place = Self::place(random),
                2 | 3 => *kind = (*kind + random.pick(&[1, TYPES.len() - 1])) % TYPES.len(),
                _ => *kind = random.below(TYPES.len()),
            }
        }
        changed
    }

    fn schema(&self) -> ProtobufSchema {
        let file = if self.is_proto2 { proto2 } else { proto3 };
        let root = file(&format!("import \"other\"; {}", self.message("Root", &self.fields[..5])));
        let other =
            file(&format!("enum E {{ A = 0; B = 1; }} {}", self.message("Imported", &self.fields[5..])));
        parsed(&root, &[("other", &other)])
    }

    fn message(&self, name: &str, fields: &[(Place, usize)]) -> String {
        let mut lines = Vec::new();
        let mut oneofs = BTreeMap::<_, Vec<_>>::new();
        for (number, (place, kind)) in (1..).zip(fields) {
            let kind = if TYPES[*kind] == "Root" { name } else { TYPES[*kind] };
            let field = format!("f{number} = {number};");
            match place {
                Place::Absent => {}
                Place::Single if !self.is_proto2 => lines.push(format!("{kind} {field}")),
                // A message that requires itself has no values.
                Place::Required if self.is_proto2 && kind != name => {
                    lines.push(format!("required {kind} {field}"));
                }
                Place::Single | Place::Optional | Place::Required => {
                    lines.push(format!("optional {kind} {field}"));
                }
                Place::Repeated => lines.push(format!("repeated {kind} {field}")),
                Place::Map(key) => lines.push(format!("map<{key}, {kind}> {field}")),
                Place::Oneof(oneof) => oneofs.entry(oneof).or_default().push(format!("{kind} {field}")),
            }
        }
        lines.extend(
            oneofs.iter().map(|(oneof, members)| format!("oneof o{oneof} {{ {} }}", members.concat())),
        );
        format!("message {name} {{\n{}\n}}", lines.join("\n"))
    }
}

fn message_of(descriptor: &MessageDescriptor, depth: usize, random: &mut Random) -> DynamicMessage {
    let mut message = DynamicMessage::new(descriptor.clone());
    for field in descriptor.fields() {
        if !field.is_required() && (depth > 2 || random.below(3) == 0) {
            continue;
        }
        let count = if field.is_list() || field.is_map() { 1 + random.below(2) } else { 1 };
        let mut values = (0..count).map(|_| value_of(&field.kind(), depth, random));
        let value = if field.is_map() {
            let entries = values.map(|entry| {
                let part =
                    |number| entry.as_message().unwrap().get_field_by_number(number).unwrap().into_owned();
                (part(1).into_map_key().unwrap(), part(2))
            });
            Value::Map(entries.collect())
        } else if field.is_list() {
            Value::List(values.collect())
        } else {
            values.next().unwrap()
        };
        message.set_field(&field, value);
    }
    message
}

fn value_of(kind: &Kind, depth: usize, random: &mut Random) -> Value {
    match kind {
        Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => Value::I32(random.pick(&[0, 1, 1, 300, -1, i32::MIN])),
        Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => Value::I64(random.pick(&[0, 1, 1, 300, -1, i64::MAX])),
        Kind::Uint32 | Kind::Fixed32 => Value::U32(random.pick(&[0, 1, 300, u32::MAX])),
        Kind::Uint64 | Kind::Fixed64 => Value::U64(random.pick(&[0, 1, 300, u64::MAX])),
        Kind::Bool => Value::Bool(random.pick(&[false, true])),
        Kind::Float => Value::F32(random.pick(&[0.0, 0.1, -3e30])),
        Kind::Double => Value::F64(random.pick(&[0.0, 0.1, -3e300])),
        Kind::String => Value::String(random.pick(&["", "a", "Zoë"]).to_owned()),
        Kind::Bytes => Value::Bytes(random.pick(&[&b""[..], b"a", b"\x08\x01", b"\xff"]).into()),
        Kind::Enum(_) => Value::EnumNumber(random.pick(&[0, 1])),
        Kind::Message(entry) if entry.is_map_entry() => {
            let mut message = DynamicMessage::new(entry.clone());
            for field in entry.fields() {
                message.set_field(&field, value_of(&field.kind(), depth, random));
            }
            Value::Message(message)
        }
        Kind::Message(message) => Value::Message(message_of(message, depth + 1, random)),
    }
}

/// What a value means, whatever its type.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Meaning {
    Integer(i128),
    Float(u64),
    Bytes(Vec<u8>),
    /// The elements of each field, by its number. A map is its sorted entries.
    Message(BTreeMap<u32, Vec<Meaning>>),
}

/// The meaning of `value` as far as the type `other` has fields for it. Adds the gaps on the way to `other`.
fn meaning(value: &Value, other: &Kind, gaps: &mut Vec<Gap>) -> Meaning {
    let meaning = match value {
        Value::Bool(value) => Meaning::Integer((*value).into()),
        Value::I32(value) | Value::EnumNumber(value) => Meaning::Integer((*value).into()),
        Value::I64(value) => Meaning::Integer((*value).into()),
        Value::U32(value) => Meaning::Integer((*value).into()),
        Value::U64(value) => Meaning::Integer((*value).into()),
        Value::F32(value) => Meaning::Float(f64::from(*value).to_bits()),
        Value::F64(value) => Meaning::Float(value.to_bits()),
        Value::String(text) => Meaning::Bytes(text.clone().into()),
        Value::Bytes(bytes) => Meaning::Bytes(bytes.to_vec()),
        Value::Message(message) => {
            let shared = message.fields().filter_map(|(field, value)| {
                let other = other.as_message()?.get_field(field.number())?;
                let elements = elements(&field, value, &other, gaps);
                // Proto3 cannot tell a default from an absent field.
                let is_default = match elements.as_slice() {
                    [Meaning::Integer(0) | Meaning::Float(0)] => true,
                    [Meaning::Bytes(bytes)] => bytes.is_empty(),
                    _ => false,
                };
                (!is_default).then_some((field.number(), elements))
            });
            Meaning::Message(shared.collect())
        }
        Value::List(_) | Value::Map(_) => unreachable!("only fields are lists and maps"),
    };
    match &meaning {
        Meaning::Bytes(bytes) if *other == Kind::String && str::from_utf8(bytes).is_err() => {
            gaps.push(Gap::NotUtf8);
        }
        Meaning::Integer(integer) if is_out_of_range(*integer, other) => gaps.push(Gap::OutOfRange),
        _ => {}
    }
    meaning
}

fn elements(
    field: &FieldDescriptor,
    value: &Value,
    other: &FieldDescriptor,
    gaps: &mut Vec<Gap>,
) -> Vec<Meaning> {
    match (value, field.kind()) {
        (Value::List(values), _) => {
            if !other.is_list() && !other.is_map() && (values.len() > 1 || field.is_packed()) {
                gaps.push(Gap::NoLongerRepeated);
            }
            values.iter().map(|value| meaning(value, &other.kind(), gaps)).collect()
        }
        (Value::Map(entries), Kind::Message(descriptor)) => {
            let entries = entries.iter().map(|(key, value)| {
                let mut entry = DynamicMessage::new(descriptor.clone());
                entry.set_field_by_number(1, key.clone().into());
                entry.set_field_by_number(2, value.clone());
                meaning(&Value::Message(entry), &other.kind(), gaps)
            });
            let mut entries: Vec<_> = entries.collect();
            entries.sort();
            entries
        }
        _ => vec![meaning(value, &other.kind(), gaps)],
    }
}

fn is_out_of_range(integer: i128, kind: &Kind) -> bool {
    match kind {
        Kind::Bool => !(0..=1).contains(&integer),
        Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 | Kind::Enum(_) => i32::try_from(integer).is_err(),
        Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => i64::try_from(integer).is_err(),
        Kind::Uint32 | Kind::Fixed32 => u32::try_from(integer).is_err(),
        Kind::Uint64 | Kind::Fixed64 => u64::try_from(integer).is_err(),
        _ => false,
    }
}

/// Whether `reader` gets the values of all fields that it shares with `written`, and the gaps that `written`
/// meets.
fn is_read(written: &DynamicMessage, reader: &MessageDescriptor) -> (bool, Vec<Gap>) {
    let mut gaps = Vec::new();
    let expected = meaning(&Value::Message(written.clone()), &Kind::Message(reader.clone()), &mut gaps);
    let read = DynamicMessage::decode(reader.clone(), written.encode_to_vec().as_slice());
    let is_read = read.is_ok_and(|read| {
        missing_field(&read).is_none()
            && meaning(&Value::Message(read), &Kind::Message(written.descriptor()), &mut Vec::new())
                == expected
    });
    (is_read, gaps)
}

fn root(schema: &ProtobufSchema) -> MessageDescriptor {
    schema.wire.file.messages().next().unwrap()
}

fn check_seeds(count: u64) {
    let mut compatible = 0;
    let mut read = 0;
    let mut rightly_refused = 0;
    let mut in_gaps = BTreeMap::<Gap, u64>::new();
    for seed in 0..count {
        let random = &mut Random(seed);
        let model = Model::new(random);
        let writer = model.schema();
        let reader = model.changed(random).schema();
        let values: Vec<_> = (0..8).map(|_| message_of(&root(&writer), 0, random)).collect();
        let mut results = values.iter().map(|value| (value, is_read(value, &root(&reader))));
        if !reader.problems_reading(&writer).is_empty() {
            rightly_refused += u64::from(results.any(|(_, (is_read, gaps))| !is_read && gaps.is_empty()));
            continue;
        }
        compatible += 1;
        for (value, (is_read, gaps)) in results {
            match gaps.first() {
                _ if is_read => read += 1,
                Some(gap) => *in_gaps.entry(*gap).or_default() += 1,
                None => panic!("seed {seed}: {value:?}\n{}\n{}", writer.text(), reader.text()),
            }
        }
    }
    println!(
        "{count} pairs: {compatible} compatible, {read} values read, not read {in_gaps:?}; \
         {rightly_refused} refused pairs have a value that is not read"
    );
    assert!(compatible > count / 4 && read > compatible * 7, "too few values test the property");
    assert!(rightly_refused > count / 20, "the test does not notice values that are not read");
}

#[test]
fn compatible_readers_read_the_values_of_the_writer() {
    check_seeds(100);
}

#[test]
#[ignore = "a campaign"]
fn compatible_readers_read_the_values_of_2_000_writers() {
    check_seeds(2_000);
}

#[test]
fn each_gap_is_a_compatible_change_with_a_value_that_is_not_read() {
    let cases = [
        ("bytes", "string", r#""/w==""#, Gap::NotUtf8),
        ("int64", "int32", "4294967296", Gap::OutOfRange),
        ("sfixed32", "fixed32", "-1", Gap::OutOfRange),
        ("int32", "bool", "2", Gap::OutOfRange),
        ("repeated string", "optional string", r#"["a","b"]"#, Gap::NoLongerRepeated),
        ("repeated int32", "int32", "[1]", Gap::NoLongerRepeated),
    ];
    for (written, read, json, gap) in cases {
        let [writer, reader] =
            [written, read].map(|kind| parsed(&proto3(&format!("message M {{ {kind} a = 1; }}")), &[]));
        assert_eq!(problems(&reader, &writer), [""; 0]);
        let bytes = writer.encode(&format!("{{\"a\":{json}}}"), None).unwrap();
        let value = DynamicMessage::decode(root(&writer), &bytes[1..]).unwrap();
        assert_eq!(is_read(&value, &root(&reader)), (false, vec![gap]), "{written} -> {read}");
    }
}
