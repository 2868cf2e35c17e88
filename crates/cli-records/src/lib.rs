//! The work that the command line does for every record: parsing and sending lines, and printing records.
//!
//! **For:** `klamm topic produce`, `klamm topic consume`, `klamm log dump`, and the console producer and consumer with
//! Kafka's names. **Not for:** connecting, error messages and exit codes.
//!
//! **Called by:** `cli`. **Calls:** `client`; `schema` and the HTTP client of `registry`; `log`, for dumps.
//!
//! This crate is optimised, and `cli` is not, so that it compiles quickly. Generic and `async` functions are compiled in
//! the crate that calls them, so no public function here may be either: they take `dyn Write` and return boxed futures.

mod decoding;
pub mod dump;
mod encoding;
mod json_text;
pub mod kafka;
mod line;
mod printer;
mod process;
mod record_parser;
mod record_reader;
mod schema_ids;
mod sending;
mod shown;
mod writer_schemas;

pub use decoding::RecordDecoder;
pub use encoding::{EncodeError, RecordEncoder};
pub use line::{LineArgs, LineError, LineUse};
pub use printer::{LinePrinter, print_delivery, retain_before};
pub use process::{now, say};
pub use record_parser::RecordParser;
pub use record_reader::{ReadError, RecordReader};
pub use schema_ids::SchemaProblem;
pub use sending::{Input, LineParser, SendError, SendEvent, SendOptions, Sending};
pub use writer_schemas::WriterSchemas;
