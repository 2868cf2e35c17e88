//! Lets a session wait for the work that its next message can take along.

use std::future::poll_fn;
use std::task::Poll;

/// Continues after the tasks that are ready on this thread. `yield_now` would also wait for a poll of the sockets,
/// which is a system call, and for all tasks that become ready meanwhile.
pub(super) async fn after_ready_tasks() {
    let mut has_waited = false;
    poll_fn(|context| {
        if std::mem::replace(&mut has_waited, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}
