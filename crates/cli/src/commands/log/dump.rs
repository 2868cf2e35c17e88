//! `klamm log dump`: shows what files hold.

use std::io::Write;
use std::path::PathBuf;

use klamm_cli_records::dump::{DumpOptions, print_file};

use super::{complain, say};
use crate::exit::{Exit, Failure};
use crate::output::Format;

/// The files, and how to show them.
#[derive(Debug, clap::Args)]
pub struct DumpArgs {
    /// Files of a log: segments, indexes, producer snapshots, checkpoints.
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Show the records of batches (the default).
    #[arg(long, overrides_with = "no_records")]
    records: bool,
    /// Show batches only, without decompressing their records.
    #[arg(long)]
    no_records: bool,
    /// The output format. JSON is one object per line; the field `type` is its kind.
    #[arg(long, value_enum, default_value_t, value_name = "FORMAT")]
    output: Format,
    /// Short for --output json.
    #[arg(long, conflicts_with = "output")]
    json: bool,
}

pub(super) fn run(args: &DumpArgs, stdout: &mut impl Write) -> Exit {
    let is_json = args.output.or_json(args.json) == Format::Json;
    let options = DumpOptions { is_json, has_records: !args.no_records };
    let mut exit = Exit::Done;
    for path in &args.files {
        match print_file(stdout, path, options).map_err(Failure::from) {
            Ok(true) => {
                say(&format!(
                    "{} is corrupt: `klamm log verify` on its directory explains the corruption",
                    path.display()
                ));
                exit = exit.max(Exit::Failed);
            }
            Ok(false) => {}
            Err(failure) if failure.is_broken_pipe() => return Exit::Done,
            Err(failure) => exit = exit.max(complain(&failure)),
        }
    }
    exit
}
