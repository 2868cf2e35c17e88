//! Limits on schemas. They are checked before any recursive code sees a text.

/// The size of the text of one schema.
pub const SCHEMA_BYTES_MAX: usize = 1 << 20;
/// The levels of brackets in a text. An optional Avro record inside another takes four.
pub const NESTING_MAX: usize = 128;
/// The schemas that one schema uses, directly or indirectly.
pub const REFERENCES_MAX: usize = 1_000;
/// The size of the texts of all these schemas together.
pub const REFERENCED_BYTES_MAX: usize = 8 << 20;
/// The pairs of types that one compatibility check compares.
pub const COMPARISONS_MAX: usize = 200_000;
