use klamm_types::{BrokerId, ErrorCode};
use tokio::time::Instant;

use super::fake::{Call, FakeController, PATIENCE, Script, client_of, nowhere};
use super::*;

fn change() -> pb::submit_request::Change {
    pb::submit_request::Change::UnregisterBroker(pb::UnregisterBroker { broker_id: 5 })
}

fn passive() -> Script {
    Script { active: false, ..Script::default() }
}

#[tokio::test]
async fn the_active_controller_is_found_by_trying_nodes_and_following_hints() {
    let active = FakeController::start(Script::default()).await;
    let knows = FakeController::start(Script { hint: Some(active.location()), ..passive() }).await;
    let ignorant = FakeController::start(passive()).await;
    let mut client = client_of(&[&ignorant, &knows]);
    Arc::get_mut(&mut client.config).unwrap().quorum.insert(0, nowhere().await);
    let client = ControllerClient::new((*client.config).clone(), ChannelPool::default());
    let submitted = client.submit(change(), PATIENCE).await.unwrap();
    assert_eq!(submitted.applied, Offset(7));
    assert_eq!(active.script().calls.len(), 1);
    assert_eq!(knows.script().calls.len(), 1);
    // From now on this node is asked first.
    client.describe_quorum(PATIENCE).await.unwrap();
    assert_eq!(knows.script().calls.len(), 1);
}

#[tokio::test]
async fn a_change_whose_answer_is_lost_is_not_sent_again() {
    let first = FakeController::start(Script { mute: true, ..Script::default() }).await;
    let second = FakeController::start(Script::default()).await;
    let client = client_of(&[&first, &second]);
    let submitting = {
        let client = client.clone();
        tokio::spawn(async move { client.submit(change(), PATIENCE).await })
    };
    first.wait_for(|script| !script.calls.is_empty()).await;
    first.kill().await;
    let error = submitting.await.unwrap().unwrap_err();
    assert!(matches!(error, ControllerError::OutcomeUnknown { .. }), "{error}");
    assert!(!error.is_without_effect());
    assert!(second.script().calls.is_empty());
    // The next request goes to another node.
    client.submit(change(), PATIENCE).await.unwrap();
    assert_eq!(second.script().calls.len(), 1);
}

fn creation() -> pb::submit_request::Change {
    let topics = vec![pb::NewTopic::default()];
    pb::submit_request::Change::CreateTopics(pb::CreateTopics { topics, validate_only: false })
}

#[tokio::test]
async fn a_creation_is_repeated_with_its_token_when_the_controller_dies_or_is_replaced() {
    for dies in [true, false] {
        let first = FakeController::start(Script { mute: true, ..Script::default() }).await;
        let second = FakeController::start(Script::default()).await;
        let client = client_of(&[&first, &second]);
        let submitting = tokio::spawn(client.submit(creation(), PATIENCE));
        first.wait_for(|script| !script.calls.is_empty()).await;
        match dies {
            true => first.kill().await,
            false => client.on_served(&second.address),
        }
        submitting.await.unwrap().unwrap();
        let [sent, repeated] = [first, second].map(|controller| match &controller.script().calls[..] {
            [Call::Submit(request)] => request.change.clone(),
            calls => panic!("{calls:?}"),
        });
        assert!(sent == repeated && sent != Some(creation()), "{sent:?}, {repeated:?}");
    }
}

#[tokio::test]
async fn a_lost_creation_that_finds_no_other_controller_may_have_been_made() {
    let only = FakeController::start(Script { mute: true, ..Script::default() }).await;
    let submitting = tokio::spawn(client_of(&[&only]).submit(creation(), Duration::from_secs(2)));
    only.wait_for(|script| !script.calls.is_empty()).await;
    only.kill().await;
    let error = submitting.await.unwrap().unwrap_err();
    assert!(!error.is_without_effect(), "{error}");
}

#[tokio::test]
async fn a_change_that_is_not_answered_ends_at_its_timeout() {
    let mute = FakeController::start(Script { mute: true, ..Script::default() }).await;
    let client = client_of(&[&mute]);
    let expire = async {
        mute.wait_for(|script| !script.calls.is_empty()).await;
        tokio::time::pause();
        tokio::time::advance(PATIENCE).await;
    };
    let (result, ()) = tokio::join!(client.submit(change(), PATIENCE), expire);
    assert_eq!(result.unwrap_err(), ControllerError::OutcomeUnknown { cause: RpcError::TimedOut });
    assert_eq!(mute.script().calls.len(), 1);
}

