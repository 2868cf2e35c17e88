//! `--reset-offsets`.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::Path;

use klamm_client::{Admin, ApiError, ClientError, TopicSelection};
use klamm_protocol::ErrorCode;
use klamm_types::{Offset, PartitionId, TopicName, TopicPartition};

use super::{Args, Stop};
use crate::clock::now;
use crate::commands::group::target;
use crate::input::text_file;
use crate::kafka::{Ended, warn};
use crate::output::columns::Columns;

pub(super) async fn run(args: &Args, admin: &Admin, stdout: &mut impl Write) -> Result<(), Stop> {
    if !args.reset.execute && !args.reset.dry_run {
        warn("WARN: No action will be performed as the --execute option is missing.");
    }
    let mut columns = Columns::new(["GROUP", "TOPIC", "PARTITION", "NEW-OFFSET"]);
    for group in args.groups(admin).await? {
        if let Some(state) = state_if_active(admin, &group).await? {
            writeln!(
                stdout,
                "\nError: Assignments can only be reset if the group '{group}' is inactive, but the current state is {state}."
            )?;
            continue;
        }
        let offsets = new_offsets(args, admin, &group).await?;
        if args.reset.execute {
            for (_, outcome) in admin.alter_committed_offsets(&group, &offsets).await? {
                outcome.map_err(ClientError::from)?;
            }
        }
        for (at, offset) in offsets {
            let (topic, partition) = (&at.topic, at.partition.0);
            if args.reset.export {
                let group = if args.group.len() == 1 { String::new() } else { format!("{group},") };
                writeln!(stdout, "{group}{topic},{partition},{offset}")?;
            } else {
                columns.row([group.clone(), topic.to_string(), partition.to_string(), offset.to_string()]);
            }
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
    if let Some(path) = &args.reset.from_file {
        return Ok(target::within_logs(admin, read_file(path, group).map_err(Stop::Ended)?).await?);
    }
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

/// The offsets for `group` in lines as `[group,]topic,partition,offset`, also with quotes and blanks.
fn read_file(path: &Path, group: &str) -> Result<BTreeMap<TopicPartition, Offset>, Ended> {
    let text = text_file::read(path).map_err(|error| Ended::err(format!("{}: {error}", path.display())))?;
    let mut offsets = BTreeMap::new();
    for (number, line) in text.lines().enumerate() {
        // Split from the end: only the name of a group can contain a comma.
        let mut fields: Vec<_> = line.rsplitn(4, ',').map(|field| field.trim().trim_matches('"')).collect();
        fields.reverse();
        let (named, fields) = match fields.as_slice() {
            [""] => continue,
            [named, rest @ ..] if rest.len() == 3 => (*named, rest),
            fields => (group, fields),
        };
        let read = || {
            let [topic, partition, offset] = fields else { return None };
            let at = TopicPartition::new(TopicName::new(topic).ok()?, PartitionId(partition.parse().ok()?));
            Some((at, Offset(offset.parse().ok().filter(|offset| *offset >= 0)?)))
        };
        let (at, offset) = read().ok_or_else(|| {
            let line = number + 1;
            Ended::err(format!(
                "{}, line {line}: write topic,partition,offset or group,topic,partition,offset",
                path.display()
            ))
        })?;
        if named == group {
            offsets.insert(at, offset);
        }
    }
    Ok(offsets)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn files_are_read_as_people_save_them() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("offsets.csv");
        fs::write(&path, "\u{feff}\"orders\", 0 ,4\r\n\r\n\"a,b\",orders,1,7\nother,orders,1,9").unwrap();
        let offsets: Vec<_> =
            read_file(&path, "a,b").unwrap().into_iter().map(|(at, to)| (at.to_string(), to.0)).collect();
        assert_eq!(offsets, [("orders-0".to_owned(), 4), ("orders-1".to_owned(), 7)]);
        for wrong in ["orders,0", "orders,x,1", "orders,0,-1", "a b,0,1"] {
            fs::write(&path, wrong).unwrap();
            assert!(read_file(&path, "a,b").is_err(), "{wrong}");
        }
    }
}
