//! The formats of schemas (Avro, Protobuf, JSON Schema), and how a record names its schema.
//!
//! **For:** finding the schema id in a key or value ([`Framed`]), turning the data into JSON text
//! ([`Decoder`]), checking it ([`Checker`]), and parsing, printing and comparing schemas and encoding values for them ([`Schema`]).
//! A [`Splitter`] finds those values in the lines that a person has written.
//!
//! **Not for:** fetching or storing schemas. The caller passes the text of a schema and of all its
//! references; an import is never read from a file or from the network.
//!
//! **Called by:** `console`, `registry`, `cli`, `kafka-api`. **Calls:** no other crate of the workspace.

mod avro;
mod budget;
mod checker;
mod compatibility;
mod decoder;
mod error;
mod example;
mod format;
mod framing;
mod id;
mod iso;
mod json;
mod json_schema;
pub mod limits;
mod protobuf;
mod references;
mod schema;
mod splitter;
mod subject;

pub use avro::decimal_warning;
pub use budget::{Budget, Limit, Supervisor};
pub use checker::{Checker, LookupError, Purpose, RecordType};
pub use compatibility::{Incompatibility, Policy};
pub use decoder::Decoder;
pub use error::{DecodeError, EncodeError, InvalidSchema, Position, Problem, SchemaError};
pub use format::SchemaFormat;
pub use framing::{Framed, Header, MissingId, RecordPart};
pub use id::SchemaId;
pub use iso::Dates;
pub use json_schema::CompiledPatterns;
pub use references::References;
pub use schema::Schema;
pub use splitter::{NotJson, RecordPlace, Splitter};
pub use subject::topic_of_subject;
