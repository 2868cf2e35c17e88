//! `klamm context remove`.

use std::io::Write;

use super::change::ChangeArgs;
use crate::exit::{Exit, Failure};
use crate::session::contexts::Contexts;

/// The context to remove.
#[derive(Debug, clap::Args)]
pub struct RemoveArgs {
    /// The name of the context.
    #[arg(value_name = "NAME")]
    name: String,
    #[command(flatten)]
    change: ChangeArgs,
}

pub(super) fn run(args: &RemoveArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let mut contexts = Contexts::load()?;
    if contexts.all.remove(&args.name).is_none() {
        return Err(Failure::unknown_context(&args.name));
    }
    contexts.current.take_if(|current| *current == args.name);
    args.change.finish(&contexts, stdout)
}
