//! What producers and members have seen, and the check of it.
//!
//! Times are milliseconds since 1970. An acknowledgement is *confirmed* if it succeeded before the lock could have
//! expired. A later success proves nothing: offsets below the start offset always succeed.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::queues::dead_letters::{LIMIT_MESSAGE, Letter, REJECTED_MESSAGE};
use crate::queues::session::{Place, Verdict};

pub(super) const LOCK_MS: i64 = 3_000;
pub(super) const DELIVERY_LIMIT: i16 = 4;
pub(super) const BACKOFF_MS: i64 = 100;
/// Brokers convert between two clocks, each of which is rounded to milliseconds.
const ROUNDING_MS: i64 = 2;
/// A broker that was paused may serve a fetch this long after its member has given up on it.
const LATE_FETCH_MS: i64 = 5_000;

/// A record that its producer has got an offset for. Records of aborted transactions are not among them.
#[derive(Clone, Debug)]
pub(super) struct Produced {
    pub(super) value: Bytes,
    pub(super) sent: i64,
    pub(super) due: Option<i64>,
}

/// The times of a request and of its response.
#[derive(Clone, Copy, Debug)]
pub(super) struct Span {
    pub(super) sent: i64,
    pub(super) received: i64,
}

/// A fetch whose response no member has processed. It may have delivered any record of its partitions once.
#[derive(Clone, Debug)]
pub(super) struct UnseenFetch {
    pub(super) partitions: Vec<i32>,
    pub(super) span: Span,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Outcome {
    Succeeded,
    Refused,
    Unknown,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Acknowledgement {
    pub(super) verdict: Verdict,
    pub(super) span: Span,
    pub(super) outcome: Outcome,
}

#[derive(Clone, Debug)]
pub(super) struct Delivery {
    pub(super) value: Bytes,
    pub(super) count: i16,
    pub(super) span: Span,
    pub(super) acknowledgement: Option<Acknowledgement>,
}

impl Delivery {
    pub(super) fn confirmed(&self) -> Option<Acknowledgement> {
        let expiry = self.span.sent + LOCK_MS - ROUNDING_MS;
        self.acknowledgement.filter(|sent| sent.outcome == Outcome::Succeeded && sent.span.received < expiry)
    }

    /// Whether `verdict` was sent and may have taken effect.
    fn may_have(&self, verdict: Verdict) -> bool {
        self.acknowledgement.is_some_and(|sent| sent.verdict == verdict && sent.outcome != Outcome::Refused)
    }
}

/// Everything that is known about one offset.
#[derive(Clone, Default, Debug)]
pub(super) struct Trace {
    pub(super) produced: Option<Produced>,
    pub(super) deliveries: Vec<Delivery>,
    pub(super) letters: Vec<Letter>,
    /// The number of unseen fetches that may have delivered the record before its last letter.
    unseen_deliveries: usize,
}

pub(super) type History = BTreeMap<Place, Trace>;

impl Trace {
    pub(super) fn add_letter(&mut self, letter: Letter, written: i64, unseen: &[UnseenFetch]) {
        let produced = self.produced.as_ref().map_or(i64::MAX, |produced| produced.sent);
        let may_have_delivered = |fetch: &&UnseenFetch| {
            fetch.partitions.contains(&letter.place.0)
                && fetch.span.sent <= written + ROUNDING_MS
                && fetch.span.received >= produced - LATE_FETCH_MS
        };
        let count = unseen.iter().filter(may_have_delivered).count();
        // A new leader may deliver the record again, and write another letter.
        self.unseen_deliveries = self.unseen_deliveries.max(count);
        self.letters.push(letter);
    }

    /// Whether the members can have got the record with every count up to the limit. A count that a new leader
    /// repeats is one attempt.
    fn may_have_reached_limit(&self) -> bool {
        let is_missing = |count: &i16| self.deliveries.iter().all(|delivery| delivery.count != *count);
        (1..=DELIVERY_LIMIT).filter(is_missing).count() <= self.unseen_deliveries
    }

    /// The first rule that is broken, once the group has finished the record.
    pub(super) fn check(&self) -> Result<(), &'static str> {
        let produced =
            self.produced.as_ref().ok_or("an aborted or unknown record was delivered or has a letter")?;
        for delivery in &self.deliveries {
            require(delivery.value == produced.value, "delivered with another value")?;
            require((1..=DELIVERY_LIMIT).contains(&delivery.count), "the delivery count is out of range")?;
            let due = produced.due.unwrap_or(0);
            require(delivery.span.received + ROUNDING_MS >= due, "delivered before it was due")?;
            self.check_after(delivery)?;
        }
        for letter in &self.letters {
            require(letter.value.as_ref() == Some(&produced.value), "the letter has another value")?;
            let is_justified = match &*letter.message {
                REJECTED_MESSAGE => self.any_may_have(Verdict::Reject),
                LIMIT_MESSAGE => letter.count == DELIVERY_LIMIT && self.may_have_reached_limit(),
                _ => false,
            };
            require(is_justified, "a record that was not given up has a letter")?;
        }
        require(
            self.any_may_have(Verdict::Accept) || !self.letters.is_empty(),
            "neither accepted nor dead-lettered",
        )
    }

    /// Checks what happened after the confirmed acknowledgement of `delivery`.
    fn check_after(&self, delivery: &Delivery) -> Result<(), &'static str> {
        let Some(confirmed) = delivery.confirmed() else { return Ok(()) };
        let mut later =
            self.deliveries.iter().filter(|other| other.span.sent > confirmed.span.received).peekable();
        // Locks also end with the leader epoch. Another member may then have finished the record first.
        let rivals = self.deliveries.iter().filter(|other| other.span.received >= delivery.span.sent);
        let is_last = rivals.count() == 1;
        match confirmed.verdict {
            Verdict::Accept => {
                require(later.peek().is_none(), "delivered after a confirmed accept")?;
                require(!is_last || self.letters.is_empty(), "an accepted record has a letter")
            }
            Verdict::Reject => {
                require(later.peek().is_none(), "delivered after a confirmed reject")?;
                require(!is_last || !self.letters.is_empty(), "a rejected record has no letter")
            }
            Verdict::Release => {
                require(later.all(|other| other.count > delivery.count), "the delivery count has not risen")?;
                let due = confirmed.span.sent + (BACKOFF_MS << (delivery.count - 1)) - ROUNDING_MS;
                let mut again = self.deliveries.iter().filter(|other| other.count > delivery.count);
                require(again.all(|other| other.span.received >= due), "delivered again during its back-off")
            }
            Verdict::Gap => Ok(()),
        }
    }

