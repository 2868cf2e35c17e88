//! The program under the names of Kafka's tools: what the comparison with their recording does not cover.

use std::fs::{self, File};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;

use klamm_tests::process::Process;
use klamm_tests::single_node::is_ready;

use crate::fixture::{klamm, ports, topic, wait_for};
use crate::{Cluster, succeeds_with_a_closed_pipe, words};

/// A call of each tool that prints what a cluster has.
const READERS: [&str; 7] = [
    "kafka-topics.sh --list",
    "kafka-configs.sh --describe --topic orders",
    "kafka-console-consumer.sh --topic orders --from-beginning",
    "kafka-consumer-groups.sh --list",
    "kafka-get-offsets.sh --topic orders",
    "kafka-broker-api-versions.sh",
    "kafka-cluster.sh cluster-id",
];

/// A command line that begins with the name of a tool, to be run in `dir`.
pub(crate) fn tool(dir: &Path, line: &str) -> Command {
    let (mut command, words) = (klamm(), words(line));
    command.arg0(words[0]).args(&words[1..]).current_dir(dir);
    command
}

/// The exit code, stdout and stderr.
pub(crate) fn printed(command: &mut Command) -> (i32, String, String) {
    let output = command.output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (output.status.code().unwrap(), text(output.stdout), text(output.stderr))
}

pub(crate) fn done(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

pub(crate) fn rejected(command: &mut Command, reason: &str) {
    let output = command.output().unwrap();
    assert_eq!(output.status.code(), Some(1), "{command:?}: {output:?}");
    let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(printed.contains(reason) && !printed.contains("secret"), "{command:?}: {printed}");
}

impl Cluster {
    pub(crate) fn tool(&self, line: &str) -> Command {
        tool(self.home.path(), &format!("{line} --bootstrap-server {}", self.node.bootstrap()))
    }
}

#[test]
fn kafkas_quick_start_formats_and_starts_a_node() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let [client, controller, admin] = ports();
    let settings = format!(
        "node.id=1\nprocess.roles=broker,controller\nlog.dirs=data\ncontroller.listener.names=CONTROLLER\n\
         listeners=PLAINTEXT://127.0.0.1:{client},CONTROLLER://127.0.0.1:{controller}\n\
         controller.quorum.bootstrap.servers=127.0.0.1:{controller}\n"
    );
    fs::write(dir.join("server.properties"), settings).unwrap();
    let id = done(&mut tool(dir, "kafka-storage.sh random-uuid")).trim().to_owned();
    assert_eq!(id.len(), 22, "{id}");
    let format = || tool(dir, &format!("kafka-storage.sh format --standalone -t {id} -c server.properties"));
    rejected(
        format().args(["--add-scram", "SCRAM-SHA-256=[name=a,password=secret]"]),
        "klamm.bootstrap.scram",
    );
    rejected(tool(dir, "kafka-storage.sh format -c server.properties -t").arg(""), "--cluster-id is empty");
    assert!(done(&mut format()).starts_with("Formatting "));
    rejected(&mut format(), "is already formatted");
    assert!(done(format().arg("--ignore-formatted")).contains("already formatted"));
    assert!(done(&mut tool(dir, "kafka-storage info -c server.properties")).contains(&id));

    let mut start = tool(dir, "kafka-server-start.sh server.properties --override");
    start.arg(format!("klamm.admin.listener=127.0.0.1:{admin}")).env_clear();
    let _node = Process::spawn_logged(&mut start, File::create(dir.join("log")).unwrap()).unwrap();
    wait_for("a ready node", || is_ready(admin));
    let bootstrap = format!("127.0.0.1:{client}");
    done(tool(dir, "kafka-topics --create --topic orders --bootstrap-server").arg(&bootstrap));
    assert!(topic(&bootstrap, &words("produce orders --value a")).status.success());
    assert_eq!(topic(&bootstrap, &words("consume orders")).stdout, b"a\n");
}

#[test]
fn a_wrong_address_is_named() {
    let dir = tempfile::tempdir().unwrap();
    let [unused_port] = ports();
    let address = format!("127.0.0.1:{unused_port}");
    fs::write(dir.path().join("client"), "default.api.timeout.ms=200").unwrap();
    for line in READERS.into_iter().chain(["kafka-console-producer.sh --topic orders --max-block-ms 200"]) {
        let mut command = tool(dir.path(), &format!("{line} --command-config client"));
        if line.contains("console-consumer") {
            command.args(["--timeout-ms", "200"]);
        }
        rejected(command.args(["--bootstrap-server", &address]), &address);
    }
    let line = "kafka-configs.sh --describe --broker 1 --bootstrap-controller";
    rejected(tool(dir.path(), line).arg(address), "name a broker with --bootstrap-server");
}

