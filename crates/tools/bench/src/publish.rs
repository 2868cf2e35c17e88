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

use self::plan::{RUNS, TABLES};
use self::samples::Samples;
use crate::{load, machine};

const SAMPLES_DIRECTORY: &str = "target/published";

pub(crate) fn run() -> anyhow::Result<()> {
    let root = tools::workspace();
    let program = node_process::binary()?;
    let checksum = crc32c::crc32c(&fs::read(&program).with_context(|| program.display().to_string())?);
    let mut samples = Samples::default();
    for arguments in RUNS {
        let path = measure(&root.join(SAMPLES_DIRECTORY), checksum, arguments)?;
        samples.add(&fs::read_to_string(&path)?).with_context(|| path.display().to_string())?;
    }
    let caption = caption(&program)?;
    for table in TABLES {
        let cells = table.cells(&samples).with_context(|| {
            format!("table {} (to repeat a run, delete its file in {SAMPLES_DIRECTORY})", table.name)
        })?;
        let path = root.join(table.page);
        let body = if table.is_chart {
            let file = format!("{}.svg", table.name);
            fs::write(path.with_file_name(&file), chart::draw(table, &cells)?)?;
            format!("![{}]({file})\n", table.title)
        } else {
            table.markdown(&cells)
        };
        let page = replace_block(&fs::read_to_string(&path)?, table.name, &format!("{body}\n{caption}\n"));
        fs::write(&path, page.with_context(|| table.page)?)?;
    }
    Ok(())
}

/// Returns the file with the samples of a run. A run that this program has already completed is not repeated.
fn measure(directory: &Path, program_checksum: u32, arguments: &[&str]) -> anyhow::Result<PathBuf> {
    let key = crc32c::crc32c_append(program_checksum, arguments.join(" ").as_bytes());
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
    let output = String::from_utf8(Command::new(program).arg("--version").output()?.stdout)?;
    let version = output.trim().strip_prefix("klamm ").context("the program prints no version")?;
    let cores = std::thread::available_parallelism()?;
    let memory_gib = machine::meminfo_kib("MemTotal")?.div_ceil(1 << 20);
    Ok(format!(
        "*Klamm {version} and Kafka {}, with their clients on {cores} cores ({}) and {memory_gib} GiB. \
         Each figure is the median of its passes, with their range in parentheses.*",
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
