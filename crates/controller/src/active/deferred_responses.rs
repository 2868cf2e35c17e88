//! Responses that wait until the log is committed.

use std::collections::VecDeque;

use klamm_types::Offset;

use super::handle::ResponseCallback;
use crate::ControllerError;

/// Waiting responses, ordered by the offset that they depend on.
#[derive(Default)]
pub(crate) struct DeferredResponses {
    waiting: VecDeque<(Offset, ResponseCallback)>,
}

impl DeferredResponses {
    /// Keeps `answer` until `offset` is committed. Offsets must not decrease.
    pub(crate) fn defer(&mut self, offset: Offset, answer: ResponseCallback) {
        debug_assert!(
            self.waiting.back().is_none_or(|(last, _)| *last <= offset),
            "answers are deferred in order"
        );
        self.waiting.push_back((offset, answer));
    }

    /// Sends all responses that depend on nothing after `committed`.
    pub(crate) fn release(&mut self, committed: Offset) {
        while let Some((offset, answer)) = self.waiting.pop_front_if(|(offset, _)| *offset <= committed) {
            answer(Ok(offset));
        }
    }

    /// Sends `error` to all waiting requests.
    pub(crate) fn fail(&mut self, error: &ControllerError) {
        for (_, answer) in self.waiting.drain(..) {
            answer(Err(error.clone()));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[test]
    fn answers_leave_in_order_once_their_offset_is_committed() {
        let (sender, answers) = mpsc::channel();
        let mut deferred = DeferredResponses::default();
        for offset in [3, 3, 5, 9] {
            let sender = sender.clone();
            deferred.defer(Offset(offset), Box::new(move |outcome| sender.send(outcome).unwrap()));
        }
        deferred.release(Offset(2));
        assert_eq!(answers.try_iter().count(), 0);
        deferred.release(Offset(5));
        assert_eq!(answers.try_iter().collect::<Vec<_>>(), [3, 3, 5].map(|offset| Ok(Offset(offset))));
        deferred.fail(&ControllerError::Interrupted);
        assert_eq!(answers.try_iter().collect::<Vec<_>>(), [Err(ControllerError::Interrupted)]);
    }
}
