//! The APIs that read and change the settings of topics, brokers, groups and loggers.

pub(crate) mod alarms;
pub(crate) mod alter_configs;
pub(crate) mod change;
pub(crate) mod describe_configs;
mod encoded_results;
pub(crate) mod incremental_alter_configs;
pub(crate) mod list_config_resources;
pub(crate) mod log_levels;
pub(crate) mod mirrors;
pub(crate) mod node_versions;
pub(crate) mod plan;
mod rebalances;
pub(crate) mod registry_facts;
pub(crate) mod resource;
pub(crate) mod share_records;
pub(crate) mod store_claim;
pub(crate) mod strays;
pub(crate) mod tier_recovery;
pub(crate) mod tiers;
pub(crate) mod traffic;
pub(crate) mod trash;
pub(crate) mod trash_room;
pub(crate) mod view;
