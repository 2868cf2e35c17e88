//! What the running applications have reported. `tests/clients/README.md` describes their lines.

use std::collections::{BTreeMap, BTreeSet};

use klamm_types::Timestamp;

pub(super) const PRODUCERS: [&str; 4] = ["java", "librdkafka", "franz-go", "aiokafka"];
pub(super) const CONSUMERS: [&str; 6] =
    ["classic-group", "new-group", "librdkafka-group", "queue", "classic-streams", "new-streams"];

/// The time at which an application has sent the record with this value.
pub(super) fn sent_at(value: &str) -> Timestamp {
    Timestamp(value.split_once('@').unwrap().1.parse().unwrap())
}

/// Fails with the number and the first few of `values`, unless there are none.
pub(super) fn none<'a>(what: &str, values: impl IntoIterator<Item = &'a String>) -> Result<(), String> {
    let mut values: Vec<_> = values.into_iter().collect();
    values.sort_by_key(|value| sent_at(value));
    let Some(last) = values.last() else { return Ok(()) };
    Err(format!("{what} {} records, from {:?} to {last}", values.len(), &values[..values.len().min(3)]))
}

/// The reports of one application.
#[derive(Default)]
pub(super) struct Role {
    /// Each value with its partition.
    pub(super) acknowledged: BTreeMap<String, String>,
    pub(super) processed: BTreeSet<String>,
    committed: BTreeSet<String>,
    /// The values that it has got again after it had committed them.
    pub(super) repeated: BTreeSet<String>,
    /// When a producer last had nothing in flight, or a member no partition.
    pub(super) idle_at: Option<Timestamp>,
    last_error: Option<String>,
}

#[derive(Default)]
pub(super) struct Reports(BTreeMap<String, Role>);

impl Reports {
    pub(super) fn add(&mut self, line: &str) {
        let [name, event, detail] = line.splitn(3, ' ').collect::<Vec<_>>()[..] else {
            panic!("an application has printed {line}")
        };
        let role = self.0.entry(name.to_owned()).or_default();
        match event {
            "acknowledged" => {
                let (value, partition) = detail.split_once(' ').unwrap();
                role.acknowledged.insert(value.to_owned(), partition.to_owned());
            }
            "processed" | "committed" if role.committed.contains(detail) => {
                _ = role.repeated.insert(detail.to_owned());
            }
            "processed" => _ = role.processed.insert(detail.to_owned()),
            "committed" => _ = role.committed.insert(detail.to_owned()),
            "idle" => role.idle_at = Some(Timestamp(detail.parse().unwrap())),
            "failed" => role.last_error = Some(detail.to_owned()),
            _ => panic!("an application has printed {line}"),
        }
    }

    pub(super) fn acknowledged(&self) -> BTreeSet<String> {
        self.0.values().flat_map(|role| role.acknowledged.keys().cloned()).collect()
    }

    /// Fails with a line for each of the named applications that does not pass `check`.
    pub(super) fn check(
        &self,
        names: &[&str],
        check: impl Fn(&Role) -> Result<(), String>,
    ) -> Result<(), String> {
        let silent = Role::default();
        let problems = names.iter().filter_map(|name| {
            let role = self.0.get(*name).unwrap_or(&silent);
            let error = role.last_error.as_deref().unwrap_or("none");
            check(role).err().map(|problem| format!("\n  {name} {problem}; its last error: {error}"))
        });
        let problems: String = problems.collect();
        if problems.is_empty() { Ok(()) } else { Err(problems) }
    }
}
