//! A newcomer's mistake is answered at once, with one line for its cause and one for its fix.

use std::fs;
use std::os::unix::fs::symlink;

use klamm_tests::cluster::Cluster;
use klamm_tests::node_process::binary;
use tokio::process::Command;

use super::verbs::Verbs;
use crate::cluster::SECOND;

/// The arguments, the exit code, the cause, and a part of the fix.
const MISTAKES: [(&str, i32, &str, &str); 12] = [
    (
        "config get topic/nowhere",
        1,
        "topic nowhere does not exist (UNKNOWN_TOPIC_OR_PARTITION)",
        "klamm topic list",
    ),
    (
        "config diff topic/nowhere",
        1,
        "topic nowhere does not exist (UNKNOWN_TOPIC_OR_PARTITION)",
        "klamm topic list",
    ),
    ("why nowhere", 2, "topic nowhere does not exist", "klamm topic list"),
    ("why day-1-7", 2, "there is no partition day-1-7", "klamm topic describe"),
    ("topic create day-1", 1, "topic 'day-1' already exists (TOPIC_ALREADY_EXISTS)", "--if-not-exists"),
    ("group describe absent", 1, "group absent not found (GROUP_ID_NOT_FOUND)", "klamm group list"),
    ("config get topic/day-1 retension.ms", 2, "topic/day-1 has no setting retension.ms", "retention.ms?"),
    (
        "config set topic/day-1 retension.ms=1",
        1,
        "topic day-1: unknown setting retension.ms (INVALID_CONFIG)",
        "did you mean retention.ms?",
    ),
    (
        "topic create t -c retention.ms=6M",
        1,
        "topic t: retention.ms cannot be \"6M\" (INVALID_CONFIG)",
        "months and years must be written in days",
    ),
    ("topic list --command-config absent", 1, "absent does not exist", "check the path"),
    (
        "topic produce day-1 --value-encoding hex -v xy",
        2,
        "--value has no hexadecimal digits, two for each byte: \"xy\"",
        "encoding",
    ),
    (
        "topic consume day-1 --group g --from 3",
        2,
        "with --group, --from is beginning, end or a time",
        "reset-offsets",
    ),
];

pub(super) async fn each_mistake_has_a_cause_and_a_fix(cluster: &Cluster) {
    let verbs = Verbs::at(cluster, 1);
    verbs.rows("topic create day-1 --partitions 1").await;
    for subject in ["day-1", "day-1-0", "topic/day-1"] {
        assert!(verbs.rows(&format!("why {subject}")).await.is_empty(), "{subject}");
    }
    for (line, code, cause, fix) in MISTAKES {
        // A command that waited for its timeout would hang.
        let arguments: Vec<_> = line.split(' ').chain(["--timeout", "3600"]).collect();
        let output = tokio::time::timeout(120 * SECOND, verbs.run(&arguments)).await.expect(line);
        let error = String::from_utf8(output.stderr).unwrap();
        let [first, second] = error.lines().collect::<Vec<_>>()[..] else { panic!("{line}: {error}") };
        assert_eq!((output.status.code(), first), (Some(code), format!("klamm: {cause}").as_str()), "{line}");
        assert!(second.starts_with("  hint: ") && second.contains(fix), "{line}: {error}");
    }
    let dir = tempfile::tempdir().unwrap();
    let tool = dir.path().join("kafka-configs.sh");
    symlink(binary().unwrap(), &tool).unwrap();
    let patient = dir.path().join("client.properties");
    fs::write(&patient, "default.api.timeout.ms=3600000").unwrap();
    let mut command = Command::new(tool);
    command.args([
        "--describe",
        "--topic",
        "nowhere",
        "--bootstrap-server",
        &cluster.endpoint(1).to_string(),
    ]);
    let output = command.arg("--command-config").arg(patient).kill_on_drop(true).output();
    let output = tokio::time::timeout(120 * SECOND, output).await.unwrap().unwrap();
    assert!(output.stdout.starts_with(b"The topic 'nowhere' doesn't exist"), "{output:?}");

    let web = cluster.admin_endpoint(1).to_string();
    for (arguments, expected) in [
        (&["topic", "list", "--bootstrap-server", &web][..], "is a web server, not a broker"),
        (&["consume", "day-1"], "'topic consume'"),
        (&["server", "absent"], "absent does not exist; check the path"),
    ] {
        let output = Command::new(binary().unwrap()).args(arguments).output().await.unwrap();
        assert!(String::from_utf8_lossy(&output.stderr).contains(expected), "{output:?}");
    }
}
