//! The page on queues: its worker is saved, its commands are run, and their output is the printed one.

use std::fs;

use klamm_tests::cluster::{Cluster, ClusterSpec};
use klamm_tests::skip;
use klamm_tests::tools::PythonEnvironment;

use crate::pages::Page;
use crate::plan::QUEUES;
use crate::shell::Shell;

#[tokio::test]
async fn the_worker_of_the_page_on_queues_prints_what_it_shows() {
    let python = PythonEnvironment::with("confluent-kafka", &["confluent-kafka==2.16.1"]);
    let Some(python) = skip::unless("the_worker_of_the_page_on_queues_prints_what_it_shows", python) else {
        return;
    };
    let python = python.command();
    let variables = python.get_envs().filter_map(|(name, value)| Some((name.display(), value?.display())));
    let variables: String = variables.map(|(name, value)| format!("{name}='{value}' ")).collect();
    let python = format!("{variables}'{}'", python.get_program().display());
    let cluster = Cluster::start(&ClusterSpec { nodes: 1, ..ClusterSpec::default() }).await.unwrap();
    let bootstrap = cluster.endpoint(1).to_string();
    let shell = Shell::new(&bootstrap);
    let page = Page::read(QUEUES);
    let mut compared = 0;
    for (language, block) in
        page.text.split("```").skip(1).step_by(2).filter_map(|block| block.split_once('\n'))
    {
        if language == "python" {
            assert!(block.contains("127.0.0.1:9092"), "the worker names another server");
            fs::write(shell.path().join("worker.py"), block.replace("127.0.0.1:9092", &bootstrap)).unwrap();
            continue;
        }
        for (command, printed) in block.split("$ ").skip(1).filter_map(|step| step.split_once('\n')) {
            let script = match command.strip_prefix("python ") {
                // The worker runs until the shell ends.
                Some(file) => format!(
                    ": > printed; {python} {file} > printed & set +x
                     until [ $(wc -l < printed) -ge {} ]; do kill -0 $!; sleep 0.05; done",
                    printed.lines().count()
                ),
                None => format!("{command} > printed"),
            };
            shell.run(&script, &[]).await.unwrap_or_else(|output| panic!("{output}"));
            if !printed.is_empty() {
                assert_eq!(fs::read_to_string(shell.path().join("printed")).unwrap(), printed, "{command}");
                compared += 1;
            }
        }
    }
    assert_eq!(compared, 4);
}
