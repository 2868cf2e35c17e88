//! Lets a stopping node wait until its absence makes no partition and no quorum unavailable.

use std::time::Duration;

use klamm_broker::controller::client::ControllerClient;
use klamm_pb::controller::v1::StopRequest;
use klamm_rpc::Deadline;
use klamm_types::BrokerEpoch;

/// The time between two requests.
const INTERVAL: Duration = Duration::from_millis(100);
/// How long to look for an active controller. An election takes less time. Without a quorum, the node stops
/// after this.
const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns when the controller allows the stop, when there is none, or at `deadline`. `epoch` is that of the
/// node's broker.
pub(crate) async fn until_allowed(controller: &ControllerClient, epoch: BrokerEpoch, deadline: Deadline) {
    let mut logged = Vec::new();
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
