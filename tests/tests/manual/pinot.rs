//! The manual's example for Pinot: its plug-in fills a table, and queries count each record once while nodes are killed.

use klamm_tests::hosts::Namespace;
use klamm_tests::skip;
use klamm_tests::tools::{self, Jars, JavaProgram, ToolError};

use crate::manual::pages::Page;
use crate::manual::walkthrough::Walkthrough;

/// The records that are written before each kill, and again after it.
const BATCH: usize = 500;
/// Small segments make Pinot start new consumers while a node is down.
const SMALL_SEGMENTS: (&str, &str) = (r#"rows": "100000""#, r#"rows": "600""#);
/// What Pinot needs of Java.
const JAVA_OPTIONS: &str = "--add-opens=java.base/java.lang=ALL-UNNAMED --add-opens=java.base/java.nio=ALL-UNNAMED \
                            --add-opens=java.base/sun.nio.ch=ALL-UNNAMED";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes, and fetches Pinot"]
async fn the_pinot_table_has_each_record_once_after_kills() {
    let Some(program) = skip::unless("the_pinot_table_has_each_record_once_after_kills", install()) else {
        return;
    };
    let Some(namespace) = Namespace::enter() else { return };
    let mut walk =
        Walkthrough::start(&namespace, &Page::read("docs/develop/frameworks.md"), &[SMALL_SEGMENTS]).await;
    let mut command = program.command();
    command.env("JDK_JAVA_OPTIONS", JAVA_OPTIONS).arg(walk.home());
    let mut pinot = walk.start_server("pinot", command);
    pinot.until_it_logs("Pinot is ready").await;
    walk.follow().await;

    // The page has written the ids 1 to 3.
    let mut last_id = 3;
    for id in 1..=3 {
        write(&walk, &mut last_id).await;
        walk.kill_node(id);
        write(&walk, &mut last_id).await;
        until_all_are_rows(&walk, last_id).await;
        walk.restart_node(id).await;
    }
    // A record that Pinot repeats late would come before the last of these.
    write(&walk, &mut last_id).await;
    until_all_are_rows(&walk, last_id).await;
    let segments = "curl -sSf http://127.0.0.1:9000/segments/views | jq '.[0].REALTIME | length'";
    let segments: usize = walk.output_of(segments).await.unwrap().trim().parse().unwrap();
    assert!(segments > 10, "the table has only {segments} segments");
}

fn install() -> Result<JavaProgram, ToolError> {
    tools::on_path("jq")?;
    let sources = tools::workspace().join("tests/applications/pinot");
    JavaProgram::compile(Jars::of_pom("pinot", &sources.join("pom.xml"))?, &sources.join("PinotCluster.java"))
}

async fn write(walk: &Walkthrough, last_id: &mut usize) {
    let first_id = *last_id + 1;
    *last_id += BATCH;
    let view = |id| format!(r#"{{"id": {id}, "page": "home", "viewed": 1767225600000}}"#);
    walk.produce("views", (first_id..=*last_id).map(view)).await;
}

/// Waits until the table has as many rows, and as many different ids, as were written.
async fn until_all_are_rows(walk: &Walkthrough, count: usize) {
    let query = r#"curl -sSf --json '{"sql": "SELECT COUNT(*), DISTINCTCOUNT(id) FROM views"}' \
                   http://127.0.0.1:8099/query/sql | jq -c .resultTable.rows"#;
    walk.until_it_prints(query, &format!("[[{count},{count}]]\n")).await;
}
