//! The input of `kafka-console-producer.sh` and the output of `kafka-console-consumer.sh`, as Kafka's tools have them.
//!
//! The command line fills these types from the properties that the user gives.

mod coordinator_records;
mod formatter;
mod line_reader;

pub use coordinator_records::RecordKind;
pub use formatter::{Deserializer, Fields, Formatter, PrintError};
pub use line_reader::{HeaderForm, LineReader};
