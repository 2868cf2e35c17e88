//! What the commands that change contexts share.

use std::io::Write;

use super::list;
use crate::exit::{Exit, Failure};
use crate::output::Format;
use crate::session::FormatArgs;
use crate::session::contexts::Contexts;
use crate::session::target::Target;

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
    pub(super) fn finish(&self, contexts: &Contexts, stdout: &mut impl Write) -> Result<Exit, Failure> {
        if !self.dry_run {
            contexts.save()?;
        }
        let target = Target::of_environment(|| Ok(contexts.clone()))?;
        let format = self.format.format();
        if self.dry_run || format == Format::Json {
            list::print(contexts, &target, format, stdout)?;
        }
        list::warn_of_variables(contexts, &target);
        Ok(Exit::Done)
    }
}
