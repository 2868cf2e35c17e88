//! `klamm user`.

use std::io::{self, Write};
use std::path::PathBuf;

use clap::Subcommand;
use klamm_client::{ApiError, ClientError, Secret, SecurityAdmin, UserDescription};
use klamm_protocol::ErrorCode;
use serde::Serialize;

use super::complain;
use crate::exit::{Exit, Failure};
use crate::input::text_file;
use crate::output::{Format, json, rows, say};
use crate::session::{ConnectArgs, FormatArgs, block_on};

/// What can be done with users.
#[derive(Debug, Subcommand)]
pub enum UserCommand {
    /// List the users that have a password in the metadata.
    List(ListArgs),
    /// Create a user, or change a user's password.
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
    /// Only show whether the user would be created or changed; no password is read.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    format: FormatArgs,
}

/// The users to delete.
#[derive(Debug, clap::Args)]
pub struct DeleteArgs {
    /// The user names.
    #[arg(required = true, value_name = "USER")]
    users: Vec<String>,
    /// Only check that they exist.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    format: FormatArgs,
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

/// A user that was changed or deleted, in JSON.
#[derive(Serialize)]
struct ChangeRow<'a> {
    user: &'a str,
    done: bool,
}

impl ChangeRow<'_> {
    fn print(&self, stdout: &mut impl Write, format: Format, outcome: &str) -> io::Result<()> {
        match format {
            Format::Json => json::line(stdout, self),
            Format::Table => writeln!(stdout, "{} {outcome}", self.user),
        }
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
    let password = text_file::first_line(file.map(PathBuf::as_path)).map_err(|source| match file {
        Some(path) => Failure::File { path: path.clone(), source },
        None => Failure::Input(source),
    })?;
    if password.is_empty() {
        return Err(Failure::Usage {
            message: "the password is empty".to_owned(),
            hint: "write it into the first line of standard input or of --password-file",
        });
    }
    Ok(Secret::new(password))
}

async fn exists(admin: SecurityAdmin<'_>, user: &str) -> Result<bool, ClientError> {
    Ok(admin.user(user).await?.is_some())
}

async fn set(args: &SetArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    if let Err(doubt) = klamm_client::access::check_user_name(&args.user) {
        say(&format!("warning: {doubt}; leave out User:, which only ACLs have"));
    }
    let password = if args.dry_run { None } else { Some(password(args.password_file.as_ref())?) };
    let admin = args.connect.admin().await?;
    let admin = SecurityAdmin::new(&admin);
    let outcome = match password {
        Some(password) => {
            let answer = admin.set_password(&args.user, &password).await;
            answer
                .map_err(|error| super::config::resource::rejected(&format!("user {}", args.user), error))?;
            "can log in"
        }
        None if exists(admin, &args.user).await? => "would get a new password",
        None => "would be created",
    };
    ChangeRow { user: &args.user, done: !args.dry_run }.print(stdout, args.format.format(), outcome)?;
    Ok(Exit::Done)
}

async fn delete(args: &DeleteArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let admin = args.connect.admin().await?;
    let admin = SecurityAdmin::new(&admin);
    let mut exit = Exit::Done;
    for user in &args.users {
        let outcome = if !args.dry_run {
            admin.delete_user(user).await.map(|()| "deleted")
        } else if exists(admin, user).await? {
            Ok("would be deleted")
        } else {
            Err(ApiError { code: ErrorCode::ResourceNotFound, message: None }.into())
        };
        match outcome {
            Ok(outcome) => {
                ChangeRow { user, done: !args.dry_run }.print(stdout, args.format.format(), outcome)?;
            }
            Err(ClientError::Api(error)) => {
                exit = exit.max(complain(&Failure::Rejected { subject: format!("user {user}"), error }));
            }
            Err(error) => return Err(error.into()),
        }
    }
    Ok(exit)
}
