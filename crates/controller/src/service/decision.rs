//! Decisions of the active controller on decoded requests.

use klamm_control::ControlResult;
use klamm_pb::controller::v1 as pb;
use pb::submit_response::Outcome;

use crate::active::DecisionContext;

/// A decoded change that is ready for a decision.
pub(super) type Decision = Box<dyn FnOnce(&mut DecisionContext<'_>) -> ControlResult<Outcome> + Send>;

/// The items of a request, each decoded or rejected independently.
pub(super) struct DecodedItems<T> {
    understood: Vec<T>,
    /// One per item: the error of an item that could not be decoded.
    rejections: Vec<Option<pb::RequestError>>,
}

impl<T> DecodedItems<T> {
    pub(super) fn of(items: impl Iterator<Item = Result<T, pb::RequestError>>) -> Self {
        let mut sorted = Self { understood: Vec::new(), rejections: Vec::new() };
        for item in items {
            match item {
                Ok(item) => {
                    sorted.understood.push(item);
                    sorted.rejections.push(None);
                }
                Err(rejection) => sorted.rejections.push(Some(rejection)),
            }
        }
        sorted
    }

    /// The items that could be decoded.
    pub(super) fn decoded(&self) -> &[T] {
        &self.understood
    }

    /// The result of every item in the order of the request, given the results of the decoded ones.
    pub(super) fn merge_results<O>(
        self,
        outcomes: Vec<Result<O, pb::RequestError>>,
    ) -> Vec<Result<O, pb::RequestError>> {
        let mut outcomes = outcomes.into_iter();
        let outcome = |rejection: Option<pb::RequestError>| match rejection {
            Some(rejection) => Some(Err(rejection)),
            None => outcomes.next(),
        };
        self.rejections.into_iter().filter_map(outcome).collect()
    }
}

/// The same decision, without its records if the request is validation only.
pub(super) fn unless_validating<T>(result: ControlResult<T>, validate_only: bool) -> ControlResult<T> {
    if validate_only { ControlResult { records: Vec::new(), ..result } } else { result }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outcomes_come_in_the_order_of_the_request() {
        let rejection = pb::RequestError { code: 42, message: String::new() };
        let items = DecodedItems::of([Ok(1), Err(rejection.clone()), Ok(3)].into_iter());
        assert_eq!(items.decoded(), [1, 3]);
        assert_eq!(
            items.merge_results(vec![Ok("one"), Ok("three")]),
            [Ok("one"), Err(rejection), Ok("three")]
        );
    }
}
