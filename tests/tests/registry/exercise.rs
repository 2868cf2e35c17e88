//! The first exercise of the manual: its files are saved, its commands are run, and their output is the printed one.

use std::fs;
use std::process::Command;

use klamm_tests::node_process::binary;
use klamm_tests::{skip, tools};

use crate::clients::python;
use crate::harness::{one_node, start};
use crate::terminal::{Terminal, registry_url};

const PAGE: &str = "docs/develop/schemas.md";

#[tokio::test(flavor = "multi_thread")]
async fn the_first_exercise_prints_what_the_manual_shows() {
    let Some(python) = skip::unless("the_first_exercise_prints_what_the_manual_shows", python()) else {
        return;
    };
    let cluster = start(one_node()).await;
    let url = registry_url(&cluster, 1);
    let bootstrap = cluster.endpoint(1).to_string();
    let terminal = Terminal::new(&bootstrap);
    let page = fs::read_to_string(tools::workspace().join(PAGE)).unwrap();
    let parts: Vec<_> = page.split("```").collect();
    let mut refusals = 0;
    for [text, block] in parts.as_chunks::<2>().0 {
        let (language, block) = block.split_once('\n').unwrap();
        if let Some((_, name)) = text.trim_end().strip_suffix("`:").and_then(|text| text.rsplit_once('`')) {
            let file = block.replace("http://127.0.0.1:8081", &url).replace("127.0.0.1:9092", &bootstrap);
            assert!(!file.contains(":8081") && !file.contains(":9092"), "{name} names another server");
            terminal.save(name, file);
        }
        for step in block.split("$ ").skip(1).filter(|_| language == "console") {
            let (line, printed) = step.split_once('\n').unwrap();
            let words = words(line);
            let mut command = match words[0] {
                "python" => python.command(),
                "klamm" => Command::new(binary().unwrap()),
                other => panic!("{other} is not run"),
            };
            command.args(&words[1..]);
            let outcome = terminal.run(command, b"").await;
            let is_refused = printed.starts_with("refused") || printed.starts_with("not compatible");
            refusals += usize::from(is_refused);
            outcome.assert(is_refused.into(), &[]);
            let reason = if is_refused { outcome.stderr.as_str() } else { "" };
            let output = format!("{}{reason}", String::from_utf8_lossy(&outcome.stdout));
            assert!(printed.is_empty() || output == printed, "{line}\nprints\n{output}and not\n{printed}");
        }
    }
    assert_eq!(refusals, 2);
}

/// The words of a command, which may be in single quotes.
fn words(line: &str) -> Vec<&str> {
    let parts = line.split('\'').enumerate();
    parts
        .flat_map(|(at, part)| if at % 2 == 1 { vec![part] } else { part.split_whitespace().collect() })
        .collect()
}
