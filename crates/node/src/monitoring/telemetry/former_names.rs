//! A logger is named by its module. If a module has moved since a release, a level that an operator has set
//! for its former name applies to its present name.

/// Modules that log: their path in a release, and their present one. A row includes the modules below it.
const MOVED: &[(&str, &str)] = &[
    ("klamm_broker::cleaner", "klamm_broker::storage::cleaner"),
    ("klamm_broker::coordinator::active", "klamm_broker_coordinators::runtime::active"),
    ("klamm_broker::coordinator::group_lag", "klamm_broker_coordinators::groups::lag"),
    ("klamm_broker::coordinator::internal_topic", "klamm_broker_coordinators::internal_topic"),
    (
        "klamm_broker::coordinator::replica_growth",
        "klamm_broker_coordinators::internal_topic::replica_growth",
    ),
    ("klamm_broker::coordinator::shard_task", "klamm_broker_coordinators::runtime::shard_task"),
    ("klamm_broker::fetcher::peers", "klamm_broker::replication::fetcher::peers"),
    ("klamm_broker::fetcher::session", "klamm_broker::replication::fetcher::session"),
    ("klamm_broker::isr_proposer", "klamm_broker::controller::isr_proposer"),
    ("klamm_broker::lifecycle", "klamm_broker::controller::lifecycle"),
    ("klamm_broker::log_dirs", "klamm_broker::storage::log_dirs"),
    ("klamm_broker::log_reporter", "klamm_broker::controller::log_reporter"),
    ("klamm_broker::offline_reporter", "klamm_broker::controller::offline_reporter"),
    ("klamm_broker::replica_service::reader", "klamm_broker::replication::service::reader"),
    ("klamm_broker::replica_service::session", "klamm_broker::replication::service::session"),
    ("klamm_broker::silence", "klamm_broker::peers::silence"),
    ("klamm_broker::transactions::enrolment", "klamm_broker_coordinators::transactions::enrolment"),
    ("klamm_broker::transactions::marker_sender", "klamm_broker_coordinators::transactions::marker_sender"),
    ("klamm_broker::transactions::marker_writer", "klamm_broker_coordinators::transactions::marker_writer"),
    (
        "klamm_kafka_api::handlers::init_producer_id",
        "klamm_kafka_api::handlers::transactions::init_producer_id",
    ),
    ("klamm_kafka_api::handlers::metadata", "klamm_kafka_api::handlers::topics::metadata"),
    (
        "klamm_kafka_api::handlers::sasl_authenticate",
        "klamm_kafka_api::handlers::security::sasl_authenticate",
    ),
    ("klamm_kafka_api::handlers::sasl_handshake", "klamm_kafka_api::handlers::security::sasl_handshake"),
    ("klamm_kafka_api::listener", "klamm_kafka_api::server::listener"),
    ("klamm_node::admin_http", "klamm_node::monitoring::admin_http"),
    ("klamm_node::broker_role", "klamm_node::roles::broker"),
    ("klamm_node::client_listeners", "klamm_node::roles::client_listeners"),
    ("klamm_node::controller_role", "klamm_node::roles::controller"),
    ("klamm_node::first_user", "klamm_node::security::first_user"),
    ("klamm_node::listener_security", "klamm_node::security::listener_security"),
    ("klamm_node::node_links", "klamm_node::security::node_links"),
    ("klamm_node::sockets", "klamm_node::roles::sockets"),
    ("klamm_node::telemetry", "klamm_node::monitoring::telemetry"),
    ("klamm_rpc::rejection_log", "klamm_rpc::server::rejection_log"),
];

/// The present names of the moved modules that the logger `name` covered before they moved. Modules whose
/// present name begins with `name` are left out, since it still covers them.
pub(super) fn present_names(name: &str) -> impl Iterator<Item = String> {
    MOVED.iter().filter(move |(_, present)| !present.starts_with(name)).filter_map(
        move |(former, present)| {
            let below = if former.starts_with(name) { "" } else { name.strip_prefix(former)? };
            Some(format!("{present}{below}"))
        },
    )
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn every_present_name_is_a_module() {
        for (_, present) in MOVED {
            let (package, module) = present.strip_prefix("klamm_").unwrap().split_once("::").unwrap();
            let file = format!("../{}/src/{}.rs", package.replace('_', "-"), module.replace("::", "/"));
            assert!(Path::new(env!("CARGO_MANIFEST_DIR")).join(file).is_file(), "{present}");
        }
    }
}