    fn any_may_have(&self, verdict: Verdict) -> bool {
        self.deliveries.iter().any(|delivery| delivery.may_have(verdict))
    }
}

fn require(holds: bool, otherwise: &'static str) -> Result<(), &'static str> {
    if holds { Ok(()) } else { Err(otherwise) }
}

#[test]
fn the_checker_finds_each_kind_of_violation() {
    use Outcome::{Refused, Succeeded, Unknown};
    use Verdict::{Accept, Reject, Release};

    let value = Bytes::from_static(b"v");
    let delivery = |sent: i64, count, verdict, outcome| Delivery {
        value: value.clone(),
        count,
        span: Span { sent, received: sent + 1 },
        acknowledgement: Some(Acknowledgement {
            verdict,
            span: Span { sent: sent + 2, received: sent + 3 },
            outcome,
        }),
    };
    let letter = |count, message: &str| Letter {
        value: Some(value.clone()),
        count,
        message: message.to_owned(),
        ..Letter::default()
    };
    let check_with = |deliveries: &[Delivery], letters: &[Letter], unseen: &[UnseenFetch]| {
        let produced = Some(Produced { value: value.clone(), sent: 0, due: Some(100) });
        let mut trace = Trace { produced, deliveries: deliveries.to_vec(), ..Trace::default() };
        for letter in letters {
            trace.add_letter(letter.clone(), 5_000, unseen);
        }
        trace.check().err().unwrap_or("")
    };
    let check = |deliveries: &[Delivery], letters: &[Letter]| check_with(deliveries, letters, &[]);
    let accepted = |sent, count| delivery(sent, count, Accept, Succeeded);
    let released = || delivery(100, 1, Release, Succeeded);

    assert_eq!(check(&[released(), accepted(300, 2)], &[]), "");
    assert_eq!(check(&[delivery(100, 1, Accept, Unknown), accepted(200, 1)], &[]), "");
    assert_eq!(check(&[delivery(100, 1, Reject, Succeeded)], &[letter(1, REJECTED_MESSAGE)]), "");
    assert_eq!(check(&[], &[]), "neither accepted nor dead-lettered");
    assert_eq!(check(&[delivery(100, 1, Accept, Refused)], &[]), "neither accepted nor dead-lettered");
    assert_eq!(check(&[accepted(100, 1), accepted(200, 2)], &[]), "delivered after a confirmed accept");
    assert_eq!(check(&[accepted(50, 1)], &[]), "delivered before it was due");
    assert_eq!(check(&[accepted(100, DELIVERY_LIMIT + 1)], &[]), "the delivery count is out of range");
    assert_eq!(check(&[released(), accepted(150, 2)], &[]), "delivered again during its back-off");
    assert_eq!(check(&[released(), accepted(300, 1)], &[]), "the delivery count has not risen");
    assert_eq!(check(&[delivery(100, 1, Reject, Succeeded)], &[]), "a rejected record has no letter");
    assert_eq!(
        check(&[accepted(100, 1)], &[letter(DELIVERY_LIMIT, LIMIT_MESSAGE)]),
        "an accepted record has a letter"
    );
    for unjustified in [letter(1, REJECTED_MESSAGE), letter(2, LIMIT_MESSAGE)] {
        assert_eq!(check(&[released()], &[unjustified]), "a record that was not given up has a letter");
    }
    assert!(Trace { deliveries: vec![accepted(100, 1)], ..Trace::default() }.check().is_err());

    let attempts = [1, 2, 3, 4].map(|count| delivery(i64::from(count) * 1_000, count, Release, Succeeded));
    let given_up = [letter(DELIVERY_LIMIT, LIMIT_MESSAGE)];
    let unseen =
        |index, sent| UnseenFetch { partitions: vec![index], span: Span { sent, received: sent + 1 } };
    assert_eq!(check(&attempts, &given_up), "");
    assert_eq!(check_with(&attempts[..3], &given_up, &[unseen(0, 4_000)]), "");
    assert_eq!(
        check_with(&attempts[..3], &given_up, &[unseen(1, 4_000), unseen(0, 6_000), unseen(0, -6_000)]),
        "a record that was not given up has a letter"
    );
}
