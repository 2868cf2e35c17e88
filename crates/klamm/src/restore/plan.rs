//! Prints the plan of a restore: its backup, what comes back, and what is lost.

use std::io::{self, Write};

use klamm_cli::{Columns, shown_size, shown_time};
use klamm_node::{DatedBackup, LiftedLimit, RestorePlan, RestoredPartition, TopicChange};

const OFFSETS_TOPIC: &str = "__consumer_offsets";
/// The internal topics whose loss the last lines of a plan explain in words.
const STATE_TOPICS: [&str; 3] = [OFFSETS_TOPIC, "__share_group_state", "__transaction_state"];

pub(super) fn print(out: &mut impl Write, plan: &RestorePlan) -> io::Result<()> {
    let RestorePlan { choice, cluster_id, users, acls, .. } = plan;
    writeln!(out, "backup:  {}", described(&choice.chosen))?;
    if let Some((oldest, newest)) = choice.times() {
        let count = choice.history.len();
        write!(
            out,
            "times:   {} to {}; backups: {count}",
            shown_time(Some(oldest)),
            shown_time(Some(newest))
        )?;
        match choice.later().first() {
            Some(next) => writeln!(out, "; the next was made {}", shown_time(next.made_at))?,
            None => writeln!(out)?,
        }
    }
    writeln!(
        out,
        "cluster: {cluster_id}, with its topics, settings and quotas; users: {users}, ACLs: {acls}"
    )?;
    writeln!(out, "brokers: {}\n", listed(&plan.brokers))?;
    let mut table = Columns::new(["TOPIC", "PARTITION", "START", "END", "SIZE", "NEWEST RECORD"]);
    let is_shown = |partition: &&RestoredPartition| {
        partition.damage.is_none()
            && (partition.topic.as_str() != OFFSETS_TOPIC || !partition.pointer.is_empty())
    };
    for RestoredPartition { topic, key, pointer, .. } in plan.partitions.iter().filter(is_shown) {
        table.row([
            topic.to_string(),
            key.partition.to_string(),
            pointer.start.to_string(),
            pointer.end.to_string(),
            shown_size(pointer.bytes),
            shown_time(pointer.newest.map(|_| pointer.max_timestamp)),
        ]);
    }
    table.print(out)?;
    print_changes(out, plan)?;
    writeln!(out, "\nmissing after the restore:")?;
    missing(plan).iter().try_for_each(|line| writeln!(out, "- {line}"))?;
    if !plan.lifted_limits.is_empty() {
        writeln!(
            out,
            "\nlimits that would delete restored records at once, and are set to -1 until you set them again:"
        )?;
    }
    for LiftedLimit { topic, name, value, .. } in &plan.lifted_limits {
        writeln!(out, "- {topic}: {name}={value}")?;
    }
    if !choice.others.is_empty() {
        writeln!(
            out,
            "\nother histories share this store; their records are not restored unless --backup names one:"
        )?;
    }
    choice.others.iter().try_for_each(|other| writeln!(out, "- {}", described(other)))
}

fn described(backup: &DatedBackup) -> String {
    format!("{}, made {}", backup.name.key(), shown_time(backup.made_at))
}

/// Compares an older backup with the newest.
fn print_changes(out: &mut impl Write, plan: &RestorePlan) -> io::Result<()> {
    let Some(mut changes) = plan.changes() else { return Ok(()) };
    changes
        .retain(|topic, change| *change != TopicChange::default() && !STATE_TOPICS.contains(&topic.as_str()));
    let created = listed(changes.iter().filter(|(_, change)| change.is_created).map(|(topic, _)| topic));
    let undeleted = listed(changes.iter().filter(|(_, change)| change.is_undeleted).map(|(topic, _)| topic));
    changes.retain(|_, change| change.regained + change.erased + change.lost > 0);
    writeln!(out, "\ncompared with the newest backup:")?;
    if !changes.is_empty() {
        let mut table = Columns::new(["TOPIC", "RECORDS BACK", "ERASED SINCE", "NEWER, LOST"]);
        for (topic, TopicChange { regained, erased, lost, .. }) in &changes {
            table.row([topic.to_string(), regained.to_string(), erased.to_string(), lost.to_string()]);
        }
        table.print(out)?;
    }
    if changes.values().all(|change| change.regained == 0) {
        writeln!(out, "- no deleted record comes back")?;
    }
    if !created.is_empty() {
        writeln!(out, "- these topics were created later, and are lost: {created}")?;
    }
    if !undeleted.is_empty() {
        writeln!(
            out,
            "- these topics were undeleted later; they are back in the trash if the store has their records, and \
             otherwise lost: {undeleted}"
        )?;
    }
    Ok(())
}

fn missing(plan: &RestorePlan) -> Vec<String> {
    let mut lines = vec!["the records of each partition from its END on".to_owned()];
    for RestoredPartition { topic, key, damage, .. } in &plan.partitions {
        lines.extend(
            damage.iter().map(|damage| format!("all records of {topic}-{}: {damage}", key.partition)),
        );
    }
    let untiered: Vec<_> =
        plan.untiered_topics.iter().filter(|topic| !STATE_TOPICS.contains(&topic.as_str())).collect();
    if !untiered.is_empty() {
        lines.push(format!("all records of topics that are not in the store: {}", listed(untiered)));
    }
    let of_offsets = plan.partitions.iter().filter(|partition| partition.topic.as_str() == OFFSETS_TOPIC);
    let newest_commit = of_offsets.filter_map(|of| of.pointer.newest.map(|_| of.pointer.max_timestamp)).max();
    lines.push(match newest_commit {
        Some(time) => {
            format!("commits of groups after {}, or for some groups earlier", shown_time(Some(time)))
        }
        None => "all commits of groups".to_owned(),
    });
    if !plan.narrowed_topics.is_empty() {
        lines.push(format!(
            "replicas, for lack of brokers; check min.insync.replicas: {}",
            listed(&plan.narrowed_topics)
        ));
    }
    lines.extend(missing_secrets(plan));
    lines.push("schemas that were registered after the backup; new ones skip a million ids".to_owned());
    lines.push("changes of the metadata after the backup, and settings of single brokers".to_owned());
    lines.push(
        "the progress of share groups, and transactional ids; a transaction at an END may be partial"
            .to_owned(),
    );
    lines
}

fn missing_secrets(plan: &RestorePlan) -> Vec<String> {
    const CAUSE: &str = "since the backup was made without klamm.remote.backup.key.file";
    let omitted = &plan.omitted_secrets;
    let mut lines = Vec::new();
    if !omitted.users.is_empty() {
        lines.push(format!("SCRAM users, {CAUSE}; their ACLs and quotas stay: {}", listed(&omitted.users)));
    }
    if omitted.delegation_tokens > 0 {
        lines.push(format!("delegation tokens, {CAUSE}: {}", omitted.delegation_tokens));
    }
    if !omitted.settings.is_empty() {
        lines.push(format!("passwords and keys in dynamic settings: {}", listed(&omitted.settings)));
    }
    lines
}

fn listed(items: impl IntoIterator<Item = impl ToString>) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(", ")
}
