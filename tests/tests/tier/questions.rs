//! Commands that say how many records a change deletes, and ask on a terminal.

use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Stdio};

use klamm_client::OffsetSpec;
use klamm_tests::cluster::Cluster;
use klamm_tests::node_process::binary;
use klamm_tests::stores::TestStore;
use klamm_tests::{setup, skip, tools};

use crate::tier::nodes;
use crate::tier::topic::{Topic, until};

/// Runs a command without a terminal, and returns its standard error. It must succeed.
fn in_a_script(cluster: &Cluster, line: &str) -> String {
    let mut command = Command::new(binary().unwrap());
    command.args(line.split(' ')).env("KLAMM_BOOTSTRAP_SERVER", setup::bootstrap(cluster));
    let output = command.output().unwrap();
    assert!(output.status.success(), "{line}: {output:?}");
    String::from_utf8(output.stderr).unwrap()
}

/// Runs a command on the terminal of the program `script`. Returns the exit code and all that it has shown.
fn on_a_terminal(script: &Path, cluster: &Cluster, line: &str, typed: &str) -> (Option<i32>, String) {
    let mut command = Command::new(script);
    command.args(["--quiet", "--return", "--command", &format!("\"$KLAMM_BIN\" {line}"), "/dev/null"]);
    command.env("KLAMM_BIN", binary().unwrap()).env("KLAMM_BOOTSTRAP_SERVER", setup::bootstrap(cluster));
    let mut child =
        command.env("SHELL", "/bin/sh").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let mut keyboard = child.stdin.take().unwrap();
    keyboard.write_all(typed.as_bytes()).unwrap();
    let output = child.wait_with_output().unwrap();
    (output.status.code(), String::from_utf8(output.stdout).unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_that_deletes_records_is_counted_and_needs_a_yes_on_a_terminal() {
    let Some(script) = skip::unless("a_change_that_deletes_records", tools::on_path("script")) else {
        return;
    };
    let store = TestStore::directory().unwrap();
    let spec = nodes(2, &store)
        .with_long_timeouts()
        .with("log.retention.minutes", "4")
        .with("klamm.trash.retention.ms", "86400000");
    let cluster = Cluster::start(&spec).await.unwrap();
    let settings =
        [("remote.storage.enable", "true"), ("retention.ms", "-1"), ("local.retention.bytes", "1")];
    let tiered = Topic::create(&cluster, &store, "tiered", &settings).await;
    tiered.produce(0..12).await;
    tiered.until_offset(OffsetSpec::EarliestLocal, 10).await;
    tiered.set(&[("remote.log.delete.on.disable", "true")]).await;
    Topic::create(&cluster, &store, "plain", &[]).await.produce(0..4).await;
    Topic::create(&cluster, &store, "gone", &[]).await.produce(0..1).await;
    assert!(in_a_script(&cluster, "topic delete gone --yes").contains("this deletes 1 record of gone"));

    for (line, warning) in [
        (
            "topic alter tiered --unset remote.storage.enable",
            "10 records of tiered: those that only the object",
        ),
        ("topic alter tiered -c retention.bytes=650000", "about 6 records of tiered"),
        (
            "config unset topic/tiered retention.ms",
            "up to 12 records of tiered: those that exceed retention.ms",
        ),
        ("config set topic/plain cleanup.policy+=compact", "up to 4 records of plain: all but the newest"),
        ("config set brokers log.retention.ms=1000", "up to 4 records of plain"),
        ("config set brokers log.retention.bytes=0", "about 4 records of plain"),
        ("topic delete tiered", "12 records of tiered: all that it has"),
        ("topic delete plain --permanently", "4 records of plain"),
        (
            "config set brokers klamm.trash.retention.ms=0",
            "all records of deleted topics that could still come back: gone",
        ),
    ] {
        let (code, shown) = on_a_terminal(&script, &cluster, line, "n\n");
        assert!(
            shown.contains(&format!("this deletes {warning}")) && shown.contains("[y/N]"),
            "{line}: {shown}"
        );
        let named = format!("cluster: {} (KLAMM_BOOTSTRAP_SERVER)", setup::bootstrap(&cluster));
        assert!(shown.contains(&named), "{line}: {shown}");
        assert_eq!(code, Some(2), "{line}: {shown}");
    }
    tiered.assert_has(0..12).await;
    for harmless in
        ["topic alter tiered -c retention.ms=86400000", "topic alter plain -c retention.ms=1 --dry-run"]
    {
        let (code, shown) = on_a_terminal(&script, &cluster, harmless, "");
        assert!(code == Some(0) && !shown.contains("[y/N]"), "{harmless}: {shown}");
    }
    // The value of the other broker holds once both have it.
    in_a_script(&cluster, "config set broker/1 log.retention.ms=200000");
    let get = "config get broker/1 log.retention.ms";
    until("the setting", async || on_a_terminal(&script, &cluster, get, "").1.contains("200000")).await;
    let warning = in_a_script(&cluster, "config set broker/2 log.retention.ms=200000 --dry-run");
    assert!(warning.contains("this deletes up to 4 records of plain"), "{warning}");
    let (code, shown) = on_a_terminal(&script, &cluster, "topic alter plain -c retention.ms=200000", "y\n");
    assert!(code == Some(0) && shown.contains("retention.ms set: 200000"), "{shown}");
    let warning = in_a_script(&cluster, "topic alter tiered -c remote.storage.enable=false");
    assert!(warning.contains("this deletes 10 records of tiered"), "{warning}");
    tiered.until_offset(OffsetSpec::Earliest, 10).await;
}