#[tokio::test]
async fn a_repeatable_request_goes_to_another_node_after_a_timeout() {
    let mute = FakeController::start(Script { mute: true, ..Script::default() }).await;
    let other = FakeController::start(Script::default()).await;
    let client = client_of(&[&mute, &other]);
    client.describe_quorum(PATIENCE).await.unwrap();
    assert_eq!(mute.script().calls, [Call::Describe]);
    assert_eq!(other.script().calls, [Call::Describe]);
}

#[tokio::test]
async fn without_an_active_controller_the_error_says_that_nothing_changed() {
    let one = FakeController::start(passive()).await;
    let client = client_of(&[&one]);
    let error = loop {
        match client.submit(change(), Duration::from_millis(100)).await.unwrap_err() {
            // The timeout passed while a node was being asked, so the result is unknown.
            ControllerError::OutcomeUnknown { cause: RpcError::TimedOut } => {}
            error => break error,
        }
    };
    assert!(matches!(error, ControllerError::NotFound { .. }), "{error}");
    assert!(error.is_without_effect());
}

#[tokio::test]
async fn nodes_that_name_each_other_are_asked_with_pauses() {
    let one = FakeController::start(passive()).await;
    let two = FakeController::start(Script { hint: Some(one.location()), ..passive() }).await;
    one.update(|script| script.hint = Some(two.location()));
    let client = client_of(&[&one, &two]);
    let started = Instant::now();
    let error = client.submit(change(), Duration::from_millis(300)).await.unwrap_err();
    assert!(
        matches!(error, ControllerError::NotFound { .. } | ControllerError::OutcomeUnknown { .. }),
        "{error}"
    );
    assert!(started.elapsed() >= Duration::from_millis(200));
    // Pauses of 5, 10, 20, 40 and then 50 ms, with three requests between two pauses.
    let asked = one.script().calls.len() + two.script().calls.len();
    assert!((2..=40).contains(&asked), "{asked}");
}

#[tokio::test]
async fn a_rejected_request_is_not_retried() {
    let rejection = Some(ErrorCode::PolicyViolation);
    let active = FakeController::start(Script { rejection, ..Script::default() }).await;
    let client = client_of(&[&active]);
    let error = client.submit(change(), PATIENCE).await.unwrap_err();
    let code = ErrorCode::PolicyViolation;
    assert_eq!(error, ControllerError::Rejected { code, message: "as scripted".to_owned() });
    let error = client.call(pb::AlterPartitionRequest::default(), PATIENCE).await.unwrap_err();
    assert!(matches!(error, ControllerError::Rejected { .. }), "{error}");
    assert_eq!(active.script().calls.len(), 2);
}

#[tokio::test]
async fn a_foreign_cluster_is_reported_at_once() {
    let active = FakeController::start(Script::default()).await;
    let identity = NodeIdentity::new("another", BrokerId(1));
    let config = ControllerClientConfig::new(identity, vec![active.address.clone()]);
    let client = ControllerClient::new(config, ChannelPool::default());
    let error = client.describe_quorum(PATIENCE).await.unwrap_err();
    assert!(matches!(error, ControllerError::Impossible(RpcError::ForeignCluster { .. })), "{error}");
}

#[tokio::test]
async fn one_foreign_controller_of_three_is_passed_over_and_two_are_not() {
    let own = FakeController::start(Script::default()).await;
    let first = FakeController::start_in("another", Script::default()).await;
    let second = FakeController::start_in("another", Script::default()).await;
    let follower = FakeController::start(passive()).await;
    client_of(&[&first, &follower, &own]).submit(change(), PATIENCE).await.unwrap();
    let error = client_of(&[&first, &second, &follower]).submit(change(), PATIENCE).await.unwrap_err();
    assert!(matches!(error, ControllerError::Impossible(RpcError::ForeignCluster { .. })), "{error}");
}

#[tokio::test]
async fn a_block_of_producer_ids_is_requested_with_the_broker_epoch() {
    let active = FakeController::start(Script::default()).await;
    let request = pb::AllocateProducerIdsRequest { caller: None, broker_epoch: 3 };
    let block = client_of(&[&active]).call(request, PATIENCE).await.unwrap();
    assert_eq!((block.first, block.length), (3_000, 1_000));
}

#[tokio::test]
async fn a_call_without_a_response_is_given_up_when_another_controller_is_active() {
    let (old, new) =
        (FakeController::start(Script::default()).await, FakeController::start(Script::default()).await);
    let client = client_of(&[&old, &new]);
    let (mut active, addresses) = (client.active_changes(), client.controllers());
    client.on_served(&addresses[0]);
    let later = async { tokio::task::yield_now().await };
    assert_eq!(active.unless_away_from(&addresses[0], later).await, Some(()));
    client.on_served(&addresses[1]);
    assert_eq!(active.unless_away_from(&addresses[0], std::future::pending::<()>()).await, None);
}
