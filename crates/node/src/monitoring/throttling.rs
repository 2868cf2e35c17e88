//! The notices about clients that a quota keeps delaying.

use std::sync::Arc;

use klamm_client::shell::word;
use klamm_kafka_api::{SocketServer, ThrottledClient};
use klamm_types::{Alarm, AlarmCode};

/// How many clients are named. A response has room for one more alarm.
const NAMED_MAX: usize = 19;

/// The source of the notices. It does not keep `server` alive.
pub(crate) fn source(server: &Arc<SocketServer>) -> impl Fn() -> Vec<Alarm> + use<> {
    let server = Arc::downgrade(server);
    move || server.upgrade().map(|server| alarms(&server)).unwrap_or_default()
}

fn alarms(server: &SocketServer) -> Vec<Alarm> {
    let mut ongoing = server.throttled_clients();
    ongoing.retain(|(_, throttling)| throttling.is_ongoing());
    let others = ongoing.len().checked_sub(NAMED_MAX).filter(|count| *count > 0).map(|count| {
        let message =
            format!("throttles {count} more clients, which klamm_quota_throttle_seconds_total names");
        Alarm::new(AlarmCode::ClientThrottled, message)
    });
    let alarms =
        ongoing.into_iter().take(NAMED_MAX).map(|(ThrottledClient { user, client_id, quota }, _)| {
            let message = format!(
                "throttles client id {} of user {} by its {quota} quota",
                word(&client_id),
                word(&user)
            );
            Alarm::new(AlarmCode::ClientThrottled, message).with_command("klamm quota list")
        });
    alarms.chain(others).collect()
}
