//! Converts the values of Avro's dates, times, timestamps and durations to and from ISO text.

use jiff::{SignedDuration, Span, civil};

use crate::iso::{self, EPOCH, IsoError};

const NANOS_PER_DAY: i128 = SignedDuration::from_hours(24).as_nanos();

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
            Self::Date => iso::date(text)?.duration_since(EPOCH.date()).as_nanos() / NANOS_PER_DAY,
            Self::OfDay(unit) => unit.count(iso::time_of_day(text)?.duration_since(civil::Time::MIN))?,
            Self::Instant(unit) => unit.count(iso::instant(text)?)?,
            Self::Local(unit) => unit.count(iso::local(text)?.duration_since(EPOCH))?,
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
        let time = EPOCH.checked_add(SignedDuration::try_from_nanos_i128(nanos)?).ok()?;
        match self {
            Self::Date => iso::date_text(time.date()),
            Self::OfDay(_) => (0..NANOS_PER_DAY).contains(&nanos).then(|| iso::time_text(time.time())),
            Self::Instant(_) => iso::date_time_text(time, Some(0)),
            Self::Local(_) => iso::date_time_text(time, None),
        }
    }
}

impl Unit {
    fn nanos(self) -> i128 {
        10_i128.pow(9 - self as u32)
    }

    /// Converts a duration to this unit, unless that would drop a digit other than 0.
    fn count(self, duration: SignedDuration) -> Result<i128, IsoError> {
        let nanos = duration.as_nanos();
        if nanos % self.nanos() != 0 {
            return Err(IsoError::TooPrecise { digits: self as u32 });
        }
        Ok(nanos / self.nanos())
    }
}

/// Encodes a duration: the months, days and milliseconds, each in four bytes.
pub(super) fn duration_bytes(text: &str) -> Result<Vec<u8>, IsoError> {
    let span = iso::duration(text)?;
    let months = 12 * i128::from(span.get_years()) + i128::from(span.get_months());
    let days = 7 * i128::from(span.get_weeks()) + i128::from(span.get_days());
    let time = span.years(0).months(0).weeks(0).days(0).try_into().map_err(|_| IsoError::OutOfRange)?;
    let mut bytes = Vec::new();
    for part in [months, days, Unit::Millis.count(time)?] {
        bytes.extend(u32::try_from(part).map_err(|_| IsoError::OutOfRange)?.to_le_bytes());
    }
    Ok(bytes)
}

pub(super) fn duration_text(bytes: &[u8]) -> Option<String> {
    let parts: &[[u8; 4]; 3] = bytes.as_chunks().0.try_into().ok()?;
    let [months, days, millis] = parts.map(|part| i64::from(u32::from_le_bytes(part)));
    let span = Span::new().hours(millis / 3_600_000).minutes(millis / 60_000 % 60);
    Some(span.milliseconds(millis % 60_000).try_months(months).ok()?.try_days(days).ok()?.to_string())
}

#[cfg(test)]
#[path = "time_test.rs"]
mod tests;
