use klamm_broker_coordinators::CoordinatorError;
use klamm_types::BrokerId;

use super::*;
use crate::fixtures::cluster::{TestCluster, answer, context_of};
use crate::fixtures::groups::TestGroups;

fn ask(
    coordinator: Result<i32, CoordinatorError>,
    version: i16,
    kind: i8,
    key: &str,
) -> FindCoordinatorResponse {
    let test = TestCluster::with_brokers(&[(1, false), (2, false), (3, true)]);
    let groups = TestGroups::new();
    *groups.coordinator.lock().unwrap() = coordinator.map(BrokerId);
    let mut request = FindCoordinatorRequest { key_type: kind, ..FindCoordinatorRequest::default() };
    if version < BATCHED_SINCE {
        request.key = key.to_owned();
    } else {
        request.coordinator_keys = vec![key.to_owned()];
    }
    let handler = FindCoordinatorHandler::new(
        test.cluster(),
        groups,
        std::sync::Arc::new(crate::fixtures::transactions::NoTransactions),
        Arc::new(crate::fixtures::share_state::NoShareState),
    );
    answer(handler.handle(context_of::<FindCoordinatorRequest>(version), request))
}

#[test]
fn the_coordinator_of_a_group_is_named_in_every_version() {
    for version in 0..BATCHED_SINCE {
        let found = ask(Ok(2), version, GROUP, "g");
        assert_eq!((found.error_code, found.node_id, found.port, &*found.host), (0, 2, 9002, "host2"));
        assert_eq!(found.error_message.is_some(), version > 0);
    }
    for version in BATCHED_SINCE..=6 {
        let found = &ask(Ok(2), version, GROUP, "g").coordinators[0];
        assert_eq!((&*found.key, found.error_code, found.node_id, found.port), ("g", 0, 2, 9002));
    }
}

#[test]
fn a_coordinator_that_cannot_be_reached_is_not_available() {
    let code = ErrorCode::CoordinatorNotAvailable.code();
    let unavailable = [
        ask(Ok(3), 6, GROUP, "g"),
        ask(Err(CoordinatorError::NotAvailable), 6, GROUP, "g"),
        ask(Ok(2), 6, TRANSACTION, "t"),
    ];
    for response in unavailable {
        let found = &response.coordinators[0];
        assert_eq!((found.error_code, found.node_id, found.port), (code, -1, -1));
    }
    assert_eq!(ask(Ok(3), 0, GROUP, "g").error_code, code);
}

#[test]
fn unknown_kinds_and_malformed_share_keys_are_invalid() {
    let code = |version, kind, key| ask(Ok(2), version, kind, key).coordinators[0].error_code;
    let invalid = ErrorCode::InvalidRequest.code();
    let share = "a:group:AAAAAAAAAAAAAAAAAAAAAQ:0";
    assert_eq!(code(6, 3, "g"), invalid);
    assert_eq!(code(6, -1, "g"), invalid);
    assert_eq!(code(5, SHARE, share), invalid);
    assert_eq!(code(6, SHARE, share), 0);
    for key in ["", "g", "g:1", ":AAAAAAAAAAAAAAAAAAAAAQ:0", "g:x:0", "g:AAAAAAAAAAAAAAAAAAAAAQ:-1"] {
        assert_eq!(code(6, SHARE, key), invalid, "{key}");
    }
    assert_eq!(ask(Ok(2), 1, 9, "g").error_code, invalid);
}
