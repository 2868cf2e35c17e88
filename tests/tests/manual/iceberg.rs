//! The page on Iceberg: Apache's sink fills a table, and pyiceberg reads each record once after kills.

use std::fs;
use std::os::unix::fs::symlink;
use std::time::Duration;

use klamm_tests::cluster::wait_for;
use klamm_tests::hosts::Namespace;
use klamm_tests::skip;
use klamm_tests::tools::{Jars, ToolError, workspace};

use crate::manual::languages;
use crate::manual::pages::{Page, Step};
use crate::manual::walkthrough::{Server, Walkthrough};

/// The records that are written before each kill, and again after it.
const BATCH: usize = 500;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes, and fetches Iceberg"]
async fn the_iceberg_table_has_each_record_once_after_kills() {
    let page = Page::read("docs/develop/iceberg.md");
    let installed = skip::unless("the_iceberg_table_has_each_record_once_after_kills", install(&page));
    let Some((connect, sink)) = installed else { return };
    let Some(namespace) = Namespace::enter() else { return };
    let walk = Walkthrough::start(&namespace, &page, &[("/tmp/warehouse", "$HOME/warehouse")]).await;
    languages::install("python", &page, walk.home()).unwrap();
    fs::create_dir(walk.home().join("plugins")).unwrap();
    symlink(sink.directory(), walk.home().join("plugins/iceberg")).unwrap();
    let worker = start_worker(&walk, &connect, "worker-1").await;
    walk.follow().await;

    let mut sales = Sales { walk, last_id: 2 };
    sales.write_until_a_file_is_begun().await;
    drop(worker);
    sales.write().await;
    let _worker = start_worker(&sales.walk, &connect, "worker-2").await;
    sales.until_all_are_rows().await;
    for id in 1..=3 {
        sales.write_until_a_file_is_begun().await;
        sales.walk.kill_node(id);
        sales.write().await;
        sales.until_all_are_rows().await;
        sales.walk.restart_node(id).await;
    }
    // A record that the sink repeats late would come before the last of these.
    sales.write().await;
    sales.until_all_are_rows().await;
}

/// Returns the jars of Connect, and those that the page's own pom names.
fn install(page: &Page) -> Result<(Jars, Jars), ToolError> {
    let pom = page.steps().into_iter().find_map(|step| match step {
        Step::Save { name, text } if name == "pom.xml" => Some(text),
        _ => None,
    });
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("pom.xml");
    fs::write(&path, pom.unwrap()).unwrap();
    languages::pyiceberg()?;
    let connect = Jars::of_pom("connect", &workspace().join("tests/applications/connect/pom.xml"))?;
    Ok((connect, Jars::of_pom("iceberg", &path)?))
}

/// Does what `connect-distributed.sh` does.
async fn start_worker(walk: &Walkthrough, connect: &Jars, name: &str) -> Server {
    let options = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"];
    let mut command = connect.command_with(&options, "org.apache.kafka.connect.cli.ConnectDistributed");
    command.arg("worker.properties");
    let mut worker = walk.start_server(name, command);
    worker.until_it_logs("Kafka Connect started").await;
    worker.until_it_logs("Finished starting connectors and tasks").await;
    worker
}

/// The page's topic and table.
struct Sales {
    walk: Walkthrough,
    /// The page writes the ids 1 and 2, and the test counts on from there.
    last_id: usize,
}

impl Sales {
    async fn write(&mut self) {
        let first_id = self.last_id + 1;
        self.last_id += BATCH;
        let values = (first_id..=self.last_id).map(|id| format!(r#"{{"id": {id}, "item": "bun"}}"#));
        self.walk.produce("sales", values).await;
    }

    /// Returns while the sink has records in a file that it has not committed, unless a commit comes just then.
    async fn write_until_a_file_is_begun(&mut self) {
        let directory = self.walk.home().join("warehouse/shop/sales/data");
        let files = || fs::read_dir(&directory).unwrap().count();
        let before = files();
        self.write().await;
        let is_begun = async || if files() > before { Ok(()) } else { Err("no new file".to_owned()) };
        wait_for("the sink begins a file", Duration::from_secs(300), is_begun).await.unwrap();
    }

    async fn until_all_are_rows(&self) {
        let rows = (3..=self.last_id).map(|id| format!("{id} bun\n"));
        let expected: String = ["1 tea\n2 cake\n".to_owned()].into_iter().chain(rows).collect();
        self.walk.until_it_prints("python read.py", &expected).await;
    }
}
