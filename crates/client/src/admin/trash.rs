//! Lists, brings back and erases deleted topics. This is Klamm's own use of the requests about settings.

use std::str::FromStr;
use std::time::Duration;

use klamm_protocol::messages::describe_configs_request::DescribeConfigsResource;
use klamm_protocol::messages::describe_configs_response::DescribeConfigsResourceResult as Entry;
use klamm_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use klamm_protocol::messages::{
    DescribeConfigsRequest, DescribeConfigsResponse, IncrementalAlterConfigsRequest,
};
use klamm_protocol::{ErrorCode, PrivateResource};
use klamm_security::{AclBinding, AclEntry, ResourcePattern};
use klamm_types::{BrokerId, Timestamp, TopicId};

use super::Admin;
use crate::error::{ApiError, ClientError};

const RETENTION: &str = "/retention.ms";

/// The deleted topics that the client may describe.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trash {
    /// `klamm.trash.retention.ms`; 0 if topics are erased at their deletion.
    pub retention_ms: u64,
    /// The topics in the order of their deletion. Several may have the same name.
    pub topics: Vec<DeletedTopic>,
}

/// A deleted topic that can come back.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeletedTopic {
    pub name: String,
    pub id: TopicId,
    /// When the grace began; `None` while the cluster's clock is in doubt.
    pub deleted_at: Option<Timestamp>,
    pub partitions: usize,
    pub replication_factor: usize,
    /// The number of partitions of which no replica with all acknowledged records is left.
    pub incomplete_partitions: usize,
    /// The size of its records in the object store.
    pub remote_bytes: u64,
    /// The brokers with complete replicas. Each comes with the lowest number of complete replicas among the
    /// partitions of which it has one.
    pub fewest_copies: Vec<(BrokerId, usize)>,
}

impl DeletedTopic {
    /// Whether all complete replicas of some partition may be on `brokers`. For one broker, this is exact.
    pub fn may_depend_on(&self, brokers: &[BrokerId]) -> bool {
        let among = || self.fewest_copies.iter().filter(|(broker, _)| brokers.contains(broker));
        let count = among().count();
        among().any(|(_, copies)| *copies <= count)
    }
}

impl Trash {
    /// When `topic` will be erased, if that is known.
    pub fn expiry(&self, topic: &DeletedTopic) -> Option<Timestamp> {
        Some(Timestamp(topic.deleted_at?.0.saturating_add_unsigned(self.retention_ms)))
    }
}

/// How a topic is to come back.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UndeleteRequest {
    pub new_name: String,
    /// The name for a topic that has `new_name`.
    pub aside_name: Option<String>,
    /// Whether it also comes back if acknowledged records may be missing.
    pub accept_loss: bool,
    /// Whether removed ACLs stay removed.
    pub keeps_acls: bool,
}

impl UndeleteRequest {
    fn entries(&self) -> Vec<(&str, &str)> {
        let mut entries = vec![("undelete", self.new_name.as_str())];
        entries.extend(self.aside_name.as_deref().map(|name| ("aside", name)));
        entries.extend(self.accept_loss.then_some(("accept.loss", "true")));
        entries.extend(self.keeps_acls.then_some(("keep.acls", "true")));
        entries
    }
}

/// What the cluster keeps about a topic that is deleted or has come back. The ACLs are empty unless the client may
/// describe the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UndoFacts {
    /// The ACLs that were removed with or after the deletion.
    pub removed_acls: Vec<AclBinding>,
    /// The ACLs that were created for its name after the deletion.
    pub added_acls: Vec<AclBinding>,
    pub is_compacted: bool,
    pub is_undeleted: bool,
    /// When retention by time applies again.
    pub retention_pause: Option<Timestamp>,
}

#[derive(Clone, Debug)]
pub struct TrashAdmin(Admin);

impl TrashAdmin {
    pub fn new(admin: Admin) -> Self {
        Self(admin)
    }

    /// Lists the trash. The inner error says that the cluster has none, because it is Apache Kafka.
    pub async fn list(&self) -> Result<Result<Trash, String>, ClientError> {
        let resource = DescribeConfigsResource {
            resource_type: PrivateResource::Trash.code(),
            resource_name: String::new(),
            configuration_keys: None,
        };
        let request =
            DescribeConfigsRequest { resources: vec![resource], ..DescribeConfigsRequest::default() };
        self.0.look_up(&request, |response| Ok(decode(&response)?)).await
    }

    pub async fn facts(&self, name: &str, id: TopicId) -> Result<UndoFacts, ClientError> {
        let resource = DescribeConfigsResource {
            resource_type: PrivateResource::Trash.code(),
            resource_name: format!("{name}/{id}"),
            configuration_keys: None,
        };
        let request =
            DescribeConfigsRequest { resources: vec![resource], ..DescribeConfigsRequest::default() };
        self.0.look_up(&request, |response| Ok(decode_facts(&response)?)).await
    }

    /// Brings `topic` back. Its partitions get their leaders a moment later.
    pub async fn undelete(
        &self,
        topic: &DeletedTopic,
        request: &UndeleteRequest,
        validate_only: bool,
    ) -> Result<(), ClientError> {
        self.change(&topic.name, topic.id, &request.entries(), validate_only).await
    }

