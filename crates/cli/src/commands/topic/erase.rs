//! `klamm topic delete --permanently`.

use std::io::Write;

use klamm_client::{Admin, ClientError, Trash, TrashAdmin, loss};
use klamm_protocol::ErrorCode;
use klamm_types::TopicId;

use super::delete::{self, DeleteArgs};
use super::{complain, say, schema_topic, trash};
use crate::exit::{Exit, Failure};
use crate::session::block_on;

/// The topics that one name on the command line stands for.
struct Target {
    name: String,
    /// The topic that exists, or else the deleted ones. An existing topic is never erased together with them.
    ids: Vec<TopicId>,
    exists: bool,
}

pub(super) fn run(args: &DeleteArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let Some(targets) = block_on(find_targets(args))? else {
        // Without a trash, every deletion is permanent.
        delete::confirm(args)?;
        return block_on(delete::run(args, stdout));
    };
    let found = targets.iter().filter(|target| !target.ids.is_empty());
    let described: Vec<_> = found.map(Target::describe).collect();
    if !args.dry_run && !described.is_empty() {
        let question = format!("erase {} with all records? This cannot be undone", described.join(", "));
        args.confirm.confirm(&question, "erased records cannot be recovered; confirm with --yes")?;
    }
    block_on(erase(args, &targets, stdout))
}

impl Target {
    fn describe(&self) -> String {
        match self.ids.len() {
            _ if self.exists => self.name.clone(),
            1 => format!("the deleted topic {}", self.name),
            count => format!("the {count} deleted topics named {}", self.name),
        }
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
    let deleted: Vec<_> = trash::named(listed, &name, wanted).iter().map(|topic| topic.id).collect();
    match existing.filter(|id| wanted.is_none_or(|wanted| wanted == *id)) {
        Some(id) => {
            if !deleted.is_empty() {
                say(&format!(
                    "this erases the {name} that exists, and no deleted one; --id ID erases one of those"
                ));
            }
            Target { name, ids: vec![id], exists: true }
        }
        None => Target { name, ids: deleted, exists: false },
    }
}

async fn erase(args: &DeleteArgs, targets: &[Target], stdout: &mut impl Write) -> Result<Exit, Failure> {
    let admin = args.connect.admin().await?;
    let mut exit = Exit::Done;
    for target in targets {
        let name = &target.name;
        if target.ids.is_empty() && args.if_exists {
            say(&format!("{name} does not exist"));
        } else if target.ids.is_empty() {
            let message = format!("topic {name}: no such topic exists or is in the trash");
            exit = exit.max(complain(&Failure::Impossible { message, hint: trash::LIST_HINT }));
        } else {
            match erase_one(&admin, target, args.dry_run).await {
                Ok(()) => delete::print(args, name, "erased", stdout)?,
                Err(ClientError::Api(error)) => {
                    exit = exit.max(complain(&Failure::Rejected { subject: format!("topic {name}"), error }));
                }
                Err(error) => return Err(error.into()),
            }
        }
    }
    Ok(exit)
}

async fn erase_one(admin: &Admin, target: &Target, is_dry_run: bool) -> Result<(), ClientError> {
    for id in target.ids.iter().filter(|_| !is_dry_run) {
        TrashAdmin::new(admin.clone()).erase(&target.name, *id).await?;
    }
    Ok(())
}
