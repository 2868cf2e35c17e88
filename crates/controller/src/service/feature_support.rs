//! Checks whether all controllers support a change of feature levels.
//!
//! Brokers list supported levels in their registrations. Controllers do not register, so they are asked. A
//! controller that does not support the records of a level stops at the first one, and if a majority stops,
//! the quorum is lost.

use futures_util::future::join_all;
use klamm_metadata::{FeatureRange, RecordError, feature_from_pb, shown_level};
use klamm_pb::controller::v1 as pb;
use klamm_pb::metadata::v1::FeatureRange as PbRange;
use klamm_types::ErrorCode;

use super::ServiceDependencies;
use crate::raft::WatchReceiver as _;

/// Why the controllers do not support `updates`; `None` if all of them do. Also `None` on a controller that
/// is not active, since it does not decide.
pub(super) async fn unsupported(
    dependencies: &ServiceDependencies,
    updates: &[pb::FeatureUpdate],
) -> Option<pb::RequestError> {
    if !dependencies.status.borrow().is_active {
        return None;
    }
    let others: Vec<_> = {
        let metrics = dependencies.raft.metrics();
        let metrics = metrics.borrow_watched();
        let nodes = metrics.membership_config.membership().nodes();
        let others = nodes.filter(|(id, _)| **id != metrics.id);
        others.map(|(id, node)| (*id, node.clone())).collect()
    };
    let asked =
        others.iter().map(|(id, node)| async { (*id, dependencies.transport.recall(*id, node).await) });
    for (id, answer) in join_all(asked).await {
        let problem = match answer {
            Ok(answer) => match understood(answer.features) {
                Ok(supported) => problem_of(&supported, updates),
                Err(error) => Some(format!("sent an invalid list of supported features: {error}")),
            },
            Err(error) => Some(format!("does not say what it supports: {error}")),
        };
        if let Some(problem) = problem {
            let code = ErrorCode::FeatureUpdateFailed.into();
            return Some(pb::RequestError { code, message: format!("controller {id} {problem}") });
        }
    }
    None
}

fn understood(features: Vec<PbRange>) -> Result<Vec<FeatureRange>, RecordError> {
    features.into_iter().map(feature_from_pb).collect()
}

fn problem_of(supported: &[FeatureRange], updates: &[pb::FeatureUpdate]) -> Option<String> {
    let is_supported = |update: &pb::FeatureUpdate| {
        let range = supported.iter().find(|range| range.name == update.name);
        let level = u16::try_from(update.level);
        update.level == 0 || range.is_some_and(|range| level.is_ok_and(|level| range.supports(level)))
    };
    let unsupported = updates.iter().find(|update| !is_supported(update))?;
    let level = shown_level(&unsupported.name, u16::try_from(unsupported.level).unwrap_or(u16::MAX));
    Some(format!("does not support level {level} of {}", unsupported.name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_level_needs_every_controller() {
        let supported = [FeatureRange { name: "metadata.version".to_owned(), level_min: 1, level_max: 2 }];
        let update = |name: &str, level| pb::FeatureUpdate { name: name.to_owned(), level, kind: 0 };
        let problem = |update| problem_of(&supported, &[update]);
        assert_eq!(problem(update("metadata.version", 2)), None);
        assert_eq!(problem(update("other", 0)), None);
        let reported = problem(update("metadata.version", 3));
        assert_eq!(reported.as_deref(), Some("does not support level 29 of metadata.version"));
        assert!(problem(update("other", 1)).is_some());
        // A binary that cannot answer this request yet supports no new levels.
        assert!(problem_of(&[], &[update("metadata.version", 2)]).is_some());
    }
}
