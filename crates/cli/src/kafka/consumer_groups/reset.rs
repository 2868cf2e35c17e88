//! `--reset-offsets`.

use std::collections::BTreeMap;
use std::io::Write;

use klamm_client::{Admin, ApiError, ClientError, TopicSelection};
use klamm_protocol::ErrorCode;
use klamm_types::{Offset, TopicPartition};

use super::offsets_file::{self, OffsetsFile};
use super::{Args, Stop};
use crate::clock::now;
use crate::commands::group::target;
use crate::kafka::{Ended, warn};
use crate::output::columns::Columns;

pub(super) async fn run(args: &Args, admin: &Admin, stdout: &mut impl Write) -> Result<(), Stop> {
    if !args.reset.execute && !args.reset.dry_run {
        warn("WARN: No action will be performed as the --execute option is missing.");
    }
    let mut columns = Columns::new(["GROUP", "TOPIC", "PARTITION", "NEW-OFFSET"]);
    let groups = args.groups(admin).await?;
    let file = args.reset.from_file.as_deref().map(|path| OffsetsFile::read(path, &groups));
    let file = file.transpose().map_err(Stop::Ended)?;
    for group in groups {
        if let Some(state) = state_if_active(admin, &group).await? {
            writeln!(
                stdout,
                "\nError: Assignments can only be reset if the group '{group}' is inactive, but the current state is {state}."
            )?;
            continue;
        }
        let offsets = match &file {
            Some(file) => target::within_logs(admin, file.offsets_of(&group)).await?,
            None => new_offsets(args, admin, &group).await?,
        };
        if args.reset.execute {
            for (_, outcome) in admin.alter_committed_offsets(&group, &offsets).await? {
                outcome.map_err(ClientError::from)?;
            }
        }
        if args.reset.export {
            offsets_file::write(stdout, (args.group.len() != 1).then_some(&group), &offsets)?;
            continue;
        }
        for (at, offset) in offsets {
            columns.row([group.clone(), at.topic.to_string(), at.partition.to_string(), offset.to_string()]);
        }
    }
    writeln!(stdout)?;
    if args.reset.export { Ok(()) } else { Ok(columns.print(stdout)?) }
}

/// The state of a group that has members.
async fn state_if_active(admin: &Admin, group: &str) -> Result<Option<String>, ClientError> {
    match admin.describe_group(group).await {
        Ok(found) => Ok((!found.members.is_empty()).then_some(found.state)),
        Err(ClientError::Api(ApiError { code: ErrorCode::GroupIdNotFound, .. })) => Ok(None),
        Err(error) => Err(error),
    }
}

async fn new_offsets(
    args: &Args,
    admin: &Admin,
    group: &str,
) -> Result<BTreeMap<TopicPartition, Offset>, Stop> {
    let Some(to) = &args.reset.target else {
        let why = "say where to: --to-earliest, --to-latest, --to-current, --to-offset, --to-datetime, --by-duration, \
                   --shift-by or --from-file";
        return Err(Stop::Ended(Ended::err(why)));
    };
    let committed = admin.committed_offsets(group).await?;
    let mut partitions = Vec::new();
    if args.all_topics {
        partitions.extend(committed.keys().cloned());
    } else if args.topic.is_empty() {
        let why = "One of the reset scopes should be defined: --all-topics, --topic.";
        return Err(Stop::Ended(Ended::err(why)));
    }
    for selection in selections(&args.topic)? {
        partitions.extend(selection.partitions_in(admin).await?);
    }
    Ok(target::offsets(to, admin, &partitions, &committed, now()).await?)
}

pub(super) fn selections(topics: &[String]) -> Result<Vec<TopicSelection>, Stop> {
    topics.iter().map(|topic| topic.parse().map_err(|error: String| Stop::Ended(Ended::err(error)))).collect()
}
