//! Lets a stopping node wait until its absence makes no partition and no quorum unavailable.

use std::time::Duration;

use klamm_broker::controller::client::ControllerClient;
use klamm_pb::controller::v1::StopRequest;
use klamm_rpc::Deadline;
use klamm_types::BrokerEpoch;
use tokio::time::Instant;

/// The time between two requests.
const INTERVAL: Duration = Duration::from_millis(100);
/// If all nodes are stopped at once, they all ask the controller within this time. So during it, requests are
/// repeated after `FIRST_INTERVAL`, and the reasons to wait are not logged.
const AT_ONCE: Duration = Duration::from_millis(500);
const FIRST_INTERVAL: Duration = Duration::from_millis(20);
/// How long to look for an active controller. An election takes less time. Without a quorum, the node stops
/// after this.
const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns when the controller allows the stop, when there is none, or at `deadline`. `epoch` is that of the
/// node's broker.
pub(crate) async fn until_allowed(controller: &ControllerClient, epoch: BrokerEpoch, deadline: Deadline) {
    let mut logged = Vec::new();
    let started = Instant::now();
    loop {
        let request = StopRequest { caller: None, broker_epoch: epoch.0 };
        let obstacles =
            controller.call(request, CONTROLLER_TIMEOUT.min(deadline.remaining())).await.unwrap_or_default();
        if obstacles.is_empty() {
            return;
        }
        if deadline.remaining() < 2 * INTERVAL {
            return tracing::warn!(reason = obstacles.join("; "), "stopping although it is not safe");
        }
        if started.elapsed() < AT_ONCE {
            tokio::time::sleep(FIRST_INTERVAL).await;
            continue;
        }
        if obstacles != logged {
            tracing::warn!(
                reason = obstacles.join("; "),
                "waiting until this node may stop; a second signal ends it at once"
            );
            logged = obstacles;
        }
        tokio::time::sleep(INTERVAL).await;
    }
}
