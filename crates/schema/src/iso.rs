//! Reads and prints dates, times and durations as ISO 8601 text. Avro and Protobuf accept the same spellings.
//!
//! Nothing is guessed or rounded: a year has four digits, and an instant needs its time zone.

use jiff::civil::{self, Date, DateTime, Time};
use jiff::fmt::temporal::{Pieces, SpanParser};
use jiff::tz::Offset;
use jiff::{SignedDuration, Span};

/// Instants are counted from here, because jiff's `Timestamp` ends before the last day of the year 9999.
pub(crate) const EPOCH: DateTime = civil::date(1970, 1, 1).at(0, 0, 0, 0);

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
pub(crate) fn date(text: &str) -> Result<Date, IsoError> {
    Ok(read(&format!("{}T00:00", text.trim()), IsoError::Date)?.0.date())
}

/// Reads `12:30`, `12:30:00` or `12:30:00.25`.
pub(crate) fn time_of_day(text: &str) -> Result<Time, IsoError> {
    match read(&format!("1970-01-01T{}", text.trim()), IsoError::TimeOfDay)? {
        (time, None) => Ok(time.time()),
        (_, Some(_)) => Err(IsoError::TimeOfDay),
    }
}

/// Reads a date and time, and its offset from UTC if it has one.
pub(crate) fn date_time(text: &str) -> Result<(DateTime, Option<Offset>), IsoError> {
    read(text, IsoError::Local)
}

/// Reads a date and time that has no time zone.
pub(crate) fn local(text: &str) -> Result<DateTime, IsoError> {
    match date_time(text)? {
        (time, None) => Ok(time),
        (_, Some(_)) => Err(IsoError::Zone),
    }
}

/// Reads a date and time that has a time zone, and returns the time since [`EPOCH`] in UTC.
pub(crate) fn instant(text: &str) -> Result<SignedDuration, IsoError> {
    let (time, offset) = read(text, IsoError::Instant)?;
    Ok(time.duration_since(EPOCH) - offset.ok_or(IsoError::NoZone)?.duration_since(Offset::UTC))
}

fn read(text: &str, malformed: IsoError) -> Result<(DateTime, Option<Offset>), IsoError> {
    // Databases write the zone after a space, and some write twelve decimals.
    let mut text = text.trim().replace("UTC", "Z").replace(" Z", "Z").replace(" +", "+").replace(" -", "-");
    if let Some(point) = text.find(['.', ',']) {
        let decimals = text[point + 1..].bytes().take_while(u8::is_ascii_digit).count();
        if decimals > 9 && text.drain(point + 10..=point + decimals).any(|digit| digit != '0') {
            return Err(IsoError::TooPrecise { digits: 9 });
        }
    }
    // jiff would take bare numbers, such as 1230 for a time of day, and would ignore a zone's name in brackets.
    if text.get(4..5) != Some("-") || text.get(13..14) != Some(":") || text.contains('[') {
        return Err(malformed);
    }
    let pieces = Pieces::parse(&text);
    let pieces = pieces.map_err(|error| if error.is_range() { IsoError::Nonexistent } else { malformed })?;
    let offset = pieces.to_numeric_offset();
    // jiff would round a leap second down.
    if text.contains(":60") || offset.is_some_and(|offset| offset.seconds().abs() >= 86_400) {
        return Err(IsoError::Nonexistent);
    }
    Ok((pieces.date().to_datetime(pieces.time().ok_or(malformed)?), offset))
}

/// Reads a text such as `P1Y2M3W4DT5H6M7.5S` or `-PT90M`.
pub(crate) fn duration(text: &str) -> Result<Span, IsoError> {
    SpanParser::new().parse_span(text.trim()).map_err(|_| IsoError::Duration)
}

/// Returns `None` for a year that four digits cannot hold.
pub(crate) fn date_text(date: Date) -> Option<String> {
    (date.year() >= 0).then(|| date.to_string())
}

/// The seconds have as many of 0, 3, 6 or 9 decimals as they need, as in Protobuf's JSON.
pub(crate) fn time_text(time: Time) -> String {
    let thousandths = [time.millisecond(), time.microsecond(), time.nanosecond()];
    let decimals = thousandths.iter().rposition(|part| *part != 0).map_or(0, |last| 3 * (last + 1));
    format!("{time:.decimals$}")
}

pub(crate) fn date_time_text(time: DateTime, offset_seconds: Option<i32>) -> Option<String> {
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
    Some(format!("{}T{}{zone}", date_text(time.date())?, time_text(time.time())))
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
            assert_eq!(instant(text), Ok(SignedDuration::from_secs(1_769_862_600)), "{text}");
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
            ("2026-01-31T12Z", IsoError::Instant),
        ] {
            assert_eq!(instant(text), Err(error), "{text}");
        }
        assert_eq!(local("2026-01-31T12:30:00Z"), Err(IsoError::Zone));
        assert_eq!(local("2026-01-31T12:30[Europe/Zurich]"), Err(IsoError::Local));
        for text in ["20260131", "2026-01-31T12:30", "2026-01-31T12:30:00Z"] {
            assert_eq!(date(text), Err(IsoError::Date), "{text}");
        }
        for text in ["12:30Z", "12", "1230", "2026-01-31T12:30"] {
            assert_eq!(time_of_day(text), Err(IsoError::TimeOfDay), "{text}");
        }
    }
}
