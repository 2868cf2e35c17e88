//! Sends requests for every supported API in every version to a live node, and checks the responses. Kafka's own
//! serialisers also check all bytes.

mod bed;
mod cluster;
mod groups;
mod records;
mod security;
mod settings;
mod share_groups;
mod share_state;
mod streams_groups;
mod telemetry;
mod topics;
mod transactions;

use bed::Bed;

#[tokio::test]
async fn every_version_is_answered_as_kafka_would() {
    let mut bed = Bed::start().await;
    topics::are_described(&mut bed).await;
    topics::are_created(&mut bed).await;
    topics::grow(&mut bed).await;
    topics::are_deleted(&mut bed).await;
    records::are_written(&mut bed).await;
    records::are_read(&mut bed).await;
    records::are_found(&mut bed).await;
    records::have_producers(&mut bed).await;
    records::have_a_size(&mut bed).await;
    records::stay_in_their_directory(&mut bed).await;
    share_groups::have_members(&mut bed).await;
    share_groups::read_records(&mut bed).await;
    records::are_deleted(&mut bed).await;
    settings::are_described(&mut bed).await;
    settings::are_replaced(&mut bed).await;
    settings::are_altered(&mut bed).await;
    settings::are_listed(&mut bed).await;
    telemetry::is_pushed(&mut bed).await;
    cluster::is_described(&mut bed).await;
    cluster::returns_versions(&mut bed).await;
    groups::have_coordinators(&mut bed).await;
    groups::have_members(&mut bed).await;
    groups::have_offsets(&mut bed).await;
    groups::are_listed_and_deleted(&mut bed).await;
    groups::are_assigned_by_the_coordinator(&mut bed).await;
    share_state::is_stored(&mut bed).await;
    streams_groups::run_tasks(&mut bed).await;
    transactions::have_partitions(&mut bed).await;
    transactions::have_ends(&mut bed).await;
    transactions::have_offsets(&mut bed).await;
    transactions::are_listed(&mut bed).await;
    transactions::have_markers(&mut bed).await;
    security::has_no_login_here(&mut bed).await;
    security::has_acls(&mut bed).await;
    security::has_users(&mut bed).await;
    security::has_quotas(&mut bed).await;
    security::has_no_tokens_for_anonymous_clients(&mut bed).await;
    cluster::moves_leaders_and_replicas(&mut bed).await;
    cluster::has_a_quorum(&mut bed).await;
    cluster::knows_features_and_brokers(&mut bed).await;
    bed.finish().await;
}
