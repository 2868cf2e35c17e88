//! Reads and prints dates, times and durations as ISO 8601 text. Avro and Protobuf accept the same spellings.
//!
//! Nothing is guessed or rounded: a year has four digits, and an instant needs its time zone. The parsers of
//! `chrono` would read `01-02-03` as a day of the year 1, so it only does the arithmetic of the calendar.

use std::fmt::Write as _;

use chrono::{Datelike as _, NaiveDate, NaiveDateTime, NaiveTime, TimeDelta};

pub(crate) const NANOS_PER_SECOND: i128 = 1_000_000_000;

/// How a decoder prints dates, times and durations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Dates {
    /// As the format's own JSON has them: numbers in Avro, and objects for Protobuf's `google.type` messages.
    #[default]
    Plain,
    /// As ISO 8601 text. A value that has no such text, such as the year 10000, stays plain.
    Iso,
}

/// Why a text is not a date, time or duration. The message continues a sentence that begins with the text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum IsoError {
    #[error("is not a date such as 2026-01-31")]
    Date,
    #[error("is not a time of day such as 12:30:00")]
    TimeOfDay,
    #[error("is not a date and time such as 2026-01-31T12:30:00Z")]
    Instant,
    #[error("is not a date and time such as 2026-01-31T12:30:00")]
    Local,
    #[error("is not a duration such as P1DT2H30M")]
    Duration,
    #[error("is not a valid date or time")]
    Nonexistent,
    #[error("has no time zone; end the time with Z for UTC, or with an offset such as +01:00")]
    NoZone,
    #[error("has a time zone, but the type is a local time; leave the zone out")]
    Zone,
    #[error("is more precise than the type, which has {digits} digits after the seconds")]
    TooPrecise { digits: u32 },
    #[error("is outside the range of the type")]
    OutOfRange,
    #[error("has years or months, whose length varies; write days or hours")]
    Months,
}

/// Reads `2026-01-31`.
pub(crate) fn date(text: &str) -> Result<NaiveDate, IsoError> {
    let mut reader = Reader::new(text, IsoError::Date);
    let date = reader.date()?;
    reader.end(date)
}

/// Reads `12:30`, `12:30:00` or `12:30:00.25`.
pub(crate) fn time_of_day(text: &str) -> Result<NaiveTime, IsoError> {
    let mut reader = Reader::new(text, IsoError::TimeOfDay);
    let time = reader.time()?;
    reader.end(time)
}

/// Reads a date and time, and its offset from UTC in seconds if it has one.
pub(crate) fn date_time(text: &str) -> Result<(NaiveDateTime, Option<i32>), IsoError> {
    Reader::new(text, IsoError::Local).date_time()
}

/// Reads a date and time that has no time zone.
pub(crate) fn local(text: &str) -> Result<NaiveDateTime, IsoError> {
    match date_time(text)? {
        (time, None) => Ok(time),
        (_, Some(_)) => Err(IsoError::Zone),
    }
}

/// Reads a date and time that has a time zone, and returns it in UTC.
pub(crate) fn instant(text: &str) -> Result<NaiveDateTime, IsoError> {
    let (time, offset) = Reader::new(text, IsoError::Instant).date_time()?;
    Ok(time - TimeDelta::seconds(offset.ok_or(IsoError::NoZone)?.into()))
}

/// Returns `None` for a year that four digits cannot hold.
pub(crate) fn date_text(date: NaiveDate) -> Option<String> {
    (0..=9_999).contains(&date.year()).then(|| date.to_string())
}

/// The seconds have as many of 0, 3, 6 or 9 decimals as they need, as in Protobuf's JSON.
pub(crate) fn date_time_text(time: NaiveDateTime, offset_seconds: Option<i32>) -> Option<String> {
    let zone = match offset_seconds {
        None => String::new(),
        Some(0) => "Z".to_owned(),
        Some(seconds) => {
            let minutes = seconds.unsigned_abs() / 60;
            if seconds % 60 != 0 || minutes >= 24 * 60 {
                return None;
            }
            format!("{}{:02}:{:02}", if seconds < 0 { '-' } else { '+' }, minutes / 60, minutes % 60)
        }
    };
    Some(format!("{}T{}{zone}", date_text(time.date())?, time.time()))
}

/// A duration. Months and days are separate, since their length varies. All parts have the same sign.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Duration {
    pub(crate) months: i128,
    pub(crate) days: i128,
    pub(crate) nanos: i128,
}

