//! Rewrites the values of Protobuf options that `protox` or `prost-reflect` would refuse although `protoc` or
//! Confluent's registry accepts them.

use std::fmt::Write;

use super::tokens::{Refusal, Tokens, unquoted};
use crate::limits::SCHEMA_BYTES_MAX;

/// The `aggregate_value` of an option that was written as `NAME = []`. No valid message has this text.
pub(in crate::protobuf) const EMPTY_LIST: &str = "[ ]";

/// The most bytes that a text may grow to. Each element of a list gets a copy of its option's name.
const REWRITTEN_BYTES_MAX: usize = 4 * SCHEMA_BYTES_MAX;

/// Advances over `NAME = VALUE`. `separator` is the text between two options in this place.
pub(super) fn option(tokens: &mut Tokens<'_>, separator: &str) -> Result<(), Refusal> {
    let mut name = String::new();
    while tokens.is_at_word() || matches!(tokens.current(), "." | "(" | ")") {
        name.push_str(tokens.advance());
    }
    if !tokens.accept("=") {
        return Ok(());
    }
    // Only the list of a custom option is expanded. The parser would accept a standard option such as
    // `default` twice, and so miss the error.
    if tokens.current() == "[" && name.starts_with('(') {
        return assignments(tokens, &format!("{separator}{name} = "));
    }
    value(tokens);
    Ok(())
}

/// Turns a list, which only Confluent's parser accepts here, into one assignment for each element.
fn assignments(tokens: &mut Tokens<'_>, between: &str) -> Result<(), Refusal> {
    if tokens.ahead(1) == "]" {
        tokens.replace("{[");
        tokens.replace("]}");
        return Ok(());
    }
    tokens.replace(" ");
    loop {
        value(tokens);
        match (tokens.current(), tokens.ahead(1)) {
            ("]", _) => break,
            (",", "]") => {
                tokens.replace(" ");
                break;
            }
            (",", _) if tokens.written_bytes() > REWRITTEN_BYTES_MAX => {
                return tokens.refuse("the list is too long; write the option as one value in braces");
            }
            (",", _) => tokens.replace(between),
            _ => return tokens.refuse("expected ',' or ']'"),
        }
    }
    tokens.replace(" ");
    Ok(())
}

/// Advances over a scalar or a message. Each level of the recursion is inside a bracket, and `scan` has
/// limited their nesting.
fn value(tokens: &mut Tokens<'_>) {
    if tokens.accept("{") || tokens.accept("<") {
        while member(tokens) {}
        if matches!(tokens.current(), "}" | ">") {
            tokens.advance();
        }
    } else if tokens.is_at_string() {
        while tokens.is_at_string() {
            string(tokens);
        }
    } else {
        number_or_word(tokens);
    }
}

/// Advances over a field of a message in the text format. Returns false if none begins here.
fn member(tokens: &mut Tokens<'_>) -> bool {
    if tokens.is_at_word() {
        tokens.advance();
    } else if tokens.accept("[") {
        while tokens.is_at_word() || matches!(tokens.current(), "." | "/") {
            tokens.advance();
        }
        tokens.accept("]");
    } else {
        return false;
    }
    if tokens.current() == "[" && matches!(tokens.ahead(1), "{" | "<" | "]") {
        tokens.insert(":");
    }
    tokens.accept(":");
    if tokens.accept("[") {
        value(tokens);
        while tokens.accept(",") {
            value(tokens);
        }
        tokens.accept("]");
    } else {
        value(tokens);
    }
    if matches!(tokens.current(), "," | ";") {
        tokens.advance();
    }
    true
}

/// Writes the escapes of a string in the one form that all parsers read alike.
fn string(tokens: &mut Tokens<'_>) {
    let token = tokens.current();
    let Some(bytes) = unquoted(token).filter(|_| token.contains('\\')) else {
        tokens.advance();
        return;
    };
    let mut text = String::from('"');
    for byte in bytes {
        write!(text, "\\{byte:03o}").expect("a string grows");
    }
    tokens.replace(&(text + "\""));
}

fn number_or_word(tokens: &mut Tokens<'_>) {
    // `protox` takes no word after a sign, and the sign of `nan` has no meaning.
    if tokens.current() == "-" && tokens.ahead(1) == "nan" {
        tokens.replace(" ");
    }
    let is_negative = tokens.accept("-");
    let token = tokens.current();
    let is_decimal = !token.starts_with('0') && token.bytes().all(|byte| byte.is_ascii_digit());
    let largest = if is_negative { i64::MIN.unsigned_abs() } else { u64::MAX };
    if is_negative && token == "inf" {
        tokens.replace("1e999");
    } else if !token.is_empty() && is_decimal && !token.parse().is_ok_and(|number: u64| number <= largest) {
        // `protoc` reads a number that is too large for an integer as a float.
        tokens.replace(&format!("{token}.0"));
    } else if token.starts_with(|first: char| first.is_ascii_alphanumeric() || matches!(first, '_' | '.')) {
        tokens.advance();
    }
}
