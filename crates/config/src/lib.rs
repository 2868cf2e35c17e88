//! All settings of Kafka 4.4: name, type, default, range, description, and what Klamm does with them.
//!
//! **For:** the table behind start-up validation, `DescribeConfigs`, the controller's checks and the configuration
//! reference; and the precedence of values from several sources.
//! **Not for:** reading files or the environment (`node` does), or the effect of a setting (the crate that uses it).
//!
//! - [`Table`] has the rows, [`Setting`] is one, [`Setting::parse`] checks a value.
//! - [`ServerSettings`] has the settings with which a node was started; they are read by the typed [`keys`].
//! - [`BrokerLayers::resolve`], [`resolve_topic`], [`resolve_own`] determine the effective value and its source;
//!   [`effective_group_value`] is the value for a group's coordinator.
//! - [`ConnectionLimits`] has the effective limits on the connections from one address.
//! - [`dead_letters`] says which topics can take the dead letters of a share group.
//! - [`decode_text`], [`read_properties`] and [`read_variable`] parse user input, given as bytes or text.
//!
//! **Called by:** `node`, `kafka-api`, `broker`, `log`. **Calls:** `types`.
#![forbid(unsafe_code)]

mod connection_limits;
pub mod dead_letters;
mod dynamic;
mod group;
mod key;
pub mod keys;
mod offset_reset;
mod resolve;
mod server_settings;
mod setting;
mod table;
mod text;
mod value;

pub use connection_limits::ConnectionLimits;
pub use dynamic::{
    DynamicError, check_dynamic_server, check_group, check_topic, server_setting, store_setting,
};
pub use group::{MEMBER_LOCKS_SETTING, check_group_settings, effective_group_value, resolve_group};
pub use key::{FromValue, Key};
pub use offset_reset::OffsetReset;
pub use resolve::{
    BrokerLayers, CLUSTER_DEFAULT, Candidate, DynamicValues, Resolved, Source, parse_topic_default,
    resolve_own, resolve_topic,
};
pub use server_settings::{Notice, ServerSettings, SettingError};
pub use setting::{Importance, Kind, Scope, Setting, Treatment};
pub use table::Table;
pub use table::reference::configuration_reference;
pub use table::synonyms::{Synonym, server_synonyms, topic_synonyms};
pub use text::duration::duration_millis;
pub use text::encoding::{Comments, EncodingError, decode_text};
pub use text::environment::{Variable, read_variable};
pub use text::host_limits::Host;
pub use text::properties::{PropertiesError, Property, escape_value, read_properties, unescape_value};
pub use text::units;
pub use value::{Value, ValueError, java_double};