impl Duration {
    /// Reads a text such as `P1Y2M3W4DT5H6M7.5S` or `-PT90M`.
    pub(crate) fn parse(text: &str) -> Result<Self, IsoError> {
        let mut reader = Reader::new(text, IsoError::Duration);
        let sign = if reader.skip(&["-"]) { -1 } else { 1 };
        reader.expect(&["P"])?;
        if !reader.rest.ends_with(['Y', 'M', 'W', 'D', 'H', 'S']) {
            return Err(IsoError::Duration);
        }
        let months = 12 * reader.amount('Y') + reader.amount('M');
        let days = 7 * reader.amount('W') + reader.amount('D');
        let mut nanos = 0;
        if reader.skip(&["T"]) {
            nanos = (3_600 * reader.amount('H') + 60 * reader.amount('M')) * NANOS_PER_SECOND;
            if !reader.rest.is_empty() {
                let seconds = reader.number(reader.digits())?;
                nanos += i128::from(seconds) * NANOS_PER_SECOND + i128::from(reader.fraction()?);
                reader.expect(&["S"])?;
            }
        }
        reader.end(Self { months: sign * months, days: sign * days, nanos: sign * nanos })
    }

    /// Prints a duration that is not negative.
    pub(crate) fn text(self) -> String {
        let part = |amount, unit| if amount == 0 { String::new() } else { format!("{amount}{unit}") };
        let mut text = format!("P{}{}", part(self.months, 'M'), part(self.days, 'D'));
        if self.nanos == 0 {
            return if text == "P" { "PT0S".to_owned() } else { text };
        }
        let seconds = self.nanos / NANOS_PER_SECOND;
        // Writing to a string does not fail.
        let _ = write!(text, "T{}{}", part(seconds / 3_600, 'H'), part(seconds / 60 % 60, 'M'));
        let rest = self.nanos % (60 * NANOS_PER_SECOND);
        if rest != 0 {
            let _ = write!(text, "{}S", seconds_text(rest));
        }
        text
    }
}

/// Prints nanoseconds as seconds, without zeros at the end of the decimals.
pub(crate) fn seconds_text(nanos: i128) -> String {
    let sign = if nanos < 0 { "-" } else { "" };
    let text = format!("{sign}{}.{:09}", nanos.abs() / NANOS_PER_SECOND, nanos.abs() % NANOS_PER_SECOND);
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

/// Takes the parts of a text from left to right.
struct Reader<'a> {
    rest: &'a str,
    /// The error for a text of another form.
    malformed: IsoError,
}

impl<'a> Reader<'a> {
    fn new(text: &'a str, malformed: IsoError) -> Self {
        Self { rest: text.trim(), malformed }
    }

    fn date_time(mut self) -> Result<(NaiveDateTime, Option<i32>), IsoError> {
        let date = self.date()?;
        // Databases put a space in place of the T, as RFC 3339 allows.
        self.expect(&["T", "t", " "])?;
        let time = self.time()?;
        let offset = self.offset()?;
        self.end((date.and_time(time), offset))
    }

    fn date(&mut self) -> Result<NaiveDate, IsoError> {
        let year = self.number(4)?;
        self.expect(&["-"])?;
        let month = self.number(2)?;
        self.expect(&["-"])?;
        NaiveDate::from_ymd_opt(year.cast_signed(), month, self.number(2)?).ok_or(IsoError::Nonexistent)
    }

    fn time(&mut self) -> Result<NaiveTime, IsoError> {
        let hour = self.number(2)?;
        self.expect(&[":"])?;
        let minute = self.number(2)?;
        let (second, nanos) = if self.skip(&[":"]) { (self.number(2)?, self.fraction()?) } else { (0, 0) };
        NaiveTime::from_hms_nano_opt(hour, minute, second, nanos).ok_or(IsoError::Nonexistent)
    }

    /// Reads `Z`, `UTC`, `+01:00`, `+0100` or `+01`, if the text goes on.
    fn offset(&mut self) -> Result<Option<i32>, IsoError> {
        if self.rest.is_empty() {
            return Ok(None);
        }
        self.skip(&[" "]);
        if self.skip(&["Z", "z", "UTC"]) {
            return Ok(Some(0));
        }
        let sign = if self.rest.starts_with('-') { -1 } else { 1 };
        self.expect(&["+", "-"])?;
        let hours = self.number(2)?;
        let minutes = if self.skip(&[":"]) || !self.rest.is_empty() { self.number(2)? } else { 0 };
        if hours >= 24 || minutes >= 60 {
            return Err(IsoError::Nonexistent);
        }
        Ok(Some(sign * (3_600 * hours + 60 * minutes).cast_signed()))
    }

