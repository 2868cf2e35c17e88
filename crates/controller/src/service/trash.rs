//! Changes of the trash: decodes the request for a decision, and encodes its result.

use klamm_control::{AclPolicy, ControlResult, ReplicationControl, Undelete};
use klamm_pb::controller::v1 as pb;
use klamm_types::{BrokerId, ErrorCode, TopicId, TopicName};
use pb::change_trash::Action;
use pb::submit_response::Outcome;

use super::decision::{Decision, unless_validating};
use super::request_error::{malformed, request_error, to_request_error};
use crate::active::{DecisionContext, log_trash_changes};

pub(super) fn change_trash(message: pb::ChangeTrash) -> Decision {
    Box::new(move |context| match decide(context, &message) {
        Ok(result) => result.map(|()| Outcome::ChangeTrash(pb::ChangeTrashOutcome {})),
        Err(refusal) => ControlResult::atomic(Vec::new(), Outcome::Refusal(refusal)),
    })
}

fn decide(
    context: &DecisionContext<'_>,
    message: &pb::ChangeTrash,
) -> Result<ControlResult<()>, pb::RequestError> {
    let id = message.topic_id.as_ref().try_into().map_err(|_| malformed(&"a topic id has 16 bytes"))?;
    let id = TopicId(id);
    let name = topic_name(&message.name)?;
    let control = ReplicationControl::new(context.image, context.config);
    let (decided, purge_reason) = match &message.action {
        Some(Action::Undelete(undelete)) => {
            let aside_name = Some(undelete.aside_name.as_str()).filter(|name| !name.is_empty());
            let wanted = Undelete {
                id,
                name,
                new_name: topic_name(&undelete.new_name)?,
                aside_name: aside_name.map(topic_name).transpose()?,
                accept_loss: undelete.accept_loss,
                acls: match (undelete.is_restricted, undelete.keeps_acls) {
                    (true, _) => AclPolicy::Restricted,
                    (false, true) => AclPolicy::Keep,
                    (false, false) => AclPolicy::Restore,
                },
            };
            // Holds end by the agreed time. If that lags, a pause must not get longer, nor retention come sooner.
            let agreed = context.agreed_time.unwrap_or(context.wall);
            match undelete.pause_ms {
                Some(pause_ms) => (control.pause_for_undelete(&wanted, agreed, pause_ms), ""),
                None => (control.undelete_topic(&wanted, agreed.max(context.wall)), ""),
            }
        }
        Some(Action::Erase(_)) => (control.erase_topic(id, &name), "an administrator has asked for it"),
        Some(Action::LogsLostOn(broker @ 0..)) => {
            (control.trashed_logs_lost(id, &name, BrokerId(*broker)), "")
        }
        Some(Action::LogsGivenUpOn(broker @ 0..)) => (
            control.trashed_logs_given_up(id, &name, BrokerId(*broker)),
            "all its logs have given way for room",
        ),
        Some(Action::LogsLostOn(_) | Action::LogsGivenUpOn(_)) | None => {
            return Err(malformed(&"a change of the trash without a valid action"));
        }
    };
    let result = unless_validating(decided.map_err(|error| to_request_error(&error))?, message.validate_only);
    log_trash_changes(context.image, &result.records, purge_reason);
    Ok(result)
}

fn topic_name(name: &str) -> Result<TopicName, pb::RequestError> {
    TopicName::new(name).map_err(|error| request_error(ErrorCode::InvalidTopicException, error.to_string()))
}
