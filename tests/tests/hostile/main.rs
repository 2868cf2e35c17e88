//! Sends malformed requests to a live node, each on a separate connection, with a successful write and read on
//! another connection before and after it.
//!
//! Malformed frames, headers and batches have tests with more cases in `crates/kafka-api`; this covers the whole
//! node, including its controller and its disk.

mod administration;
mod bed;
mod frames;
mod groups;
mod records;
mod streams_groups;
mod telemetry;
mod transactions;

use bed::Bed;

#[tokio::test]
async fn nothing_that_a_client_sends_harms_a_node() {
    let mut bed = Bed::start().await;
    // This is first, since it measures the peak of the memory.
    telemetry::send_all(&mut bed).await;
    frames::send_all(&mut bed).await;
    records::send_all(&mut bed).await;
    administration::send_all(&mut bed).await;
    groups::send_all(&mut bed).await;
    streams_groups::send_all(&mut bed).await;
    transactions::send_all(&mut bed).await;
    bed.finish().await;
}
