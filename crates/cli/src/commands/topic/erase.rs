//! `klamm topic delete --permanently`.

use std::io::Write;

use klamm_client::{ClientError, Trash, TrashAdmin, loss};
use klamm_protocol::ErrorCode;
use klamm_types::TopicId;

use super::delete::{self, DeleteArgs};
use super::{complain, say, schema_topic, trash};
use crate::exit::{Exit, Failure};
use crate::session::block_on;

/// The topic that one name on the command line stands for.
struct Target {
    name: String,
    /// A deleted topic is erased only by its id. Otherwise a repeated command would erase the older topics
    /// of the name too.
    id: Option<TopicId>,
    exists: bool,
}

pub(super) fn run(args: &DeleteArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let Some(targets) = block_on(find_targets(args))? else {
        // Without a trash, every deletion is permanent.
        delete::confirm(args)?;
        return block_on(delete::run(args, None, stdout));
    };
    let found = targets.iter().filter(|target| target.id.is_some());
    let described: Vec<_> = found.map(Target::describe).collect();
    if !args.dry_run && !described.is_empty() {
        let question = format!("erase {} with all records? This cannot be undone", described.join(", "));
        args.confirm.confirm(
            &args.connect,
            &question,
            "erased records cannot be recovered; confirm with --yes",
        )?;
    }
    block_on(erase(args, &targets, stdout))
}

impl Target {
    fn describe(&self) -> String {
        if self.exists { self.name.clone() } else { format!("the deleted topic {}", self.name) }
    }
}

/// Returns `None` if the cluster has no trash.
async fn find_targets(args: &DeleteArgs) -> Result<Option<Vec<Target>>, Failure> {
    let admin = args.connect.admin().await?;
    let listed = match args.id {
        Some(_) => trash::load(&admin).await?,
        None => match TrashAdmin::new(admin.clone()).list().await? {
            Ok(listed) => listed,
            Err(_) => return Ok(None),
        },
    };
    let mut targets = Vec::new();
    for (name, described) in admin.describe_topics(&args.names).await? {
        let existing = match described {
            Ok(topic) => Some(TopicId::from(topic.topic_id)),
            Err(error) if error.code == ErrorCode::UnknownTopicOrPartition => None,
            Err(error) => return Err(Failure::Rejected { subject: format!("topic {name}"), error }),
        };
        targets.push(choose(name, existing, args.id, &listed));
    }
    let existing = targets.iter().filter(|target| target.exists).map(|target| target.name.clone());
    let existing: Vec<_> = existing.collect();
    for warning in loss::before_deletion(&admin, &existing).await {
        say(&warning);
    }
    schema_topic::warn(admin.cluster(), &existing).await?;
    Ok(Some(targets))
}

fn choose(name: String, existing: Option<TopicId>, wanted: Option<TopicId>, listed: &Trash) -> Target {
    let deleted = trash::named(listed, &name, wanted);
    if wanted.is_none() && !deleted.is_empty() {
        say(&format!("the deleted topics named {name} stay in the trash; --id ID erases one of them"));
    }
    let existing = existing.filter(|id| wanted.is_none_or(|wanted| wanted.is_same_topic(*id)));
    Target { name, id: existing.or(wanted.filter(|_| !deleted.is_empty())), exists: existing.is_some() }
}

async fn erase(args: &DeleteArgs, targets: &[Target], stdout: &mut impl Write) -> Result<Exit, Failure> {
    let trash = TrashAdmin::new(args.connect.admin().await?);
    let mut exit = Exit::Done;
    for Target { name, id, .. } in targets {
        let erased = match id {
            Some(_) if args.dry_run => Ok(()),
            Some(id) => trash.erase(name, *id).await,
            None if args.if_exists => {
                say(&format!("{name} does not exist"));
                continue;
            }
            None => {
                let message = format!("topic {name}: no such topic exists");
                exit = exit.max(complain(&Failure::Impossible { message, hint: trash::LIST_HINT }));
                continue;
            }
        };
        match erased {
            Ok(()) => delete::print(args, name, "erased", stdout)?,
            Err(ClientError::Api(error)) => {
                exit = exit.max(complain(&Failure::Rejected { subject: format!("topic {name}"), error }));
            }
            Err(error) => return Err(error.into()),
        }
    }
    Ok(exit)
}
