//! `klamm user`.

use std::io::{self, BufRead as _, Write};
use std::path::PathBuf;

use clap::Subcommand;
use klamm_client::{ClientError, Secret, SecurityAdmin, UserDescription};
use serde::Serialize;

use super::complain;
use crate::exit::{Exit, Failure};
use crate::output::rows;
use crate::session::{ConnectArgs, FormatArgs, block_on};

/// What can be done with users.
#[derive(Debug, Subcommand)]
pub enum UserCommand {
    /// List the users that have a password in the metadata.
    List(ListArgs),
    /// Create a user, or change the password of one.
    Set(SetArgs),
    /// Delete users. Their open connections are no longer served.
    Delete(DeleteArgs),
}

/// How to list.
#[derive(Debug, clap::Args)]
pub struct ListArgs {
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    format: FormatArgs,
}

/// The user, and where the password comes from.
#[derive(Debug, clap::Args)]
pub struct SetArgs {
    /// The name to log in with.
    #[arg(value_name = "USER")]
    user: String,
    /// A file whose first line is the password. Default: standard input.
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    #[command(flatten)]
    connect: ConnectArgs,
}

/// The users to delete.
#[derive(Debug, clap::Args)]
pub struct DeleteArgs {
    /// Their names.
    #[arg(required = true, value_name = "USER")]
    users: Vec<String>,
    #[command(flatten)]
    connect: ConnectArgs,
}

/// A user, in JSON.
#[derive(Serialize)]
struct UserRow {
    user: String,
    mechanisms: Vec<&'static str>,
}

impl UserRow {
    fn new(user: UserDescription) -> Self {
        let mechanisms = user.mechanisms.iter().map(|mechanism| mechanism.name()).collect();
        Self { user: user.name, mechanisms }
    }
}

impl UserCommand {
    pub(super) fn run(self, stdout: &mut impl Write) -> Result<Exit, Failure> {
        match self {
            Self::List(args) => block_on(list(&args, stdout)),
            Self::Set(args) => block_on(set(&args, stdout)),
            Self::Delete(args) => block_on(delete(&args, stdout)),
        }
    }
}

async fn list(args: &ListArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let admin = args.connect.admin().await?;
    let users = SecurityAdmin::new(&admin).list_users().await?;
    let cells = |row: &UserRow| [row.user.clone(), row.mechanisms.join(",")];
    rows::print(
        stdout,
        args.format.format(),
        users.into_iter().map(UserRow::new),
        (["USER", "MECHANISMS"], cells),
    )?;
    Ok(Exit::Done)
}

/// The first line of a file or of standard input.
fn password(file: Option<&PathBuf>) -> Result<Secret, Failure> {
    let mut line = String::new();
    match file {
        Some(path) => {
            let failed = |source| Failure::File { path: path.clone(), source };
            io::BufReader::new(std::fs::File::open(path).map_err(failed)?)
                .read_line(&mut line)
                .map_err(failed)?;
        }
        None => _ = io::stdin().lock().read_line(&mut line).map_err(Failure::Input)?,
    }
    let password = line.trim_end_matches(['\r', '\n']);
    if password.is_empty() {
        return Err(Failure::Usage {
            message: "the password is empty".to_owned(),
            hint: "write it into the first line of standard input or of --password-file",
        });
    }
    Ok(Secret::new(password))
}

async fn set(args: &SetArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let password = password(args.password_file.as_ref())?;
    let admin = args.connect.admin().await?;
    let answer = SecurityAdmin::new(&admin).set_password(&args.user, &password).await;
    answer.map_err(|error| super::config::resource::refused(&format!("user {}", args.user), error))?;
    writeln!(stdout, "{} can log in", args.user)?;
    Ok(Exit::Done)
}

async fn delete(args: &DeleteArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let admin = args.connect.admin().await?;
    let mut exit = Exit::Done;
    for user in &args.users {
        match SecurityAdmin::new(&admin).delete_user(user).await {
            Ok(()) => writeln!(stdout, "{user} deleted")?,
            Err(ClientError::Api(error)) => {
                exit = exit.max(complain(&Failure::Refused { subject: format!("user {user}"), error }));
            }
            Err(error) => return Err(error.into()),
        }
    }
    Ok(exit)
}
