//! Limits on schemas. They are checked before any recursive code sees a text.

/// The size of the text of one schema.
pub const SCHEMA_BYTES_MAX: usize = 1 << 20;
/// The levels of brackets in a text. An optional Avro record inside another takes four.
pub const NESTING_MAX: usize = 128;
/// The size of the name of an Avro type with its namespace, which is repeated in every name inside it.
pub const NAME_BYTES_MAX: usize = 512;
/// The schemas that one schema uses, directly or indirectly.
pub const REFERENCES_MAX: usize = 1_000;
/// The size of the texts of all these schemas together.
pub const REFERENCED_BYTES_MAX: usize = 8 << 20;
/// The pairs of types that one compatibility check compares.
pub const COMPARISONS_MAX: usize = 200_000;
/// The subschemas of a JSON schema, with those of its references.
pub const SUBSCHEMAS_MAX: usize = 50_000;
/// The `$id` of a JSON schema, once it is resolved against the ids around it.
pub const SCHEMA_URI_BYTES_MAX: usize = 1_024;
/// The levels of subschemas that a comparison or a validation follows. Each `$ref` is a level too.
pub const JSON_SCHEMA_DEPTH_MAX: usize = 400;
/// The levels of braces in a Protobuf schema, with the values of its options.
pub const PROTOBUF_NESTING_MAX: usize = 48;
/// The levels of messages and groups, as in `protoc` and `protox`.
pub const PROTOBUF_MESSAGE_NESTING_MAX: usize = 31;
/// The full name of a Protobuf package, message, enum or service.
pub const PROTOBUF_NAME_BYTES_MAX: usize = 512;
/// The reserved ranges and extension ranges of one Protobuf message or enum.
pub const PROTOBUF_RANGES_MAX: usize = 1_000;

#[cfg(test)]
#[path = "limits_test.rs"]
mod tests;
