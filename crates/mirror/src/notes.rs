//! Passes messages to the operator, but the same one only now and then: the copier's rounds repeat every few
//! seconds.

use std::cell::RefCell;
use std::collections::HashMap;
use std::time::Duration;

use tokio::time::Instant;

const REPEAT_INTERVAL: Duration = Duration::from_secs(600);

pub(crate) struct Notes<'a> {
    say: &'a dyn Fn(&str),
    said_at: RefCell<HashMap<String, Instant>>,
}

impl<'a> Notes<'a> {
    pub(crate) fn new(say: &'a dyn Fn(&str)) -> Self {
        Self { say, said_at: RefCell::default() }
    }

    pub(crate) fn say(&self, text: &str) {
        self.say_as(text, text);
    }

    /// Messages with the same `key` count as one, as those about a thousand partitions of a topic do.
    pub(crate) fn say_as(&self, key: &str, text: &str) {
        let mut said_at = self.said_at.borrow_mut();
        if said_at.get(key).is_none_or(|at| at.elapsed() >= REPEAT_INTERVAL) {
            said_at.insert(key.to_owned(), Instant::now());
            (self.say)(text);
        }
    }

    pub(crate) fn forget_old(&self) {
        self.said_at.borrow_mut().retain(|_, at| at.elapsed() < REPEAT_INTERVAL);
    }
}
