//! Finds the settings that have no effect on a node because it lacks the role that reads them.

use klamm_config::Notice;

use crate::settings::node_config::NodeConfig;

/// The beginnings of the names that only a controller reads.
const OF_CONTROLLERS: &[&str] = &[
    "auto.leader.rebalance.enable",
    "controller.quorum.auto.join.enable",
    "controller.quorum.election.timeout.ms",
    "delete.topic.enable",
    "klamm.broker.session.timeout.max.ms",
    "klamm.leader.rebalance.",
    "klamm.planner.",
];

/// The same for a broker. A controller validates changes against the limits of groups and of connections, and
/// admits nodes by `authorizer.class.name` and `super.users`.
const OF_BROKERS: &[&str] = &[
    "allow.everyone.if.no.acl.found",
    "auto.create.topics.enable",
    "broker.rack",
    "compression.",
    "connections.max.",
    "controlled.shutdown.enable",
    "cordoned.log.dirs",
    "delegation.token.",
    "errors.deadletterqueue.",
    "fetch.max.bytes",
    "follower.",
    "group.initial.rebalance.delay.ms",
    "group.max.",
    "group.min.",
    "initial.broker.registration.timeout.ms",
    "klamm.client.metrics.",
    "klamm.connection.",
    "klamm.console.",
    "klamm.disk.",
    "klamm.log.scrub.",
    "klamm.max.",
    "klamm.registry.listener",
    "leader.replication.",
    "log.cleaner.backoff.ms",
    "log.cleaner.enable",
    "log.cleaner.io.",
    "log.cleaner.threads",
    "log.retention.",
    "log.roll.",
    "log.segment.",
    "max.connection.creation.rate",
    "max.incremental.fetch.",
    "max.request.partition.size.limit",
    "message.max.bytes",
    "num.recovery.",
    "num.replica.",
    "offset.metadata.",
    "offsets.",
    "producer.id.",
    "queued.max.",
    "quota.window.",
    "remote.fetch.",
    "remote.list.",
    "remote.log.manager.",
    "replica.",
    "share.coordinator.",
    "socket.request.",
    "telemetry.",
    "transaction.",
    "transactional.",
];

/// Leaves out the settings that are in `reported`, which no role reads.
pub(super) fn of_missing_role<'a>(
    config: &NodeConfig,
    reported: impl Iterator<Item = &'a Notice>,
) -> Vec<Notice> {
    let (beginnings, reason) = match (config.roles.broker, config.roles.controller) {
        (true, false) => (OF_CONTROLLERS, "only controllers read it, and this node is none; set it on them"),
        (false, true) => (OF_BROKERS, "only brokers read it, and this node is none; set it on them"),
        _ => return Vec::new(),
    };
    let reported: Vec<_> = reported.map(|notice| notice.name.as_str()).collect();
    let names = config.settings.iter().map(|(name, _)| name).filter(|name| !reported.contains(name));
    let unread = names.filter(|name| beginnings.iter().any(|beginning| name.starts_with(beginning)));
    unread.map(|name| Notice::new(name, reason)).collect()
}

#[cfg(test)]
mod tests {
    use klamm_config::Table;

    use super::*;
    use crate::settings::checked::CheckedSettings;
    use crate::settings::sources::Sources;

    #[test]
    fn each_beginning_names_a_setting() {
        for beginning in OF_CONTROLLERS.iter().chain(OF_BROKERS) {
            assert!(Table::Server.settings().iter().any(|it| it.name.starts_with(beginning)), "{beginning}");
        }
    }

    #[test]
    fn a_node_reports_the_settings_of_the_role_that_it_lacks() {
        let unread = |node: [&str; 3]| {
            let common = [
                "controller.listener.names=CONTROLLER",
                "controller.quorum.voters=1@127.0.0.1:9093",
                "delete.topic.enable=false",
                "replica.lag.time.max.ms=9000",
                "min.insync.replicas=2",
                "super.users=User:node",
                "broker.session.timeout.ms=30000",
                "log.retention.hours=720",
                "klamm.memory.bytes=268435456",
            ];
            let overrides = node.into_iter().chain(common).map(str::to_owned).collect();
            let checked = CheckedSettings::read(&Sources { overrides, ..Sources::default() }).unwrap();
            checked.loaded.unknown.into_iter().map(|(_, notice)| notice.name).collect::<Vec<_>>()
        };
        let broker = ["node.id=2", "process.roles=broker", "listeners=PLAINTEXT://127.0.0.1:9092"];
        assert_eq!(unread(broker), ["delete.topic.enable"]);
        let controller = ["node.id=1", "process.roles=controller", "listeners=CONTROLLER://127.0.0.1:9093"];
        assert_eq!(unread(controller), ["log.retention.hours", "replica.lag.time.max.ms"]);
        let listeners = "listeners=PLAINTEXT://127.0.0.1:9092,CONTROLLER://127.0.0.1:9093";
        assert_eq!(unread(["node.id=1", "process.roles=broker,controller", listeners]), [""; 0]);
    }
}