#[test]
fn a_closed_pipe_is_no_failure() {
    let cluster = Cluster::start();
    cluster.done(&words("topic create orders"));
    cluster.done(&words("topic produce orders --value a"));
    cluster.done(&words("group reset-offsets billing --topic orders --to-earliest --execute"));
    for line in READERS {
        succeeds_with_a_closed_pipe(&mut cluster.tool(line));
    }
}

#[test]
fn console_tools_take_properties_from_files_and_arguments() {
    let cluster = Cluster::start();
    cluster.done(&words("topic create orders"));
    for (name, text) in [
        ("input", "k1:a\nk2:b\n"),
        ("reader", "parse.key=true\nkey.separator=:\n"),
        ("formatter", "print.key=true\nkey.separator=-\n"),
        ("client", "group.id=billing\nauto.offset.reset=earliest\n"),
    ] {
        fs::write(cluster.home.path().join(name), text).unwrap();
    }
    let input = File::open(cluster.home.path().join("input")).unwrap();
    done(cluster.tool("kafka-console-producer.sh --topic orders --reader-config reader").stdin(input));
    let consumer = |more: &str| {
        let line = "kafka-console-consumer.sh --topic orders --max-messages 1 --timeout-ms 60000";
        cluster.tool(&format!("{line} --formatter-config formatter {more}"))
    };
    assert_eq!(done(&mut consumer("--consumer.config client")), "k1-a\n");
    assert_eq!(
        done(&mut consumer("--consumer-property group.id=billing --property key.separator=+")),
        "k2+b\n"
    );
    rejected(&mut consumer("--consumer.config client --group other"), "do not match");
    rejected(&mut consumer("--from-beginning --consumer-property auto.offset.reset=latest"), "remove one");
    rejected(&mut consumer("--consumer-property isolation.level=all"), "must be read_committed");
}

#[test]
fn kafka_configs_sets_describes_and_deletes_passwords() {
    let cluster = Cluster::start();
    let alter = |change: &str| cluster.tool(&format!("kafka-configs.sh --alter --user bob {change}"));
    let shows = |credentials: &str| {
        let expected = format!("SCRAM credential configs for user-principal 'bob' are {credentials}\n");
        let mut describe = cluster.tool("kafka-configs.sh --describe --entity-type users");
        wait_for(credentials, || done(&mut describe) == expected);
    };
    let added = done(&mut alter("--add-config SCRAM-SHA-256=[iterations=8192,password=secret]"));
    assert_eq!(added, "Completed updating config for user bob.\n");
    shows("SCRAM-SHA-256=iterations=8192, SCRAM-SHA-512=iterations=8192");
    done(&mut alter("--delete-config SCRAM-SHA-256"));
    shows("SCRAM-SHA-512=iterations=8192");
    for (change, reason) in [
        ("--delete-config SCRAM-SHA-256", "ResourceNotFoundException"),
        ("--add-config SCRAM-SHA-256=[password=secret],producer_byte_rate=1", "both quota and SCRAM"),
        ("--add-config SCRAM-SHA-265=[password=secret]", "Invalid config SCRAM-SHA-265"),
        ("--add-config SCRAM-SHA-256=[iterations=9000,password=secret]", "up to 8192"),
        ("--add-config SCRAM-SHA-256=[password=secret],SCRAM-SHA-512=[password=x]", "same password"),
    ] {
        rejected(&mut alter(change), reason);
    }
}

#[test]
fn console_tools_create_their_topic_and_find_new_ones() {
    let cluster = Cluster::start();
    let consumer = |what: &str| cluster.tool(&format!("kafka-console-consumer.sh {what} --from-beginning"));
    let (_first, by_name) = cluster.background(consumer("--topic first"), "by-name");
    wait_for("the consumer's topic", || cluster.rows(&words("topic list")).len() == 1);
    let (_second, by_pattern) = cluster.background(consumer("--include first|second"), "by-pattern");
    done(cluster.tool("kafka-console-producer.sh --topic first").stdin(cluster.input("a\n")));
    wait_for("the first record", || by_name() == "a\n" && by_pattern() == "a\n");

    let mut producer = cluster.tool("kafka-console-producer.sh --topic second --property parse.key=true");
    rejected(producer.stdin(cluster.input("k\tb\nwithout a key\nk\tc\n")), "line number 2");
    assert_eq!(cluster.done(&words("topic consume second")), "b\n");
    wait_for("the record of the new topic", || by_pattern() == "a\nb\n");
}