    /// Pauses the writes to the topic that `request` would put aside. A pause of zero ends an earlier one.
    pub(crate) async fn pause_writes(
        &self,
        topic: &DeletedTopic,
        request: &UndeleteRequest,
        pause: Duration,
    ) -> Result<(), ClientError> {
        let millis = pause.as_millis().to_string();
        let mut entries = request.entries();
        entries.push(("pause.ms", &millis));
        self.change(&topic.name, topic.id, &entries, false).await
    }

    /// Erases a topic that exists or is in the trash, so that it cannot come back.
    pub async fn erase(&self, name: &str, id: TopicId) -> Result<(), ClientError> {
        self.change(name, id, &[("erase", "true")], false).await
    }

    async fn change(
        &self,
        name: &str,
        id: TopicId,
        entries: &[(&str, &str)],
        validate_only: bool,
    ) -> Result<(), ClientError> {
        let set = |name: &str, value: String| AlterableConfig {
            name: name.to_owned(),
            config_operation: 0,
            value: Some(value),
        };
        let entries = entries.iter().map(|(name, value)| set(name, (*value).to_owned()));
        let configs = entries.chain([set("id", id.to_string())]).collect();
        let resource = AlterConfigsResource {
            resource_type: PrivateResource::Trash.code(),
            resource_name: name.to_owned(),
            configs,
        };
        let request = IncrementalAlterConfigsRequest { resources: vec![resource], validate_only };
        let response = self.0.change(&request).await?;
        let result = response.responses.first().ok_or_else(malformed)?;
        Ok(ApiError::check(result.error_code, result.error_message.as_deref())?)
    }
}

fn decode(response: &DescribeConfigsResponse) -> Result<Result<Trash, String>, ApiError> {
    let result = response.results.first().ok_or_else(malformed)?;
    if result.error_code == ErrorCode::InvalidRequest.code() {
        return Ok(Err("the cluster has no trash, since it is not Klamm".to_owned()));
    }
    ApiError::check(result.error_code, result.error_message.as_deref())?;
    let retention = result.configs.iter().find(|entry| entry.name == RETENTION);
    let retention_ms =
        retention.and_then(|entry| entry.value.as_deref()?.parse().ok()).ok_or_else(malformed)?;
    let topics = result.configs.iter().filter(|entry| !entry.name.starts_with('/')).map(|entry| {
        Ok(DeletedTopic {
            name: entry.name.clone(),
            id: field(entry, "id")?,
            deleted_at: Some(Timestamp(field(entry, "deleted_at")?)).filter(|at| at.0 >= 0),
            partitions: field(entry, "partitions")?,
            replication_factor: field(entry, "replicas")?,
            incomplete_partitions: field(entry, "incomplete")?,
            remote_bytes: field(entry, "remote_bytes")?,
            fewest_copies: field::<String>(entry, "copies")?.split(',').filter_map(parse_copies).collect(),
        })
    });
    Ok(Ok(Trash { retention_ms, topics: topics.collect::<Result<_, ApiError>>()? }))
}

fn decode_facts(response: &DescribeConfigsResponse) -> Result<UndoFacts, ApiError> {
    let result = response.results.first().ok_or_else(malformed)?;
    ApiError::check(result.error_code, result.error_message.as_deref())?;
    let mut facts = UndoFacts::default();
    for entry in &result.configs {
        let value = entry.value.as_deref().unwrap_or_default();
        match entry.name.as_str() {
            "acl.removed" => facts.removed_acls.push(parse_acl(value).ok_or_else(malformed)?),
            "acl.added" => facts.added_acls.push(parse_acl(value).ok_or_else(malformed)?),
            "cleanup.policy" => facts.is_compacted = value.contains("compact"),
            "retention.pause" => {
                facts.is_undeleted = true;
                facts.retention_pause = value.parse().ok().map(Timestamp).filter(|end| end.0 >= 0);
            }
            _ => {}
        }
    }
    Ok(facts)
}

fn parse_acl(text: &str) -> Option<AclBinding> {
    let (pattern, entry) = text.split_once(' ')?;
    Some(AclBinding {
        pattern: ResourcePattern::from_stored_name(pattern)?,
        entry: AclEntry::from_stored_key(entry)?,
    })
}

fn parse_copies(text: &str) -> Option<(BrokerId, usize)> {
    let (broker, copies) = text.split_once(':')?;
    Some((BrokerId(broker.parse().ok()?), copies.parse().ok()?))
}

fn field<T: FromStr>(entry: &Entry, name: &str) -> Result<T, ApiError> {
    super::tiers::pair_value(entry, name).ok_or_else(malformed)
}

fn malformed() -> ApiError {
    let message = Some("the description of the trash cannot be decoded".to_owned());
    ApiError { code: ErrorCode::UnknownServerError, message }
}

#[cfg(test)]
mod tests {
    use klamm_protocol::messages::describe_configs_response::DescribeConfigsResult;

    use super::*;

    #[test]
    fn a_broker_that_does_not_know_the_resource_has_no_trash() {
        let error_code = ErrorCode::InvalidRequest.code();
        let results = vec![DescribeConfigsResult { error_code, ..DescribeConfigsResult::default() }];
        let response = DescribeConfigsResponse { results, ..DescribeConfigsResponse::default() };
        assert!(decode(&response).unwrap().unwrap_err().contains("has no trash"));
    }
}
