//! `klamm mirror`.

use std::io;

use clap::Subcommand;
use klamm_mirror::Monitor;

use super::{conclude, flushed};
use crate::exit::Exit;
use crate::session::block_on;

mod back;
mod file;
mod items;
mod repair;
mod run;
mod status;
mod stop;
mod verify;

/// What can be done with a mirror.
#[derive(Debug, Subcommand)]
pub enum MirrorCommand {
    /// Copy records, topics, settings, ACLs, quotas and committed offsets into this cluster, until terminated.
    Run(run::RunArgs),
    /// Show the lag of each partition, and what is not copied. Exits with 1 if a topic, group or ACL cannot be copied.
    Status(status::StatusArgs),
    /// Read the records of both clusters and compare them. Exits with 1 if they differ, or if `status` would.
    Verify(verify::VerifyArgs),
    /// Delete the copy of a partition, and copy it again: all of it, or from a time or an offset. Also mirrors a topic again that was deleted after its cutover.
    Restart(repair::RestartArgs),
    /// Skip a batch that is corrupt at the source.
    Skip(repair::SkipArgs),
    /// Cut over: make mirrored topics writable, once they have caught up with the source.
    Stop(stop::StopArgs),
    /// Fail back: copy records written since the cutover to the source, exactly once, and set group offsets there.
    Back(back::BackArgs),
}

impl MirrorCommand {
    /// The value of `--admin`. The program serves it, since that needs the listener of a node.
    pub fn admin_address(&self) -> Option<&str> {
        match self {
            Self::Run(args) => args.admin.as_deref(),
            _ => None,
        }
    }

    /// Runs the command on the process's stdout and stderr. A copier writes its numbers to `monitor`.
    pub fn run(self, monitor: Monitor) -> Exit {
        let mut stdout = io::BufWriter::new(io::stdout().lock());
        let exit = conclude(match self {
            Self::Run(args) => block_on(run::run(&args, monitor, &mut stdout)),
            Self::Status(args) => block_on(status::run(&args, &mut stdout)),
            Self::Verify(args) => block_on(verify::run(&args, &mut stdout)),
            Self::Restart(args) => block_on(repair::restart(&args, &mut stdout)),
            Self::Skip(args) => block_on(repair::skip(&args, &mut stdout)),
            Self::Stop(args) => block_on(stop::run(&args, &mut stdout)),
            Self::Back(args) => block_on(back::run(&args, &mut stdout)),
        });
        flushed(exit, &mut stdout)
    }
}
