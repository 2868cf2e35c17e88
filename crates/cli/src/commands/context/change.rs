//! What the commands that change contexts share.

use std::io::Write;

use super::list;
use crate::exit::{Exit, Failure};
use crate::output::Format;
use crate::session::FormatArgs;
use crate::session::contexts::Contexts;

#[derive(Debug, clap::Args)]
pub(super) struct ChangeArgs {
    /// Only show the resulting contexts; change nothing.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    format: FormatArgs,
}

impl ChangeArgs {
    /// Saves the changed contexts. A dry run and JSON output list them.
    pub(super) fn finish(&self, contexts: Contexts, stdout: &mut impl Write) -> Result<Exit, Failure> {
        if !self.dry_run {
            contexts.save()?;
        }
        match self.format.format() {
            Format::Table if !self.dry_run => Ok(Exit::Done),
            format => list::print(contexts, format, stdout),
        }
    }
}
