//! Reads and changes what a cluster remembers of its mirrors. `docs/internals/protocols/mirror.md` has the rules.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use klamm_protocol::messages::IncrementalAlterConfigsRequest;
use klamm_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use klamm_protocol::{ErrorCode, PrivateResource, Uuid};
use klamm_types::{Completion, MirrorKey, PartitionId, PartitionRecord, Timestamp};

use super::status::{describe, entries};
use super::{MirrorAdmin, malformed};
use crate::error::{ApiError, ClientError};
use crate::retries::Retries;

/// The controller writes the changes of a request in one entry of its log.
const CHANGES_PER_REQUEST: usize = 500;
/// Kafka's numbers for the operations on a setting.
const SET: i8 = 0;
const DELETE: i8 = 1;

static UNRECORDED: LazyLock<PartitionRecord> = LazyLock::new(PartitionRecord::default);

type Change = (String, Option<String>);

/// The record of all mirrored partitions of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MirrorRecord {
    /// By the id of the copy.
    pub partitions: BTreeMap<(Uuid, PartitionId), PartitionRecord>,
    /// The times of [`Completion::Shared`] by id, each with its source cluster.
    pub shared_times: BTreeMap<u64, (String, Timestamp)>,
}

impl MirrorRecord {
    pub fn partition(&self, copy: Uuid, number: PartitionId) -> &PartitionRecord {
        self.partitions.get(&(copy, number)).unwrap_or(&*UNRECORDED)
    }

    pub fn partition_mut(&mut self, copy: Uuid, number: PartitionId) -> &mut PartitionRecord {
        self.partitions.entry((copy, number)).or_default()
    }

    /// The time up to which the copy is known to have all of the source's records, apart from its gaps.
    pub fn complete_at(&self, partition: &PartitionRecord) -> Option<Timestamp> {
        match partition.complete {
            Completion::Unknown => None,
            Completion::At(time) => Some(time),
            Completion::Shared(id) => self.shared_times.get(&id).map(|(_, time)| *time),
        }
    }

    fn parse(entries: &BTreeMap<String, String>) -> Option<Self> {
        let mut record = Self::default();
        for (key, value) in entries {
            match MirrorKey::parse(key) {
                Some(MirrorKey::Partition(copy, number)) => {
                    record.partitions.insert((copy.into(), number), PartitionRecord::parse(value)?);
                }
                Some(MirrorKey::SharedTime { source, id }) => {
                    let time = value.parse().ok().map(Timestamp);
                    record.shared_times.extend(time.map(|time| (id, (source.to_owned(), time))));
                }
                Some(MirrorKey::Fact { .. }) | None => {}
            }
        }
        Some(record)
    }

    /// The shared times come last, after the changes of the partitions that leave them.
    fn changes_since(self, old: &Self) -> Vec<Change> {
        let mut changes = Vec::new();
        for ((copy, number), new) in self.partitions {
            let old = old.partition(copy, number);
            if new != *old {
                let new = PartitionRecord { version: old.version + 1, ..new };
                changes.push((MirrorKey::Partition(copy.into(), number).to_string(), Some(new.to_string())));
            }
        }
        for (id, (source, time)) in self.shared_times {
            if old.shared_times.get(&id).is_none_or(|(_, known)| *known != time) {
                changes.push((
                    MirrorKey::SharedTime { source: &source, id }.to_string(),
                    Some(time.0.to_string()),
                ));
            }
        }
        changes
    }
}

impl MirrorAdmin {
    /// Returns `None` if the broker keeps no record, or the user may not describe the cluster.
    pub async fn record(&self) -> Result<Option<MirrorRecord>, ClientError> {
        let Some(entries) = self.record_entries(MirrorKey::OF_LOGS).await? else { return Ok(None) };
        Ok(Some(MirrorRecord::parse(&entries).ok_or_else(malformed)?))
    }

    /// Reads the record, lets `change` alter it, and writes the difference. If another client was faster, it
    /// begins again, so `change` must be idempotent. Returns `false` if [`record`](Self::record) has none.
    pub async fn update_record(
        &self,
        mut change: impl FnMut(&mut MirrorRecord),
    ) -> Result<bool, ClientError> {
        let mut retries = Retries::for_operation(self.0.cluster().options());
        loop {
            let Some(old) = self.record().await? else { return Ok(false) };
            let mut new = old.clone();
            change(&mut new);
            match self.write_entries(&new.changes_since(&old)).await {
                Err(error @ ClientError::Api(ApiError { code: ErrorCode::InvalidUpdateVersion, .. })) => {
                    retries.pause(error).await?;
                }
                written => return written.map(|()| true),
            }
        }
    }

    /// The facts of a source by name. Returns `None` like [`record`](Self::record).
    pub async fn facts(&self, source_cluster: &str) -> Result<Option<BTreeMap<String, String>>, ClientError> {
        self.facts_under(source_cluster, "").await
    }

    /// The facts whose names begin with `prefix`, by the rest of their names.
    pub async fn facts_under(
        &self,
        source_cluster: &str,
        prefix: &str,
    ) -> Result<Option<BTreeMap<String, String>>, ClientError> {
        let prefix = MirrorKey::Fact { source: source_cluster, name: prefix }.to_string();
        let entries = self.record_entries(&prefix).await?;
        let named = |(key, value): (String, String)| Some((key.strip_prefix(&prefix)?.to_owned(), value));
        Ok(entries.map(|entries| entries.into_iter().filter_map(named).collect()))
    }

    /// Sets or removes facts. The last writer wins, but a value that begins with `version=N` must have the next
    /// version. A source of which the cluster has no copy gets none.
    pub async fn set_facts(
        &self,
        source_cluster: &str,
        changes: &BTreeMap<String, Option<String>>,
    ) -> Result<(), ClientError> {
        let mut keyed = Vec::new();
        for (name, value) in changes {
            keyed.push((MirrorKey::Fact { source: source_cluster, name }.to_string(), value.clone()));
        }
        self.write_entries(&keyed).await
    }

    async fn record_entries(&self, prefix: &str) -> Result<Option<BTreeMap<String, String>>, ClientError> {
        let request = describe(PrivateResource::MirrorRecord, prefix);
        let found = self.0.look_up(&request, |response| Ok(entries(response)?)).await?;
        Ok(found
            .map(|all| all.into_iter().map(|entry| (entry.name, entry.value.unwrap_or_default())).collect()))
    }

    async fn write_entries(&self, changes: &[Change]) -> Result<(), ClientError> {
        for chunk in changes.chunks(CHANGES_PER_REQUEST) {
            let request = alter(chunk);
            let writing = self.0.look_up(&request, |response| {
                let result = response.responses.first().ok_or_else(malformed)?;
                Ok(ApiError::check(result.error_code, result.error_message.as_deref())?)
            });
            writing.await?;
        }
        Ok(())
    }
}

fn alter(changes: &[Change]) -> IncrementalAlterConfigsRequest {
    let config = |(key, value): &Change| AlterableConfig {
        name: key.clone(),
        config_operation: if value.is_some() { SET } else { DELETE },
        value: value.clone(),
    };
    let resource = AlterConfigsResource {
        resource_type: PrivateResource::MirrorRecord.code(),
        resource_name: String::new(),
        configs: changes.iter().map(config).collect(),
    };
    IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false }
}