    /// Reads the decimals of a second as nanoseconds, if there are any.
    fn fraction(&mut self) -> Result<u32, IsoError> {
        if !self.skip(&[".", ","]) {
            return Ok(0);
        }
        let (digits, rest) = self.rest.split_at(self.digits());
        self.rest = rest;
        if digits.is_empty() {
            return Err(self.malformed);
        }
        let digits = digits.trim_end_matches('0');
        if digits.len() > 9 {
            return Err(IsoError::TooPrecise { digits: 9 });
        }
        format!("{digits:0<9}").parse().map_err(|_| self.malformed)
    }

    /// Reads a number with `unit` after it. If something else follows, it reads nothing and returns 0.
    fn amount(&mut self, unit: char) -> i128 {
        let (digits, rest) = self.rest.split_at(self.digits());
        let (Ok(amount), Some(rest)) = (digits.parse::<u32>(), rest.strip_prefix(unit)) else { return 0 };
        self.rest = rest;
        amount.into()
    }

    /// Reads a number of exactly `count` digits.
    fn number(&mut self, count: usize) -> Result<u32, IsoError> {
        if count == 0 || self.digits() < count {
            return Err(self.malformed);
        }
        let (digits, rest) = self.rest.split_at(count);
        self.rest = rest;
        digits.parse().map_err(|_| IsoError::OutOfRange)
    }

    /// Counts the digits that come next.
    fn digits(&self) -> usize {
        self.rest.bytes().take_while(u8::is_ascii_digit).count()
    }

    /// Skips one of `choices`, and returns whether there was one.
    fn skip(&mut self, choices: &[&str]) -> bool {
        let rest = choices.iter().find_map(|choice| self.rest.strip_prefix(choice));
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    fn expect(&mut self, choices: &[&str]) -> Result<(), IsoError> {
        if self.skip(choices) { Ok(()) } else { Err(self.malformed) }
    }

    fn end<T>(&self, value: T) -> Result<T, IsoError> {
        if self.rest.is_empty() { Ok(value) } else { Err(self.malformed) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_instant_is_read_as_programs_and_people_write_it() {
        for text in [
            "2026-01-31T12:30:00Z",
            "2026-01-31t12:30z",
            " 2026-01-31 12:30:00.000000000000 UTC ",
            "2026-01-31T13:30:00,0+01:00",
            "2026-01-31 13:30:00+01",
            "2026-01-31 07:00:00 -0530",
            "2026-02-01T00:30+12:00",
        ] {
            assert_eq!(instant(text).map(|time| time.and_utc().timestamp()), Ok(1_769_862_600), "{text}");
        }
    }

    #[test]
    fn nothing_is_guessed() {
        for text in ["", "01-02-03", "01/02/2026", "31.01.2026", "2026-1-2", "2026-01-311", "2026-01-3é"] {
            assert_eq!(date(text), Err(IsoError::Date), "{text}");
        }
        for (text, error) in [
            ("2026-01-31T12:30:00", IsoError::NoZone),
            ("2026-01-31", IsoError::Instant),
            ("2026-02-29T12:30:00Z", IsoError::Nonexistent),
            ("2026-01-31T24:00:00Z", IsoError::Nonexistent),
            ("2026-01-31T23:59:60Z", IsoError::Nonexistent),
            ("2026-01-31T12:30:00+24:00", IsoError::Nonexistent),
            ("2026-01-31T12:30:00.0000000001Z", IsoError::TooPrecise { digits: 9 }),
            ("2026-01-31T12:30:00.Z", IsoError::Instant),
            ("2026-01-31T12:30:00+01:", IsoError::Instant),
            ("2026-01-31 12:30:00 CET", IsoError::Instant),
            ("2026-01-31 12:30:00 UTC+1", IsoError::Instant),
            ("2026-01-31 02:30 PM", IsoError::Instant),
        ] {
            assert_eq!(instant(text), Err(error), "{text}");
        }
        assert_eq!(local("2026-01-31T12:30:00Z"), Err(IsoError::Zone));
        assert_eq!(time_of_day("12:30Z"), Err(IsoError::TimeOfDay));
    }

    #[test]
    fn durations_keep_months_and_days_apart() {
        let again = |text| Duration::parse(text).map(Duration::text);
        for (text, printed) in [
            ("P1Y2M3W4DT5H6M7.5S", "P14M25DT5H6M7.5S"),
            ("P1M", "P1M"),
            ("PT90M", "PT1H30M"),
            ("PT10S", "PT10S"),
            ("PT0,001S", "PT0.001S"),
            ("P0D", "PT0S"),
        ] {
            assert_eq!(again(text).as_deref(), Ok(printed));
        }
        for text in ["P", "PT", "P1DT", "P1S", "PT1D", "P1D1M", "PT1.5H", "PTS", "1D", "P99999999999D"] {
            assert_eq!(again(text), Err(IsoError::Duration), "{text}");
        }
    }
}
