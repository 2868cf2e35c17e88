//! Generates the list of differences in `docs/reference/differences.md`.

use std::fmt::Write as _;

use crate::kafka_tools::differences::DIFFERENCES;

/// The part's heading, and what follows it.
const HEADING: &str = "## Differences in tool output\n";
const NEXT_HEADING: &str = "\n## ";

/// The page with that part as the table of differences makes it.
pub(crate) fn with_differences(page: &str) -> String {
    let (before, after) = page.split_once(HEADING).expect("the page has a part for the tools");
    let after = after.find(NEXT_HEADING).map_or("", |at| after.get(at..).unwrap_or_default());
    let mut part = String::new();
    for difference in DIFFERENCES {
        // Writing to a string does not fail.
        let _ = writeln!(
            part,
            "| {} | {} | {} | {} |",
            cell(&difference.steps.split(' ').collect::<Vec<_>>()),
            cell(difference.kafka),
            cell(difference.klamm),
            difference.why
        );
    }
    format!("{before}{HEADING}{INTRODUCTION}{part}{after}")
}

const INTRODUCTION: &str = "
A test runs Kafka's tools (4.4.0) through the scripts in `tests/tests/kafka_tools`, and compares their output and
exit codes with a recording against Apache Kafka 4.4.0. These are all differences; the table is generated from `differences.rs` in that folder.
Ports, ids, times, sizes, speeds and the order of groups and members are not compared. `*` stands for any text, and `! ` marks a line of standard error.

| step | only against Kafka | only here | why |
|---|---|---|---|
";

/// Lines as code, one below the other.
fn cell(lines: &[&str]) -> String {
    let shown = lines.iter().map(|line| {
        let line = line.trim().replace('\t', " ").replace('|', "\\|");
        format!("`{line}`")
    });
    shown.collect::<Vec<_>>().join("<br>")
}
