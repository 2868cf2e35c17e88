//! `klamm context use`.

use std::io::Write;

use super::change::ChangeArgs;
use crate::exit::{Exit, Failure};
use crate::session::contexts::Contexts;

/// The context to select.
#[derive(Debug, clap::Args)]
pub struct UseArgs {
    /// The name of the context.
    #[arg(value_name = "NAME")]
    name: String,
    #[command(flatten)]
    change: ChangeArgs,
}

pub(super) fn run(args: &UseArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let mut contexts = Contexts::load()?;
    if !contexts.all.contains_key(&args.name) {
        return Err(Failure::unknown_context(&args.name));
    }
    contexts.current = Some(args.name.clone());
    args.change.finish(&contexts, stdout)
}
