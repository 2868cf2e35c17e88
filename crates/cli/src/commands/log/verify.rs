//! `klamm log verify`: checks a directory.

use std::io::Write;
use std::path::PathBuf;

use klamm_log::fs::RealFs;
use klamm_log::inspect::{VerifyReport, verify};

use super::{conclude, say};
use crate::exit::{Exit, Failure};
use crate::output::{Format, json, table};

/// The directory, and how to report.
#[derive(Debug, clap::Args)]
pub struct VerifyArgs {
    /// The directory of one partition, such as `data/orders-0`, or a log directory with many.
    #[arg(value_name = "DIR")]
    dir: PathBuf,
    /// The output format. JSON is one object on one line.
    #[arg(long, value_enum, default_value_t, value_name = "FORMAT")]
    output: Format,
    /// Short for --output json.
    #[arg(long, conflicts_with = "output")]
    json: bool,
}

pub(super) fn run(args: &VerifyArgs, stdout: &mut impl Write) -> Exit {
    conclude(show(args, stdout))
}

fn show(args: &VerifyArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let report: VerifyReport = verify(&RealFs, &args.dir)?;
    let written = match args.output.or_json(args.json) {
        Format::Table => table::report(stdout, &args.dir, &report),
        Format::Json => json::report(stdout, &args.dir, &report),
    };
    let exit = if report.is_sound() { Exit::Done } else { Exit::Failed };
    match written.map_err(Failure::from) {
        // The result is the exit code, even if stdout is closed.
        Err(failure) if !failure.is_broken_pipe() => return Err(failure),
        _ => {}
    }
    if exit == Exit::Failed {
        let dir = args.dir.display();
        say(&format!(
            "{dir} is corrupt ({} errors): see the report for details and what to do",
            report.errors
        ));
    }
    Ok(exit)
}