/// The lines of a table, with one blank between cells.
fn table(command: &mut Command) -> Vec<String> {
    let cells = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
    done(command).lines().map(cells).filter(|line| !line.is_empty()).collect()
}

#[test]
fn a_group_is_described_in_detail_and_reset_once_its_member_is_terminated() {
    let cluster = Cluster::start();
    cluster.done(&words("topic create orders --partitions 2"));
    cluster.done(&words("topic produce orders --partition 0 --value a"));
    let consumer = cluster.tool("kafka-console-consumer.sh --topic orders --group billing --from-beginning");
    let (mut consumer, printed) = cluster.background(consumer, "records");
    wait_for("the record", || printed() == "a\n");
    let groups = |line: &str| table(&mut cluster.tool(&format!("kafka-consumer-groups.sh {line}")));
    let members = groups("--describe --group billing --members --verbose --timeout 60000");
    let titles = "#PARTITIONS CURRENT-EPOCH CURRENT-ASSIGNMENT TARGET-EPOCH TARGET-ASSIGNMENT";
    assert_eq!(members[0], format!("GROUP CONSUMER-ID HOST CLIENT-ID {titles}"));
    assert_eq!(members[1].matches(" orders:0,1").count(), 2, "{members:?}");
    let reset = groups("--reset-offsets --group billing --topic orders --to-latest --execute");
    assert!(reset[0].contains("can only be reset if the group 'billing' is inactive"), "{reset:?}");

    consumer.send_terminate().unwrap();
    assert!(consumer.wait().unwrap().success());
    assert_eq!(groups("--describe --group billing --verbose")[1], "billing orders 0 - 1 1 0 - - -");
    let plan =
        groups("--reset-offsets --group billing --group other --topic orders:0 --to-earliest --export");
    assert_eq!(plan, ["billing,orders,0,0", "other,orders,0,0"]);
    fs::write(cluster.home.path().join("plan"), "billing,orders,0,0\nother,orders,0,99\n").unwrap();
    let reset = groups("--reset-offsets --group billing --group other --from-file plan --execute");
    assert_eq!(reset[1..], ["billing orders 0 0", "other orders 0 1"]);
    rejected(&mut cluster.tool("kafka-consumer-groups.sh --delete"), "--group");
}

#[test]
fn kafka_configs_sets_and_describes_quotas_and_the_settings_of_all_groups() {
    let cluster = Cluster::start();
    let configs = |line: &str| done(&mut cluster.tool(&format!("kafka-configs.sh {line}")));
    for (entity, setting, changed, all, described) in [
        (
            "--user bob",
            "producer_byte_rate=1024",
            "config for user bob",
            "users",
            "Quota configs for user-principal 'bob' are producer_byte_rate=1024.0",
        ),
        (
            "--entity-type users --entity-default --entity-type clients --entity-name app",
            "consumer_byte_rate=10485760",
            "default config for users in the cluster",
            "users --entity-type clients",
            "Quota configs for the default user-principal, client-id 'app' are consumer_byte_rate=1.048576E7",
        ),
        (
            "--ip 192.0.2.1",
            "connection_creation_rate=9",
            "config for ip 192.0.2.1",
            "ips",
            "Quota configs for ip '192.0.2.1' are connection_creation_rate=9.0",
        ),
    ] {
        let said = configs(&format!("--alter {entity} --add-config {setting}"));
        assert_eq!(said, format!("Completed updating {changed}.\n"));
        wait_for(described, || configs(&format!("--describe --entity-type {all}")).trim_end() == described);
    }
    configs("--alter --user bob --delete-config producer_byte_rate");
    wait_for("the removal", || configs("--describe --user bob").is_empty());
    configs("--alter --group billing --add-config consumer.session.timeout.ms=50000");
    let expected = "Dynamic configs for group billing are:\n  consumer.session.timeout.ms=50000 ";
    wait_for(expected, || configs("--describe --entity-type groups").starts_with(expected));
    assert!(configs("--version").starts_with("4.4.0 "));
}
