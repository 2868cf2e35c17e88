//! Says what an undelete brings back, and what it does not.

use super::Plan;
use crate::AclBinding;
use crate::access::{Resource, operation_name, permission_name};

impl Plan {
    /// What comes back, in whole sentences.
    pub fn effects(&self) -> Vec<String> {
        let name = &self.topic.name;
        let new_name = &self.request.new_name;
        let renamed = if new_name == name { String::new() } else { format!(" as {new_name}") };
        let mut effects =
            vec![format!("The topic {name} comes back{renamed} with its records and settings.")];
        let groups: Vec<_> = self.groups.iter().flatten().map(|one| one.group.as_str()).collect();
        effects.push(match &self.groups {
            None => "Its groups and queues get their positions back, but cannot be listed at the moment."
                .to_owned(),
            Some(_) if groups.is_empty() => {
                "No group or queue that you may see has a position in it.".to_owned()
            }
            Some(_) => format!(
                "These groups and queues get their positions in {new_name} back: {}.",
                groups.join(", ")
            ),
        });
        if self.groups.iter().flatten().any(|one| one.state != "Empty" && one.kind != "share") {
            effects.push(format!(
                "Reads of {new_name} pause until its running groups have rejoined, for at most 45 seconds."
            ));
        }
        effects.push(
            "Retention by time pauses at first, so the time in the trash deletes no record; `klamm topic describe` then says until when.".to_owned(),
        );
        if let Some(aside) = &self.request.aside_name {
            effects.push(format!(
                "A new topic has taken the name. Its writes pause while running groups finish it, and then it becomes {aside}, with its records."
            ));
        }
        if !self.request.keeps_acls {
            let restored = self.facts.removed_acls.iter();
            effects.extend(
                restored.map(|acl| format!("A removed ACL comes back for this topic: {}.", shown(acl))),
            );
        }
        effects
    }

    /// What does not come back or needs attention, in whole sentences.
    pub fn warnings(&self) -> Vec<String> {
        let topic = &self.topic;
        let mut warnings = Vec::new();
        if topic.incomplete_partitions > 0 {
            warnings.push(format!(
                "No replica is known to have all acknowledged records of {} of its {} partitions.",
                topic.incomplete_partitions, topic.partitions
            ));
        }
        if topic.may_depend_on(&self.lost_brokers) {
            let brokers: Vec<_> = self.lost_brokers.iter().map(ToString::to_string).collect();
            warnings.push(format!(
                "The records that are only on these stopped brokers do not come back: {}.",
                brokers.join(", ")
            ));
        }
        if self.request.keeps_acls {
            let removed = self.facts.removed_acls.iter();
            warnings.extend(removed.map(|acl| format!("A removed ACL does not come back: {}.", shown(acl))));
        }
        let added = self.facts.added_acls.iter().filter(|acl| acl.pattern.matches(&self.request.new_name));
        warnings
            .extend(added.map(|acl| format!("An ACL from after the deletion applies too: {}.", shown(acl))));
        let Some(interim) = &self.interim else { return warnings };
        if self.facts.is_compacted {
            warnings.push(
                "The topic is compacted, and will lack the newer values and tombstones of the one put aside. Let their source send those keys again."
                    .to_owned(),
            );
        }
        if interim.partitions.len() > topic.partitions {
            warnings.push(format!(
                "The new topic has {} partitions, and the old one {}. Records that producers still hold for the others will fail.",
                interim.partitions.len(),
                topic.partitions
            ));
        }
        warnings.push("Consumers that assign partitions by hand or keep their own offsets must not run during the swap.".to_owned());
        if !self.memberless_groups.is_empty() {
            warnings.push(format!(
                "These groups have offsets but no members, so they may have such consumers, which would skip or repeat records: {}.",
                self.memberless_groups.join(", ")
            ));
        }
        warnings
    }
}

fn shown(AclBinding { pattern, entry }: &AclBinding) -> String {
    let host = if entry.host == "*" { String::new() } else { format!(" from {}", entry.host) };
    format!(
        "{} {} {} on {}{host}",
        permission_name(entry.permission),
        entry.principal,
        operation_name(entry.operation),
        Resource(pattern.clone())
    )
}
