//! The formats of schemas (Avro, Protobuf, JSON Schema), and how a record names its schema.
//!
//! **For:** finding the schema id in a key or value ([`Framed`]), and turning the data into JSON text ([`Decoder`]).
//!
//! **Not for:** fetching or storing schemas. The caller passes the text of a schema and of all its references; an
//! import is never read from a file or from the network.
//!
//! **Called by:** `console`. **Calls:** no other crate of the workspace.

mod avro;
mod decoder;
mod error;
mod format;
mod framing;
mod id;
mod protobuf;

pub use decoder::{Decoder, References};
pub use error::{DecodeError, SchemaError};
pub use format::SchemaFormat;
pub use framing::{Framed, Header, RecordPart};
pub use id::SchemaId;
