//! Lets a session wait for the appends that its next message can take along.
//!
//! With many producers on one partition, that saves messages. It would only delay a single producer, so a session waits
//! only if one of its last responses had more batches than one producer has in flight.

use std::future::poll_fn;
use std::task::Poll;

/// For so many responses, one with many batches counts as evidence of many producers.
const RESPONSES_REMEMBERED: u8 = 16;

#[derive(Debug, Default)]
pub(super) struct OtherProducers {
    responses_left: u8,
}

impl OtherProducers {
    pub(super) fn on_response(&mut self, has_many_batches: bool) {
        self.responses_left =
            if has_many_batches { RESPONSES_REMEMBERED } else { self.responses_left.saturating_sub(1) };
    }

    /// If there seem to be any, continues after the tasks that are ready on this thread. `yield_now` would also wait
    /// for a poll of the sockets, which is a system call, and for all tasks that become ready meanwhile.
    pub(super) fn let_pass(&self) -> impl Future<Output = ()> + use<> {
        let mut must_wait = self.responses_left > 0;
        poll_fn(move |context| {
            if !std::mem::take(&mut must_wait) {
                return Poll::Ready(());
            }
            context.waker().wake_by_ref();
            Poll::Pending
        })
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn a_session_waits_only_for_a_while_after_a_response_with_many_batches() {
        let mut others = OtherProducers::default();
        assert_eq!(others.let_pass().now_or_never(), Some(()));
        others.on_response(true);
        for _ in 0..RESPONSES_REMEMBERED {
            assert_eq!(others.let_pass().now_or_never(), None);
            others.on_response(false);
        }
        assert_eq!(others.let_pass().now_or_never(), Some(()));
    }
}
