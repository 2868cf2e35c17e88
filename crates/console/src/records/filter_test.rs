//! Conditions find what the pages display.

use super::*;
use crate::records::fixtures::{avro, record};

/// Reads conditions that are written as `field|path|how|text`.
fn filter(conditions: &[&str], takes_any: bool) -> Result<Filter, Failure> {
    let written = conditions.iter().map(|condition| {
        let mut parts = condition.splitn(4, '|').map(str::to_owned);
        let [field, path, how, text] = [(); 4].map(|()| parts.next().unwrap());
        WrittenCondition { field, path, how, text }
    });
    Filter::read(&written.collect::<Vec<_>>(), takes_any)
}

fn finds(how: &str, text: &str, value: &[u8]) -> bool {
    let filter = filter(&[&format!("value||{how}|{text}")], false).unwrap();
    filter.takes(&record(None, Some(value), &[]), &Decodings::default())
}

#[test]
fn a_part_is_found_whatever_its_case() {
    let contains = |bytes: &[u8], text| finds("contains", text, bytes);
    assert!(contains(b"The Order", "order") && contains(b"x", "") && contains(b"\xffab", "AB"));
    assert!(!contains(b"or", "order") && !contains(b"", "o") && !contains(b"ordeR", "orders"));
    assert!(finds("is", "", b"") && !finds("is", "", b"x"));
    assert!(contains(b"a.(b", ".(") && !contains(b"ab", ".") && contains("KÄSE".as_bytes(), "käse"));
}

