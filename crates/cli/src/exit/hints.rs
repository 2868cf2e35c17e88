//! Suggestions for errors of brokers and for missing responses.

use klamm_cli_records::EncodeError;
use klamm_client::{ClientError, ProduceError};
use klamm_protocol::ErrorCode;
use klamm_registry::client::{ImportError, RequestError};

pub(super) const START_A_BROKER: &str = "start one with `klamm dev`, or name another with --bootstrap-server";

pub(super) fn for_client(error: &ClientError) -> &'static str {
    match error {
        _ if error.is_tls_failure() => "check security.protocol and the ssl.* properties of --command-config",
        ClientError::Connect { .. } | ClientError::NoBroker { .. } | ClientError::NoBootstrap => {
            START_A_BROKER
        }
        ClientError::Disconnected { .. } => "check whether the request was carried out before you try again",
        ClientError::Timeout { .. } => "try again with a longer --timeout, or see what `klamm why` finds",
        ClientError::Unsupported { .. } | ClientError::Encode { .. } => "upgrade the broker",
        ClientError::Frame { .. } | ClientError::Decode { .. } | ClientError::Mismatch { .. } => {
            "check that a broker listens there, and its security.protocol in --command-config"
        }
        ClientError::Batch { .. } => "`klamm log verify` on the leader's log directory shows details",
        ClientError::UnknownPartition { .. } => "`klamm topic describe` shows the partitions that exist",
        ClientError::Api(error) => for_code(error.code),
    }
}

pub(super) fn for_produce(error: &ProduceError) -> &'static str {
    match error {
        ProduceError::Rejected { error, .. } => for_code(error.code),
        ProduceError::Build { .. } => "choose smaller records",
        ProduceError::Client { error, .. } => for_client(error),
        ProduceError::TimedOut { .. } | ProduceError::Behind { .. } | ProduceError::Closed => {
            "the record may have been written, so check that before you send it again"
        }
    }
}

pub(super) fn for_registry(error: &RequestError) -> &'static str {
    match error {
        RequestError::Unreachable { reason, .. } if reason.contains("certificate") => {
            "--schema-registry-truststore names the certificates to trust for --schema-registry"
        }
        RequestError::Unreachable { .. }
        | RequestError::NotRegistry { .. }
        | RequestError::Rejected { status: 404, code: 0, .. } => {
            "check that a registry listens there, or name another with --schema-registry"
        }
        RequestError::Unusable { .. } => "`klamm schema get` shows it",
        RequestError::Rejected { status, code, .. } => match (status, code) {
            (401, _) => "log in with --command-config, or with USER:PASSWORD@ in the address of the registry",
            (403, _) => "ask an administrator for the permission",
            (_, 40402) => "`klamm schema list SUBJECT --deleted` shows the versions",
            (_, 40404 | 40406) => "--permanent does that",
            (404, _) => "`klamm schema list` shows the subjects, and `klamm schema register` adds one",
            (409, _) => {
                "see the change with `klamm schema diff`, and the compatibility level with `klamm schema config`"
            }
            (_, 42201) => {
                "correct the schema, or name its format with --type and the schemas that it uses with --reference"
            }
            (_, 42205) => "`klamm schema config` shows and changes the mode",
            (_, 42206) => "first delete the versions that refer to it",
            (500.., _) => "try again, or see what `klamm why` finds",
            _ => "check the arguments",
        },
    }
}

pub(super) fn for_import(error: &ImportError) -> &'static str {
    match error {
        ImportError::Source(_) => "nothing was changed; check its address, its login and --source-truststore",
        ImportError::Target(error) => for_registry(error),
        ImportError::Version { .. } => {
            "what was copied stays; run the command again once the cause is removed"
        }
        ImportError::Invalid { .. } => "nothing was changed; --skip SUBJECT leaves it out",
        ImportError::ReadOnly { .. } => {
            "nothing was changed; `klamm schema config` shows and changes the mode"
        }
        ImportError::IdTaken { .. } | ImportError::OtherId { .. } => {
            "import before schemas are registered here, or remove them with `klamm schema delete --permanent`"
        }
    }
}

/// Suggestions if the cluster rejects one item of several.
pub(super) fn for_error_code(subject: &str, code: ErrorCode) -> &'static str {
    // Kafka returns this error as well if a client creates this topic.
    if code == ErrorCode::TopicAuthorizationFailed && subject.ends_with("__cluster_metadata") {
        return "this name is reserved for the metadata log; choose another name";
    }
    for_code(code)
}

