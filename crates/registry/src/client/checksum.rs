//! A checksum of decoded JSON. Files have it beside the bytes of a record, so that a change of the JSON is noticed.

use std::collections::BTreeMap;

use md5::{Digest as _, Md5};
use serde_json::Value;

/// Eight hexadecimal digits. They depend neither on white space, nor on the order of members, nor on how a number or a
/// character is written, since tools such as `jq` change those.
pub fn checksum_of_json(json: &Value) -> String {
    let mut md5 = Md5::new();
    add(&mut md5, json);
    hex::encode(&md5.finalize()[..4])
}

fn add(md5: &mut Md5, json: &Value) {
    match json {
        Value::Array(items) => {
            md5.update(format!("[{}", items.len()));
            for item in items {
                add(md5, item);
            }
        }
        Value::Object(members) => {
            md5.update(format!("{{{}", members.len()));
            for (name, member) in BTreeMap::from_iter(members) {
                md5.update(Value::from(name.as_str()).to_string());
                add(md5, member);
            }
        }
        Value::Number(number) if number.is_f64() => {
            md5.update(format!(" {}", number.as_f64().unwrap_or_default()));
        }
        other => md5.update(format!(" {other}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_changed_content_changes_it() {
        let of = |json: &str| checksum_of_json(&json.parse().unwrap());
        assert_eq!(of(r#"{"a":[1.0,2.50],"b":"é"}"#), of(r#"{ "b": "\u00e9", "a": [1, 2.5] }"#));
        let different =
            ["[[1],2]", "[[1,2]]", "[1,2]", "[12]", r#"["12"]"#, "9007199254740993", "9007199254740992"];
        assert_eq!(std::collections::BTreeSet::from(different.map(of)).len(), different.len());
    }
}