#[test]
fn a_condition_that_is_not_understood_is_an_error() {
    for condition in [
        "path|$..price|above|70",
        "path|items[-1]|exists|",
        "path|price|above|299,50",
        "path|price|above|70 €",
        "value||below|1 200",
        "path|price|above|70 EUR",
        "path|price|above|1.299.000",
        "path|day|above|01.06.2026",
        "path|day|above|01-06-2026",
        "path|items[*].price > 70||",
        "time||above|15",
        "time||above|27-01-08",
        "time||above|2026",
        "time||above|1798734927",
    ] {
        assert!(filter(&[condition], false).is_err(), "{condition}");
    }
    for blank in ["path|price|above|", "time||is|", "value||lacks|"] {
        let priced = record(None, Some(br#"{"price":1}"#), &[]);
        assert!(filter(&[blank], false).unwrap().takes(&priced, &Decodings::default()), "{blank}");
    }
    let id = filter(&["path|id|is|12345678901234567890123"], false).unwrap();
    let has_id = |value: &[u8]| id.takes(&record(None, Some(value), &[]), &Decodings::default());
    assert!(has_id(br#"{"id":12345678901234567890123}"#) && !has_id(br#"{"id":12345678901234567890124}"#));
    let empty = filter(&["path|note|is|"], false).unwrap();
    let takes = |value: &[u8]| empty.takes(&record(None, Some(value), &[]), &Decodings::default());
    assert!(takes(br#"{"note":""}"#) && !takes(br#"{"note":"a"}"#));
}

#[test]
fn a_text_is_found_as_it_is_displayed() {
    let json = br#"{"name":"M\u00fcller \ud83d\ude00","url":"a\/b","path":"C:\\u00e4"}"#;
    for text in ["Müller 😀", "a/b", r#""name": "Müller"#, r#""name":"Müller"#, r"M\u00fcller"] {
        assert!(finds("contains", text, json) && !finds("lacks", text, json), "{text}");
    }
    assert!(finds("matches", r#""name":\s"M.ller"#, json) && !finds("contains", "ä", json));
    assert!(!finds("contains", "Müller", br"M\u00fcller"), "only JSON has escapes");
    assert!(finds("contains", r#"1, "b""#, b"{\n  \"a\": 1,\n  \"b\": 2\n}"));
    assert!(finds("contains", "a↵b", b"a\nb") && finds("is", "a⟨U+202E⟩", "a\u{202e}".as_bytes()));
    assert!(finds("contains", "FE 00", &[0xff, 0xfe, 0]) && finds("is", "ff fe 00", &[0xff, 0xfe, 0]));
    assert!(finds("is", "42", &42_i64.to_be_bytes()) && finds("below", "-1", &(-2_i32).to_be_bytes()));
    assert!(!finds("contains", "61 62", b"ab"), "text is not displayed as hex");
}

#[test]
fn each_part_has_its_conditions() {
    let order = record(
        Some(b"\0\0\0\0\x07\x08anna"),
        Some(b"\0\0\0\0\x07\x02"),
        &[("trace", b"12"), ("app", b"shop")],
    );
    let value = r#"{"id":9007199254740993,"price":"9.50","weight":2.50,"day":"2026-01-31","note":null}"#;
    let decodings = Decodings { key: avro(r#""anna""#), value: avro(value) };
    let cases = [
        ("key||is|anna", "key||is|ann"),
        ("key||above|al", "key||below|al"),
        ("key||exists|", "value||missing|"),
        ("path|id|is|9007199254740993", "path|id|is|9007199254740992"),
        ("path|id|above|9007199254740992", "path|id|below|9007199254740993"),
        ("path|price|below|10", "path|price|at-least|10"),
        ("path|weight|is|2.50", "path|weight|is-not|2.5"),
        ("path|day|at-most|2026-01-31", "path|day|above|1"),
        ("path|note|is|null", "path|note|above|a"),
        ("path|note|contains|", "path|gift|contains|"),
        ("path|gift|missing|", "key-path|id|exists|"),
        ("header||is|trace", "header||is|anna"),
        ("named-header|trace|above|9", "named-header|app|is|12"),
        ("any||contains|SHOP", "any||lacks|shop"),
        ("time||at-least|1970-01-02 12:00", "time||above|1970-01-02 12:00"),
        ("time||below|1970-01-03", "time||above|15m"),
        ("time||contains|01-02 12", "time||contains|01-02 13"),
    ];
    let takes =
        |conditions: &[&str], takes_any| filter(conditions, takes_any).unwrap().takes(&order, &decodings);
    for (hit, miss) in cases {
        assert!(takes(&[hit], false) && !takes(&[miss], false), "{hit} and {miss}");
        assert!(takes(&[hit, miss], true) && !takes(&[hit, miss], false), "{hit} and {miss}");
        assert!(!takes(&[miss, "any||contains|"], true), "a blank row is no condition");
    }
    let json_key = record(Some(br#"{"id":3}"#), None, &[]);
    assert!(
        filter(&["key-path|id|is|3", "value||missing|"], false)
            .unwrap()
            .takes(&json_key, &Decodings::default())
    );
}

#[test]
fn only_a_condition_that_every_hit_meets_narrows_the_search() {
    let conditions = ["key||is|anna", "time||above|@5000"];
    let all = filter(&conditions, false).unwrap();
    assert_eq!((all.whole_key(), all.since()), (Some(&b"anna"[..]), Some(Timestamp(5_000))));
    for other in [filter(&conditions, true), filter(&["key||is-not|anna", "time||below|@5000"], false)] {
        let other = other.unwrap();
        assert_eq!((other.whole_key(), other.since()), (None, None));
    }
}

#[test]
fn a_wrong_condition_is_explained() {
    for (condition, problem) in [
        ("any||matches|(", "Pattern: it is no regular expression"),
        (r"any||matches|(\w{1000}){1000}", "Pattern: "),
        ("time||above|soon", "Time: write a time"),
        ("path||is|1", "Field name: "),
        ("named-header||is|1", "Header name: "),
        ("any||near|1", "How: "),
    ] {
        let error = filter(&[condition], false).unwrap_err().to_string();
        assert!(error.starts_with(problem), "{error}");
    }
    assert!(filter(&["key||is|a"; CONDITIONS_MAX + 1], false).is_err());
}

#[test]
fn any_item_may_meet_a_condition() {
    let orders =
        [r#"[{"price":9},{"price":100}]"#, r#"[{"price":70},{"price":8.5}]"#, r#"[{"price":null},{}]"#, "[]"];
    for (condition, expected) in [
        ("above|70", &[0][..]),
        ("at-most|9", &[0, 1]),
        ("is|8.50", &[1]),
        ("is-not|70", &[0, 2, 3]),
        ("is|", &[]),
        ("above|z", &[]),
        ("missing|", &[3]),
    ] {
        let filter = filter(&[&format!("path|items[*].price|{condition}")], false).unwrap();
        let is_hit = |index: &usize| {
            let value = format!(r#"{{"items":{}}}"#, orders[*index]);
            filter.takes(&record(None, Some(value.as_bytes()), &[]), &Decodings::default())
        };
        assert_eq!(Vec::from_iter((0..orders.len()).filter(is_hit)), expected, "{condition}");
    }
}
