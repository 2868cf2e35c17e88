//! Generates `differences.md` in this folder.

use std::fmt::Write as _;

use crate::kafka_tools::differences::DIFFERENCES;

const HEAD: &str = "\
# Differences in tool output

This test runs Kafka's tools (4.4.0) against Klamm, and compares their output and exit codes with a recording against Apache Kafka 4.4.0.
These are all differences; the page is generated from `differences.rs`.
Ports, ids, times, sizes, speeds and the order of groups and members are not compared. `*` stands for any text, and `! ` marks a line of standard error.

| step | only against Kafka | only here | why |
|---|---|---|---|
";

/// The table of differences as Markdown.
pub(crate) fn differences() -> String {
    let mut page = HEAD.to_owned();
    for difference in DIFFERENCES {
        // Writing to a string does not fail.
        let _ = writeln!(
            page,
            "| {} | {} | {} | {} |",
            cell(&difference.steps.split(' ').collect::<Vec<_>>()),
            cell(difference.kafka),
            cell(difference.klamm),
            difference.why
        );
    }
    page
}

/// Lines as code, one below the other.
fn cell(lines: &[&str]) -> String {
    let shown = lines.iter().map(|line| {
        let line = line.trim().replace('\t', " ").replace('|', "\\|");
        format!("`{line}`")
    });
    shown.collect::<Vec<_>>().join("<br>")
}
