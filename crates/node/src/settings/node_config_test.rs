use super::*;
use crate::settings::sources::Sources;

/// A combined node, alone.
const ALONE: [&str; 5] = [
    "node.id=1",
    "process.roles=broker,controller",
    "controller.listener.names=CONTROLLER",
    "listeners=PLAINTEXT://127.0.0.1:9092,CONTROLLER://127.0.0.1:9093",
    "controller.quorum.voters=1@127.0.0.1:9093",
];

fn load(settings: &[&str], more: &[&str]) -> Result<NodeConfig, String> {
    let overrides = settings.iter().chain(more).map(|text| (*text).to_owned()).collect();
    let join =
        |errors: Vec<ConfigError>| errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ");
    let loaded = Sources { overrides, ..Sources::default() }.load().map_err(join)?;
    NodeConfig::new(&loaded).map_err(join)
}

fn error_of(more: &[&str]) -> String {
    load(&ALONE, more).unwrap_err()
}

#[test]
fn a_combined_node_is_read() {
    let config = load(&ALONE, &["log.dirs=/a,/b", "broker.rack=r1"]).unwrap();
    assert_eq!(config.node_id, BrokerId(1));
    assert_eq!(config.roles, Roles { broker: true, controller: true });
    assert_eq!(config.listeners.clients.len(), 1);
    assert_eq!(config.listeners.controller.len(), 1);
    assert_eq!(config.listeners.advertised, config.listeners.clients);
    assert_eq!(config.listeners.inter_broker, "PLAINTEXT");
    assert_eq!(config.quorum.addresses, [klamm_types::NodeAddress::new("127.0.0.1", 9093)]);
    assert_eq!(config.metadata_dir, PathBuf::from("/a"));
    assert_eq!(config.rack.as_deref(), Some("r1"));
    let usual = AdminAddress { host: "127.0.0.1".to_owned(), port: 9190, is_default: true };
    assert_eq!(config.admin, Some(usual));
}

#[test]
fn the_apache_images_settings_are_understood() {
    let settings = [
        "node.id=2",
        "process.roles=broker,controller",
        "listeners=PLAINTEXT://:19092,CONTROLLER://:9093,PLAINTEXT_HOST://:9092",
        "advertised.listeners=PLAINTEXT://broker-2:19092,PLAINTEXT_HOST://localhost:9093",
        "inter.broker.listener.name=PLAINTEXT",
        "controller.listener.names=CONTROLLER",
        "listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,PLAINTEXT_HOST:PLAINTEXT",
        "controller.quorum.voters=1@broker-1:9093,2@broker-2:9093,3@broker-3:9093",
        "offsets.topic.replication.factor=1",
        "group.initial.rebalance.delay.ms=0",
        "transaction.state.log.min.isr=1",
        "transaction.state.log.replication.factor=1",
        "share.coordinator.state.topic.replication.factor=1",
        "log.dirs=/tmp/kraft-combined-logs",
        "klamm.cluster.id=4L6g3nShT-eMCtK--X86sw",
    ];
    let config = load(&settings, &[]).unwrap();
    assert_eq!(config.quorum.voters.len(), 3);
    assert_eq!(config.listeners.clients.len(), 2);
    assert_eq!(config.listeners.advertised[1].to_string(), "PLAINTEXT_HOST://localhost:9093");
}

#[test]
fn the_settings_of_kafkas_own_example_start_one_node() {
    let settings = [
        "process.roles=broker,controller",
        "node.id=1",
        "controller.quorum.bootstrap.servers=localhost:9093",
        "listeners=PLAINTEXT://:9092,CONTROLLER://:9093",
        "inter.broker.listener.name=PLAINTEXT",
        "advertised.listeners=PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093",
        "controller.listener.names=CONTROLLER",
        "listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_SSL:SASL_SSL",
        "num.network.threads=3",
        "num.io.threads=8",
        "socket.send.buffer.bytes=102400",
        "log.dirs=/tmp/kraft-combined-logs",
        "num.partitions=1",
        "num.recovery.threads.per.data.dir=2",
        "offsets.topic.replication.factor=1",
        "log.retention.hours=168",
        "log.segment.bytes=1073741824",
        "log.retention.check.interval.ms=300000",
    ];
    let config = load(&settings, &[]).unwrap();
    assert_eq!(config.quorum.voters, [Voter { id: 1, host: "localhost".to_owned(), port: 9093 }]);
    let two = load(&settings, &["controller.quorum.bootstrap.servers=a:9093,b:9093"]).unwrap().quorum;
    assert_eq!((two.voters.len(), two.addresses.len(), two.may_found), (0, 2, true));

    for early in ["CONTROLLER", "controller, PLAINTEXT", ""] {
        load(&settings, &[&format!("early.start.listeners={early}")]).unwrap();
    }
    let unknown = load(&settings, &["early.start.listeners=CONTROLER"]).unwrap_err();
    assert!(unknown.contains("early.start.listeners has CONTROLER, which is not in listeners"), "{unknown}");
}

