//! Converts the values of Avro's dates, times, timestamps and durations to and from ISO text.

use chrono::{DateTime, NaiveDateTime, NaiveTime};

use crate::iso::{self, Duration, IsoError, NANOS_PER_SECOND};

const NANOS_PER_DAY: i128 = 86_400 * NANOS_PER_SECOND;

/// A logical type whose number counts from midnight, or from the start of 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Time {
    Date,
    OfDay(Unit),
    Instant(Unit),
    Local(Unit),
}

/// A fraction of a second. The discriminant is its number of decimals.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Unit {
    Millis = 3,
    Micros = 6,
    Nanos = 9,
}

impl Time {
    pub(super) fn number(self, text: &str) -> Result<i64, IsoError> {
        let count = match self {
            Self::Date => since_1970(iso::date(text)?.and_time(NaiveTime::MIN)) / NANOS_PER_DAY,
            Self::OfDay(unit) => {
                unit.count(since_1970(DateTime::UNIX_EPOCH.date_naive().and_time(iso::time_of_day(text)?)))?
            }
            Self::Instant(unit) => unit.count(since_1970(iso::instant(text)?))?,
            Self::Local(unit) => unit.count(since_1970(iso::local(text)?))?,
        };
        i64::try_from(count).map_err(|_| IsoError::OutOfRange)
    }

    /// Returns `None` for a number that no text stands for, such as a negative time of day.
    pub(super) fn text(self, number: i64) -> Option<String> {
        let nanos = i128::from(number)
            * match self {
                Self::Date => NANOS_PER_DAY,
                Self::OfDay(unit) | Self::Instant(unit) | Self::Local(unit) => unit.nanos(),
            };
        let seconds = nanos.div_euclid(NANOS_PER_SECOND).try_into().ok()?;
        let fraction = nanos.rem_euclid(NANOS_PER_SECOND).try_into().ok()?;
        let time = DateTime::from_timestamp(seconds, fraction)?.naive_utc();
        match self {
            Self::Date => iso::date_text(time.date()),
            Self::OfDay(_) => (0..NANOS_PER_DAY).contains(&nanos).then(|| time.time().to_string()),
            Self::Instant(_) => iso::date_time_text(time, Some(0)),
            Self::Local(_) => iso::date_time_text(time, None),
        }
    }
}

impl Unit {
    fn nanos(self) -> i128 {
        10_i128.pow(9 - self as u32)
    }

    /// Converts nanoseconds to this unit, unless that would drop a digit other than 0.
    fn count(self, nanos: i128) -> Result<i128, IsoError> {
        if nanos % self.nanos() != 0 {
            return Err(IsoError::TooPrecise { digits: self as u32 });
        }
        Ok(nanos / self.nanos())
    }
}

fn since_1970(time: NaiveDateTime) -> i128 {
    let time = time.and_utc();
    i128::from(time.timestamp()) * NANOS_PER_SECOND + i128::from(time.timestamp_subsec_nanos())
}

/// Encodes a duration: the months, days and milliseconds, each in four bytes.
pub(super) fn duration_bytes(text: &str) -> Result<Vec<u8>, IsoError> {
    let Duration { months, days, nanos } = Duration::parse(text)?;
    let mut bytes = Vec::new();
    for part in [months, days, Unit::Millis.count(nanos)?] {
        bytes.extend(u32::try_from(part).map_err(|_| IsoError::OutOfRange)?.to_le_bytes());
    }
    Ok(bytes)
}

pub(super) fn duration_text(bytes: &[u8]) -> Option<String> {
    let parts: &[[u8; 4]; 3] = bytes.as_chunks().0.try_into().ok()?;
    let [months, days, millis] = parts.map(|part| i128::from(u32::from_le_bytes(part)));
    Some(Duration { months, days, nanos: millis * Unit::Millis.nanos() }.text())
}

#[cfg(test)]
#[path = "time_test.rs"]
mod tests;
