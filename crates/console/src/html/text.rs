//! How texts, numbers and times are written on a page.

use std::fmt::{self, Write};

use askama::filters::Escaper;
use klamm_client::time::in_utc;
pub(crate) use klamm_client::units::size_text as bytes;
pub(crate) use klamm_registry::client::encoded as urlencoded;
use klamm_types::Timestamp;

/// Escapes markup, and draws control and direction characters as codes, so that a name cannot pose as another one.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Visible;

impl Escaper for Visible {
    fn write_escaped_str<W: Write>(&self, mut dest: W, text: &str) -> fmt::Result {
        let mut written = 0;
        for (at, c) in text.char_indices() {
            let entity = match c {
                '<' => "&lt;",
                '>' => "&gt;",
                '&' => "&amp;",
                '"' => "&quot;",
                '\'' => "&#39;",
                c if is_hidden(c) => "",
                _ => continue,
            };
            dest.write_str(&text[written..at])?;
            dest.write_str(entity)?;
            if entity.is_empty() {
                write!(dest, "⟨U+{:04X}⟩", u32::from(c))?;
            }
            written = at + c.len_utf8();
        }
        dest.write_str(&text[written..])
    }
}

/// Whether a browser would draw nothing for it, or change the order of the surrounding text.
pub(crate) fn is_hidden(c: char) -> bool {
    match c {
        '\n' | '\t' => false,
        '\u{ad}' | '\u{61c}' | '\u{180e}' | '\u{feff}' => true,
        '\u{200b}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{206f}' => true,
        '\u{fff9}'..='\u{fffb}' | '\u{e0000}'..='\u{e007f}' => true,
        c => c.is_control(),
    }
}

/// `1204` as `1,204`.
pub(crate) fn count(number: impl Into<i128>) -> String {
    let number = number.into();
    let digits = number.unsigned_abs().to_string();
    let mut text = if number < 0 { "-".to_owned() } else { String::new() };
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// `1 record`, or `1,204 records`.
pub(crate) fn counted(number: impl TryInto<i128>, noun: &str) -> String {
    let number = number.try_into().unwrap_or(i128::MAX);
    format!("{} {noun}{}", count(number), if number == 1 { "" } else { "s" })
}

/// A time in UTC, to the millisecond; -1, which means none, and a value that is out of range are shown as a number.
pub(crate) fn time(at: Timestamp) -> String {
    match in_utc(at) {
        Some(time) if at != Timestamp::NONE => format!("{time:.3}").replace('T', " "),
        _ => at.0.to_string(),
    }
}

/// A span of time with one or two units: `8 s`, `4 min`, `3 h 10 min`.
pub(crate) fn span(millis: u64) -> String {
    let seconds = millis / 1000;
    let two = |large: u64, unit: &str, small: u64, part: &str| match small {
        0 => format!("{large} {unit}"),
        _ => format!("{large} {unit} {small} {part}"),
    };
    match seconds {
        0 if millis > 0 => format!("{millis} ms"),
        0..60 => format!("{seconds} s"),
        60..3_600 => format!("{} min", seconds / 60),
        3_600..86_400 => two(seconds / 3_600, "h", seconds % 3_600 / 60, "min"),
        _ => two(seconds / 86_400, "d", seconds % 86_400 / 3_600, "h"),
    }
}

/// A time as HTML. The script shows it in the browser's zone.
pub(crate) fn time_element(at: Timestamp) -> String {
    let text = time(at);
    if text.contains(' ') {
        format!("<time datetime=\"{}Z\">{text}</time>", text.replace(' ', "T"))
    } else {
        text
    }
}

/// The parts of a text, and whether each is code. Findings and advice put commands between backticks.
pub(crate) fn code_parts(text: &str) -> Vec<(&str, bool)> {
    text.split('`').zip([false, true].into_iter().cycle()).collect()
}

/// The current time by the local clock.
#[expect(clippy::disallowed_methods, reason = "the console shows how old things are")]
pub(crate) fn now() -> Timestamp {
    let since_1970 = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    Timestamp(since_1970.map_or(0, |since| i64::try_from(since.as_millis()).unwrap_or(i64::MAX)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn markup_and_hidden_characters_are_drawn() {
        let mut drawn = String::new();
        Visible.write_escaped_str(&mut drawn, "<b>'\u{202e}x\u{0}\r\n\u{1b}é").unwrap();
        assert_eq!(drawn, "&lt;b&gt;&#39;⟨U+202E⟩x⟨U+0000⟩⟨U+000D⟩\n⟨U+001B⟩é");
    }

    #[test]
    fn numbers_are_short_and_exact() {
        assert_eq!(
            [count(0), count(-999), count(1_204), count(u64::MAX)],
            ["0", "-999", "1,204", "18,446,744,073,709,551,615"]
        );
        assert_eq!([span(8_400), span(11_400_000)], ["8 s", "3 h 10 min"]);
    }

    #[test]
    fn times_are_shown_in_utc_or_as_a_number() {
        let shown = [-86_400_000, -1, i64::MAX].map(|millis| time(Timestamp(millis)));
        assert_eq!(shown, ["1969-12-31 00:00:00.000", "-1", "9223372036854775807"]);
    }
}