#[test]
fn all_missing_settings_are_reported_together() {
    let error = load(&[], &[]).unwrap_err();
    for name in ["node.id is missing", "process.roles is missing", "controller.listener.names is missing"] {
        assert!(error.contains(name), "{error}");
    }
    let by_older_name = load(&ALONE[1..], &["broker.id=1"]).unwrap();
    assert_eq!(by_older_name.node_id, BrokerId(1));
}

#[test]
fn what_does_not_fit_is_refused_with_what_to_do() {
    for (more, part) in [
        ("broker.id=2", "must be the same as node.id, 1"),
        ("process.roles=", "is empty"),
        ("listeners=9092", "which is not NAME://host:port"),
        ("listeners=A://:1,A://:2", "two listeners with the name A"),
        ("listeners=PLAINTEXT://:1,CONTROLLER://h:1", "the same port"),
        ("listeners=PLAINTEXT://:9092", "lacks the listener of the controllers; add CONTROLLER://:9093"),
        ("listeners=CONTROLLER://:9093", "lacks a listener for clients"),
        ("listeners=CLIENTS://:9092,CONTROLLER://:9093", "lacks listener CLIENTS; add CLIENTS:PLAINTEXT"),
        ("listener.security.protocol.map=PLAINTEXT", "which is not NAME:PROTOCOL"),
        ("listener.security.protocol.map=PLAINTEXT:TLS,CONTROLLER:PLAINTEXT", "unknown protocol \"TLS\""),
        ("listeners=PLAINTEXT://0.0.0.0:9092,CONTROLLER://:9093", "write advertised.listeners as well"),
        ("advertised.listeners=PLAINTEXT://0.0.0.0:9092", "which clients cannot connect to"),
        ("advertised.listeners=OTHER://a:1", "there is no such listener"),
        ("inter.broker.listener.name=OTHER", "is \"OTHER\", which is none of PLAINTEXT"),
        ("controller.quorum.voters=2@h:1", "must include this node, 1"),
        ("controller.quorum.voters=1@h:1,1@h:2", "names 1 twice"),
        ("controller.quorum.voters=h:1", "which is not id@host:port"),
        ("log.dirs=/a,/a/", "names /a/ twice"),
        ("klamm.cluster.id=a\nb", "must be a text of one line"),
        ("klamm.admin.listener=9190", "must be host:port"),
        ("broker.heartbeat.interval.ms=3000", "below broker.session.timeout.ms, 3000"),
        ("broker.session.timeout.ms=400", "must be above broker.heartbeat.interval.ms, 500; lower both"),
        ("broker.session.timeout.ms=0", "it must be from 1 to 3600000"),
        ("klamm.broker.session.timeout.max.ms=2999", "must be at least broker.session.timeout.ms, 3000"),
        ("controller.quorum.election.timeout.ms=0", "it must be from 1 to 2147483647"),
        ("initial.broker.registration.timeout.ms=-1", "it must be from 1 to 2147483647"),
        ("default.replication.factor=0", "it must be from 1 to 32767"),
        ("connections.max.idle.ms=0", "it must be at least 1, or -1"),
        ("log.retention.ms=0", "it must be at least 1, or -1"),
        ("log.roll.ms=0", "it must be at least 1"),
        ("replica.lag.time.max.ms=0", "it must be at least 1"),
        ("replica.high.watermark.checkpoint.interval.ms=-1", "it must be at least 0"),
    ] {
        let error = error_of(&[more]);
        assert!(error.contains(part), "{more}: {error}");
        let names_place = error.starts_with("--override: ") || error.starts_with("default: ");
        assert!(names_place, "{more}: {error}");
    }
    let only_broker = error_of(&["process.roles=broker"]);
    assert!(only_broker.contains("has a listener of controllers"), "{only_broker}");
}