pub(super) fn for_code(code: ErrorCode) -> &'static str {
    match code {
        ErrorCode::TopicAlreadyExists => "choose another name, or add --if-not-exists",
        ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownTopicId => {
            "`klamm topic list` shows the topics that exist"
        }
        ErrorCode::InvalidTopicException => {
            "a name has 1 to 249 letters, digits, dots, underscores and hyphens, and is not . or .."
        }
        ErrorCode::InvalidReplicationFactor
        | ErrorCode::InvalidReplicaAssignment
        | ErrorCode::BrokerNotAvailable => "`klamm cluster brokers` shows the brokers that exist",
        ErrorCode::InvalidPartitions => {
            "ask for more partitions than the topic has, which `klamm topic list` shows"
        }
        ErrorCode::InvalidConfig => "`klamm config get RESOURCE --all` shows all settings and their values",
        ErrorCode::NotEnoughReplicas | ErrorCode::NotEnoughReplicasAfterAppend => {
            "`klamm why TOPIC` shows why fewer than min.insync.replicas are in sync"
        }
        ErrorCode::NotController | ErrorCode::LeaderNotAvailable | ErrorCode::NotLeaderOrFollower => {
            "try again after the election, or see what `klamm why` finds"
        }
        ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge => {
            "send smaller records, or raise the topic's max.message.bytes"
        }
        ErrorCode::InvalidRecord => {
            "add --key for a compacted topic, or --schema for one with schema validation"
        }
        ErrorCode::GroupIdNotFound => "`klamm group list` shows the groups that exist, and their types",
        ErrorCode::SaslAuthenticationFailed => "check the user and the password in --command-config",
        ErrorCode::UnsupportedSaslMechanism => {
            "set sasl.mechanism in --command-config to one that the broker has"
        }
        ErrorCode::IllegalSaslState => {
            "use a port with SASL, or correct security.protocol in --command-config"
        }
        ErrorCode::OffsetOutOfRange => "`klamm offset list` shows the offsets that exist",
        ErrorCode::NonEmptyGroup | ErrorCode::UnknownMemberId => {
            "stop its members, which `klamm group describe --members` shows"
        }
        ErrorCode::GroupSubscribedToTopic => "stop the members that read this topic first",
        ErrorCode::TransactionalIdNotFound => "`klamm txn list` shows the transactional ids that exist",
        ErrorCode::TopicDeletionDisabled => "the brokers' delete.topic.enable forbids it",
        ErrorCode::TopicAuthorizationFailed
        | ErrorCode::ClusterAuthorizationFailed
        | ErrorCode::TransactionalIdAuthorizationFailed
        | ErrorCode::GroupAuthorizationFailed => "ask an administrator for the permission",
        ErrorCode::RequestTimedOut => {
            "it may have been done before the connection to the controller was lost, so check that before you try again"
        }
        ErrorCode::KafkaStorageError => {
            "`klamm why` shows whether records are corrupt, or a disk or the object store has failed"
        }
        code if code.is_retriable() => "try again",
        _ => "the broker's log may show details",
    }
}

pub(super) fn for_encode(error: &EncodeError) -> &'static str {
    match error {
        EncodeError::NotJson(_) => "begin each JSON value on a new line, or write an array of them",
        EncodeError::NotUtf8 { .. } => "save the input as UTF-8, or convert it with iconv",
        EncodeError::OtherMessage { .. } => {
            "name that with --message, or remove value_schema_id to convert it"
        }
        EncodeError::Mismatch { .. } => "`klamm schema get` shows the schema",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_may_have_been_done_is_not_to_be_tried_again_blindly() {
        assert!(for_code(ErrorCode::RequestTimedOut).contains("may have been done"));
        assert!(for_code(ErrorCode::RequestTimedOut).contains("connection to the controller"));
        assert_eq!(for_code(ErrorCode::LeaderNotAvailable), for_code(ErrorCode::NotController));
    }

    #[test]
    fn the_name_of_the_metadata_topic_is_reserved() {
        let code = ErrorCode::TopicAuthorizationFailed;
        assert!(for_error_code("topic __cluster_metadata", code).contains("choose another name"));
        assert_eq!(for_error_code("topic orders", code), for_code(code));
    }
}
