//! Changes of settings, feature levels and registrations: decodes the request for a decision, and encodes its
//! result.

use klamm_control::{
    AlterResource, ClusterControl, ConfigOperation, ConfigurationControl, FeatureControl, FeatureUpdate,
    FeatureUpdateKind, ReplicationControl,
};
use klamm_metadata::ConfigResource;
use klamm_pb::controller::v1 as pb;
use klamm_pb::metadata::v1::ResourceType;
use klamm_types::{BrokerId, ErrorCode, TopicName};
use pb::submit_response::Outcome;

use super::decision::{Decision, DecodedItems, unless_validating};
use super::lifecycle::outcome;
use super::request_error::{malformed, request_error, to_request_error};

pub(super) fn alter_configs(message: pb::AlterConfigs) -> Decision {
    let pb::AlterConfigs { resources, validate_only } = message;
    let items = DecodedItems::of(resources.iter().map(alter_resource));
    Box::new(move |context| {
        let control = ReplicationControl::new(context.image, context.config);
        let result = ConfigurationControl::new(control, context.schema).alter_configs(items.decoded());
        unless_validating(result, validate_only).map(|outcomes| {
            let outcomes =
                outcomes.into_iter().map(|outcome| outcome.map_err(|error| to_request_error(&error)));
            let outcomes = items.merge_results(outcomes.collect());
            let resources =
                resources.into_iter().zip(outcomes).map(|(resource, outcome)| pb::AlteredResource {
                    resource_type: resource.resource_type,
                    resource_name: resource.resource_name,
                    refusal: outcome.err(),
                });
            Outcome::AlterConfigs(pb::AlterConfigsOutcome { resources: resources.collect() })
        })
    })
}

fn alter_resource(message: &pb::AlterResource) -> Result<AlterResource, pb::RequestError> {
    let operations = message.operations.iter().map(operation).collect::<Result<_, _>>()?;
    Ok(AlterResource { resource: resource(message)?, operations, replace_all: message.replace_all })
}

fn resource(message: &pb::AlterResource) -> Result<ConfigResource, pb::RequestError> {
    let name = message.resource_name.as_str();
    match message.resource_type() {
        ResourceType::Topic => {
            let unknown = |error: klamm_types::TopicNameError| {
                request_error(ErrorCode::UnknownTopicOrPartition, error.to_string())
            };
            TopicName::new(name).map(ConfigResource::Topic).map_err(unknown)
        }
        ResourceType::Broker if name.is_empty() => Ok(ConfigResource::BrokerDefault),
        ResourceType::Broker => match name.parse() {
            Ok(id @ 0..) => Ok(ConfigResource::Broker(BrokerId(id))),
            _ => Err(malformed(&format!("{name:?} is not a valid broker id"))),
        },
        ResourceType::Group => Ok(ConfigResource::Group(name.to_owned())),
        ResourceType::ClientMetrics => Ok(ConfigResource::ClientMetrics(name.to_owned())),
        ResourceType::User => Ok(ConfigResource::User(name.to_owned())),
        ResourceType::Acls => Ok(ConfigResource::Acls(name.to_owned())),
        ResourceType::Quota => Ok(ConfigResource::Quota(name.to_owned())),
        ResourceType::DelegationToken => Ok(ConfigResource::DelegationToken(name.to_owned())),
        ResourceType::Planner => Ok(ConfigResource::Planner),
        ResourceType::Unspecified => Err(malformed(&"a resource without a type")),
    }
}

pub(super) fn operation(
    message: &pb::ConfigOperation,
) -> Result<(String, ConfigOperation), pb::RequestError> {
    use pb::config_operation::Kind;
    let value = || {
        let missing = || malformed(&format!("the operation on {} has no value", message.key));
        message.value.clone().ok_or_else(missing)
    };
    let operation = match message.kind() {
        Kind::Set => ConfigOperation::Set(value()?),
        Kind::Delete => ConfigOperation::Delete,
        Kind::Append => ConfigOperation::Append(value()?),
        Kind::Subtract => ConfigOperation::Subtract(value()?),
        Kind::Unspecified => return Err(malformed(&"an operation without a kind")),
    };
    Ok((message.key.clone(), operation))
}

pub(super) fn update_features(message: pb::UpdateFeatures) -> Decision {
    let pb::UpdateFeatures { updates, validate_only } = message;
    let understood: Result<Vec<_>, _> = updates.iter().map(feature_update).collect();
    Box::new(move |context| {
        let decided = match &understood {
            Ok(updates) => {
                let result = FeatureControl::new(context.image, context.config).update_features(updates);
                outcome(result).map(|outcome| outcome.map_err(|error| to_request_error(&error)))
            }
            Err(rejection) => outcome(Err(rejection.clone())),
        };
        unless_validating(decided, validate_only).map(|outcome| match outcome {
            Ok(_) => {
                let features =
                    updates.into_iter().map(|update| pb::FeatureOutcome { name: update.name, refusal: None });
                Outcome::UpdateFeatures(pb::UpdateFeaturesOutcome { features: features.collect() })
            }
            Err(rejection) => Outcome::Refusal(rejection),
        })
    })
}

fn feature_update(message: &pb::FeatureUpdate) -> Result<FeatureUpdate, pb::RequestError> {
    use pb::feature_update::Kind;
    let kind = match message.kind() {
        Kind::Upgrade => FeatureUpdateKind::Upgrade,
        Kind::SafeDowngrade => FeatureUpdateKind::SafeDowngrade,
        Kind::UnsafeDowngrade => FeatureUpdateKind::UnsafeDowngrade,
        Kind::Unspecified => return Err(malformed(&"a feature update without a kind")),
    };
    let level = u16::try_from(message.level)
        .map_err(|_| malformed(&format!("{} is not a valid feature level", message.level)))?;
    Ok(FeatureUpdate { name: message.name.clone(), level, kind })
}

pub(super) fn unregister_broker(message: &pb::UnregisterBroker) -> Decision {
    let broker = BrokerId(message.broker_id);
    Box::new(move |context| {
        let control = ClusterControl::new(context.image, context.config, context.next_offset, context.now);
        outcome(control.unregister(context.liveness, broker)).map(|outcome| {
            let rejection = outcome.err().map(|error| to_request_error(&error));
            Outcome::UnregisterBroker(pb::UnregisterBrokerOutcome { refusal: rejection })
        })
    })
}