#[test]
fn a_node_of_one_role_has_the_listeners_of_one_role() {
    let broker = [
        "node.id=4",
        "process.roles=broker",
        "controller.listener.names=CONTROLLER",
        "listeners=PLAINTEXT://127.0.0.1:9092",
        "controller.quorum.bootstrap.servers=c1:9093,c2:9093",
    ];
    let config = load(&broker, &[]).unwrap();
    assert!(config.quorum.voters.is_empty());
    assert_eq!(config.quorum.addresses.len(), 2);
    let controller = [
        "node.id=1",
        "process.roles=controller",
        "controller.listener.names=CONTROLLER",
        "listeners=CONTROLLER://127.0.0.1:9093",
        "controller.quorum.voters=1@127.0.0.1:9093",
    ];
    let config = load(&controller, &[]).unwrap();
    assert!(config.listeners.clients.is_empty() && config.listeners.advertised.is_empty());
    let mixed = load(&controller, &["listeners=PLAINTEXT://:9092,CONTROLLER://:9093"]).unwrap_err();
    assert!(mixed.contains("this node is only a controller"), "{mixed}");
}

#[test]
fn any_text_is_the_id_of_a_cluster() {
    for id in ["my cluster", "Größe=1", "short", "4L6g3nShT-eMCtK--X86sw"] {
        let config = load(&ALONE, &[&format!("klamm.cluster.id={id}")]).unwrap();
        assert_eq!(config.cluster_id.as_deref(), Some(id));
    }
}

#[test]
fn what_is_no_path_here_makes_no_directory() {
    for (path, part) in [
        ("\"/data\"", "without the quotes"),
        ("\"/data", "without quotes"),
        ("~/data", "only shells know what ~ stands for"),
        ("${HOME}/data", "variables are not filled in"),
        ("$HOME/data", "variables are not filled in"),
        ("/data/$(hostname)", "variables are not filled in"),
        ("C:\\kafka-logs", "a path of Windows"),
        ("D:/kafka-logs", "a path of Windows"),
        ("\\\\server\\share", "a path of Windows"),
        ("file:///data", "without the scheme"),
    ] {
        for name in ["log.dirs", "log.dir", "metadata.log.dir"] {
            let error = error_of(&[&format!("{name}={path}")]);
            assert!(error.contains(name) && error.contains(part), "{name}={path}: {error}");
        }
    }
    assert!(error_of(&["log.dirs=/a", "cordoned.log.dirs=/b"]).contains("which is not in log.dirs"));
    let config = load(&ALONE, &["log.dirs=/mnt/it's 1/a$,data", "metadata.log.dir=/m:1"]).unwrap();
    assert_eq!(config.log_dirs, [PathBuf::from("/mnt/it's 1/a$"), PathBuf::from("data")]);
}

#[test]
fn no_connections_for_each_address_need_overrides() {
    let error = error_of(&["max.connections.per.ip=0"]);
    assert!(error.contains("at least 1 while max.connections.per.ip.overrides is empty"), "{error}");
    assert!(load(&ALONE, &["max.connections.per.ip=0", "max.connections.per.ip.overrides=::1:5"]).is_ok());
}

#[test]
fn a_controller_with_auto_join_does_not_take_the_only_bootstrap_server_for_itself() {
    let more = [
        "controller.quorum.bootstrap.servers=c1:9093",
        "controller.quorum.auto.join.enable=true",
        "advertised.listeners=PLAINTEXT://c2:9092,CONTROLLER://c2:9093",
    ];
    let config = load(&ALONE[..4], &more).unwrap();
    assert_eq!(config.quorum.voters, []);
    assert_eq!(own_voter(&config).to_string(), "1@c2:9093");
}
