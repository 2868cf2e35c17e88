//! `publish`: measures the figures of the README and the manual, and writes their tables.

mod chart;
mod plan;
mod samples;
mod table;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};
use klamm_tests::{node_process, tools};

use self::plan::{PERFORMANCE, README, RUNS, TABLES};
use self::samples::Samples;
use crate::{load, machine};

const SAMPLES_DIRECTORY: &str = "target/published";

pub(crate) fn run() -> anyhow::Result<()> {
    let root = tools::workspace();
    let program = node_process::binary()?;
    ensure_committed(root)?;
    let caption = caption(&program)?;
    // Samples are reused only for the program, the versions and the hardware that they were measured with.
    let checksum = crc32c::crc32c(&fs::read(&program).with_context(|| program.display().to_string())?);
    let setup = crc32c::crc32c_append(checksum, caption.as_bytes());
    let mut samples = Samples::default();
    for arguments in RUNS {
        let path = measure(&root.join(SAMPLES_DIRECTORY), setup, arguments)?;
        samples.add(&fs::read_to_string(&path)?).with_context(|| path.display().to_string())?;
    }
    // No page changes unless all tables are complete.
    let cells = TABLES.iter().map(|table| {
        table.cells(&samples).with_context(|| {
            format!("table {} (to repeat a run, delete its file in {SAMPLES_DIRECTORY})", table.name)
        })
    });
    for (table, cells) in TABLES.iter().zip(cells.collect::<anyhow::Result<Vec<_>>>()?) {
        let path = root.join(table.page);
        let body = if table.is_chart {
            let file = format!("{}.svg", table.name);
            fs::write(path.with_file_name(&file), chart::draw(table, &cells)?)?;
            format!("![{}]({file})\n", table.title)
        } else {
            table.markdown(&cells)
        };
        let text = if table.page == README { format!("{body}\n{caption}\n") } else { body };
        write_block(&path, table.name, &text)?;
    }
    // The manual's page has the caption once, for all its tables.
    write_block(&root.join(PERFORMANCE), "setup", &format!("{caption}\n"))
}

fn write_block(path: &Path, name: &str, text: &str) -> anyhow::Result<()> {
    let page = replace_block(&fs::read_to_string(path)?, name, text);
    fs::write(path, page.with_context(|| path.display().to_string())?)?;
    Ok(())
}

/// The caption names a commit, so only the pages and the code that lays out their tables may differ from it.
fn ensure_committed(root: &Path) -> anyhow::Result<()> {
    let may_differ = [":!README.md", ":!docs", ":!crates/tools/bench/src/publish"];
    let mut git = Command::new("git");
    git.current_dir(root).args(["status", "--short", "--untracked-files=no", "--"]).args(may_differ);
    let changes = stdout_of(&mut git)?;
    ensure!(changes.is_empty(), "commit these changes before you publish:\n{changes}");
    Ok(())
}

fn stdout_of(command: &mut Command) -> anyhow::Result<String> {
    let output = command.output().with_context(|| format!("{command:?}"))?;
    ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

/// Returns the file with the samples of a run. A run that was completed with this setup is not repeated.
fn measure(directory: &Path, setup: u32, arguments: &[&str]) -> anyhow::Result<PathBuf> {
    let key = crc32c::crc32c_append(setup, arguments.join(" ").as_bytes());
    let path = directory.join(format!("{key:08x}.jsonl"));
    println!("{}: {}", path.display(), arguments.join(" "));
    if !path.exists() {
        let partial = path.with_extension("partial");
        fs::create_dir_all(directory)?;
        fs::write(&partial, "")?;
        let status =
            Command::new(std::env::current_exe()?).args(arguments).arg("--samples").arg(&partial).status()?;
        ensure!(status.success(), "the run has failed ({status}); `publish` resumes with it");
        fs::rename(partial, &path)?;
    }
    Ok(path)
}

fn caption(program: &Path) -> anyhow::Result<String> {
    let output = stdout_of(Command::new(program).arg("--version"))?;
    let commit = output.split(['(', ')']).nth(1).context("the program prints no commit")?;
    let java = stdout_of(Command::new(tools::java()?).arg("--version"))?;
    let java = java.split_whitespace().nth(1).context("java prints no version")?;
    let cores = std::thread::available_parallelism()?;
    let memory_gib = machine::meminfo_kib("MemTotal")?.div_ceil(1 << 20);
    Ok(format!(
        "*Klamm at commit {commit} and Kafka {} on Java {java}, with their clients on {cores} cores ({}) and \
         {memory_gib} GiB. Each figure is the median of its passes, with their range in parentheses.*",
        load::kafka_version()?,
        machine::processor_name()?
    ))
}

/// Replaces the text between the markers of the table `name`.
fn replace_block(page: &str, name: &str, text: &str) -> anyhow::Result<String> {
    let start = format!("<!-- published: {name} -->\n");
    let end = "<!-- end of the published table -->\n";
    let (before, rest) = page.split_once(&start).with_context(|| format!("no marker {}", start.trim()))?;
    let (old, after) = rest.split_once(end).with_context(|| format!("the table {name} has no end"))?;
    ensure!(!old.contains("<!--"), "the table {name} has no end");
    Ok(format!("{before}{start}\n{text}\n{end}{after}"))
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;

    #[test]
    fn only_the_named_block_is_replaced() {
        let end = "<!-- end of the published table -->\n";
        let page = |text: &str| {
            format!("a\n<!-- published: one -->\nold\n{end}b\n<!-- published: two -->\n{text}{end}c\n")
        };
        assert_eq!(replace_block(&page("old\n"), "two", "new\n").unwrap(), page("\nnew\n\n"));
        let error = |page: &str, name| replace_block(page, name, "").unwrap_err().to_string();
        assert_eq!(error(&page(""), "three"), "no marker <!-- published: three -->");
        assert_eq!(error(&page("").replacen(end, "", 1), "one"), "the table one has no end");
    }

    #[test]
    fn only_pages_may_have_uncommitted_changes() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path();
        let git =
            |line: &str| stdout_of(Command::new("git").current_dir(root).args(line.split(' '))).unwrap();
        git("init");
        for (file, is_allowed) in [("README.md", true), ("Cargo.lock", false)] {
            fs::write(root.join(file), "changed").unwrap();
            git("add .");
            assert_eq!(ensure_committed(root).is_ok(), is_allowed, "{file}");
        }
    }

    #[test]
    fn each_run_parses_and_each_table_has_a_place() {
        for arguments in RUNS {
            crate::Arguments::try_parse_from([&["klamm-bench"], *arguments].concat()).unwrap();
        }
        for table in TABLES {
            let page = fs::read_to_string(tools::workspace().join(table.page)).unwrap();
            replace_block(&page, table.name, "").unwrap();
        }
    }
}
