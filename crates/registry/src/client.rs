//! A client for schema registries with Confluent's HTTP API, for the command line and the console.
//!
//! It uses only the public API, so it works with other registries too.

mod address;
mod checksum;
mod decoders;
mod deletion;
mod discovery;
mod encoder;
pub(crate) mod facts;
mod import;
mod messages;
mod requests;
mod transport;

pub use address::{RegistryAddress, RegistryAddressError};
pub use checksum::checksum_of_json;
pub use decoders::{Decoders, Decoding, Undecoded};
pub use deletion::Deletion;
pub use discovery::{DiscoveryError, LISTENER_SETTING, find_registry};
pub use encoder::{Encoder, subject_of};
pub use facts::{SCHEMA_TOPIC_WARNING, schema_topics};
pub use import::{Import, ImportError};
pub use messages::{Compatibility, NewSchema, Reference, Setting, StoredSchema, Usage};
pub use transport::{RegistryClient, RequestError, encoded};
