//! Asks before what cannot be undone. Each question follows a line that names the cluster.

use std::io::{self, BufRead as _, IsTerminal as _, Write as _};

use crate::exit::Failure;
use crate::output::columns::printable;
use crate::session::ConnectArgs;

/// Lets a command continue without asking for confirmation.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct ConfirmArgs {
    /// Do not ask for confirmation.
    #[arg(long, short)]
    yes: bool,
}

impl ConfirmArgs {
    /// For the commands of other crates. The error is the line to print.
    pub fn ask(self, cluster_id: &str, question: &str) -> Result<(), String> {
        self.confirm_for(&format!("cluster: {cluster_id}"), question, "")
            .map_err(|failure| format!("{failure}; confirm with --yes"))
    }

    /// Whether the command may go on, by `--yes` or by an answer on the terminal.
    pub(crate) fn is_possible(self) -> bool {
        self.yes || io::stdin().is_terminal()
    }

    /// Like [`Self::confirm`], but goes on if there is no terminal. This is for the commands that scripts
    /// run without `--yes`. A script that redirects standard error would wait at a question that it hides.
    pub(crate) fn confirm_on_terminal(self, connect: &ConnectArgs, question: &str) -> Result<(), Failure> {
        let is_attended = io::stdin().is_terminal() && io::stderr().is_terminal();
        if is_attended { self.confirm(connect, question, "--yes skips the question") } else { Ok(()) }
    }

    /// Asks for confirmation on the terminal.
    ///
    /// # Errors
    /// The answer is not yes, or there is no terminal.
    pub(crate) fn confirm(
        self,
        connect: &ConnectArgs,
        question: &str,
        hint: &'static str,
    ) -> Result<(), Failure> {
        self.confirm_for(&format!("cluster: {}", connect.target()?), question, hint)
    }

    /// Like [`Self::confirm`], for a change elsewhere than on the command's brokers. `place` is the line that names it.
    pub(crate) fn confirm_for(self, place: &str, question: &str, hint: &'static str) -> Result<(), Failure> {
        if self.yes {
            return Ok(());
        }
        let reject = |message: &str| Failure::Usage { message: message.to_owned(), hint };
        if !io::stdin().is_terminal() {
            return Err(reject("this needs a confirmation, and there is no terminal"));
        }
        // A prompt that cannot be shown is answered with no.
        let _ = write!(io::stderr(), "{}\n{question} [y/N] ", printable(place));
        let mut answer = String::new();
        io::stdin().lock().read_line(&mut answer)?;
        if matches!(answer.trim(), "y" | "Y" | "yes") { Ok(()) } else { Err(reject("nothing was changed")) }
    }
}
