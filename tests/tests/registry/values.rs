//! Generated values are accepted and shown as the libraries of Java and Python read them.
//!
//! The programs in `tests/clients/values` take a line of JSON for each schema: `schema`, and `data` with values in hex.
//! Python generates and writes the values, and Java writes them again. Then both read all of them, and damaged copies.
//! A reading is null if the library fails, and otherwise has the `value` in the form of Klamm's display. There,
//! `{"$hex": …}` stands for bytes, and `{"$float": …}` for a binary fraction. Python gives a well-known type of Protobuf
//! as `{"$either": […]}`: its fields, and its own JSON if it has one. Valid JSON, which is shown as it is, has the value true.

use std::collections::BTreeMap;
use std::fs;
use std::process::Command;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use klamm_schema::{Budget, Checker, Decoder, Framed, RecordPart, References, SchemaFormat, SchemaId};
use klamm_tests::skip;
use klamm_tests::tools::{Jars, JavaProgram, PythonEnvironment, workspace};
use klamm_types::SplitMix64;
use serde_json::{Value, json};

const FORMATS: [SchemaFormat; 3] = [SchemaFormat::Avro, SchemaFormat::Protobuf, SchemaFormat::Json];
const DAMAGED_COPIES: usize = 4;
const UNKNOWN_FIELDS: &str = "[fields not in the schema]";

#[test]
fn values_of_30_schemas_are_read_as_by_java_and_python() {
    compare("values_of_30_schemas_are_read_as_by_java_and_python", 30);
}

#[test]
#[ignore = "a long campaign"]
fn values_of_1_000_schemas_are_read_as_by_java_and_python() {
    compare("values_of_1_000_schemas_are_read_as_by_java_and_python", 1_000);
}

struct Libraries {
    java: JavaProgram,
    python: PythonEnvironment,
    format: SchemaFormat,
}

impl Libraries {
    fn python(&self, action: &str) -> Command {
        let mut command = self.python.command();
        command.arg(workspace().join("tests/clients/values/values.py")).args([self.format.name(), action]);
        command
    }

    fn java(&self) -> Command {
        let mut command = self.java.command();
        command.arg(self.format.name());
        command
    }
}

fn lines(command: &mut Command) -> Vec<Value> {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    str::from_utf8(&output.stdout).unwrap().lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

fn readings(mut command: Command, cases: &[Value]) -> Vec<Value> {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, cases.iter().map(|case| case.to_string() + "\n").collect::<String>()).unwrap();
    lines(command.arg(file.path()))
}

fn compare(test: &str, schema_count: usize) {
    let sources = workspace().join("tests/clients/values");
    let jars = Jars::of_pom("values", &sources.join("pom.xml"));
    let java = jars.and_then(|jars| JavaProgram::compile(jars, &sources.join("Values.java")));
    let Some((java, python)) =
        skip::unless(test, java).zip(skip::unless(test, PythonEnvironment::schema_registry()))
    else {
        return;
    };
    let mut libraries = Libraries { java, python, format: SchemaFormat::Avro };
    let mut count = 0;
    for format in FORMATS {
        libraries.format = format;
        let mut faults = compare_format(&libraries, schema_count);
        count += faults.len();
        faults.sort_by_key(String::len);
        faults.iter().take(3).for_each(|fault| println!("{fault}\n"));
    }
    assert_eq!(count, 0, "the shortest faults of each format are printed above");
}

fn compare_format(libraries: &Libraries, schema_count: usize) -> Vec<String> {
    let format = libraries.format;
    let mut cases = lines(libraries.python("write").arg(schema_count.to_string()));
    let by_java = readings(libraries.java(), &cases);
    for (seed, (case, by_java)) in (0..).zip(cases.iter_mut().zip(by_java)) {
        let written = by_java.as_array().unwrap().iter().filter_map(|reading| reading.get("written"));
        let mut data: Vec<_> = case["data"].as_array().unwrap().iter().chain(written).map(bytes_of).collect();
        let mut random = SplitMix64::new(seed);
        let copies = data.iter().flat_map(|sound| [sound; DAMAGED_COPIES]);
        let copies: Vec<_> = copies.map(|sound| damaged(sound, &mut random)).collect();
        case["undamaged"] = data.len().into();
        data.extend(copies);
        case["data"] = data.iter().map(|bytes| hex(bytes)).collect();
    }
    let by_java = readings(libraries.java(), &cases);
    let by_python = readings(libraries.python("read"), &cases);
    let mut counts = BTreeMap::<_, usize>::new();
    let mut faults = Vec::new();
    for (seed, case) in cases.iter().enumerate() {
        let schema = case["schema"].as_str().unwrap();
        let checker = Checker::new(format, schema, &References::new()).unwrap();
        let decoder = Decoder::new(format, schema, &References::new()).unwrap();
        for (index, data) in case["data"].as_array().unwrap().iter().enumerate() {
            let readings = [&by_java, &by_python].map(|all| all[seed][index].get("value"));
            let is_damaged = index as u64 >= case["undamaged"].as_u64().unwrap();
            match judge(&checker, &decoder, &bytes_of(data), readings, is_damaged) {
                Ok(outcome) => {
                    *counts.entry((if is_damaged { "damaged" } else { "written" }, outcome)).or_default() +=
                        1;
                }
                Err(fault) => {
                    faults.push(format!("{format:?}, seed {seed}: {fault}\n{schema}\n{data}\n{readings:?}"));
                }
            }
        }
    }
    println!("{format:?}: {counts:?}, {} faults", faults.len());
    for common in [("written", "accepted"), ("damaged", "accepted"), ("damaged", "refused")] {
        assert!(counts.get(&common) > Some(&schema_count), "{format:?}: {counts:?}");
    }
    faults
}

/// Where the libraries disagree about damaged data, the value is disputed and either verdict is right.
fn judge(
    checker: &Checker,
    decoder: &Decoder,
    data: &[u8],
    readings: [Option<&Value>; 2],
    is_damaged: bool,
) -> Result<&'static str, String> {
    let format = decoder.format();
    let indexes: &[u8] = if format == SchemaFormat::Protobuf { &[0] } else { &[] };
    let value = [&SchemaId::Number(1).prefix(), indexes, data].concat();
    let framed = Framed::find(RecordPart::Value, &value, &[]).unwrap();
    let verdict = checker.check(&framed, &mut Budget::full());
    let shown = decoder.decode(&framed);
    match readings {
        [None, None] => {
            return verdict.err().map(|_| "refused").ok_or("accepted what no library reads".to_owned());
        }
        [Some(java), Some(python)] if agree(java, python) => {}
        // The generator of JSON also writes invalid values.
        _ if is_damaged || format == SchemaFormat::Json => return Ok("disputed"),
        _ => return Err("the libraries disagree about what one of them has written".to_owned()),
    }
    // Java reads a byte above 1 as false, and Python as true. They agree if a later entry of a map has the same key.
    let is_in_replaced_entry = |text: String| text.contains(']') && text.ends_with("is not a boolean");
    if is_damaged && verdict.as_ref().is_err_and(|problem| is_in_replaced_entry(problem.to_string())) {
        return Ok("disputed");
    }
    verdict.map_err(|problem| format!("refused: {problem}"))?;
    let shown = shown.map_err(|error| format!("not shown: {error}"))?;
    let is_right = format == SchemaFormat::Json && shown.as_bytes() == data
        || format != SchemaFormat::Json && {
            let mut shown: Value = serde_json::from_str(&shown).unwrap();
            shown.as_object_mut().unwrap().remove(UNKNOWN_FIELDS);
            readings[1].is_some_and(|python| is_shown_as(python, &shown))
        };
    if is_right { Ok("accepted") } else { Err(format!("shown as {shown}")) }
}

fn agree(java: &Value, python: &Value) -> bool {
    if let (Some(java), Some(python)) = (fraction(&java["$float"]), fraction(&python["$float"])) {
        return java == python || java.is_nan() && python.is_nan();
    }
    parts_fit(java, python.get("$either").map_or(python, |forms| &forms[0]), agree)
}

fn is_shown_as(reading: &Value, shown: &Value) -> bool {
    let text = shown.as_str().unwrap_or("?");
    if let Some(forms) = reading["$either"].as_array() {
        return forms.iter().any(|form| is_shown_as(form, shown));
    }
    if let Some(digits) = reading.get("$hex") {
        let bytes = bytes_of(digits);
        return text == format!("0x{}", hex(&bytes))
            || text == BASE64_STANDARD.encode(&bytes)
            || text.as_bytes() == bytes;
    }
    if let Some(number) =
        fraction(&reading["$float"]).or(reading.as_f64().filter(|_| reading.is_f64() || shown.is_f64()))
    {
        // A `float` is shown with the fewest digits that identify it, and the parser of this test may miss the last bit.
        return fraction(shown).is_some_and(|shown| {
            f64::from(shown as f32) == number
                || shown.to_bits().abs_diff(number.to_bits()) <= 2
                || shown.is_nan() && number.is_nan()
        });
    }
    parts_fit(reading, shown, is_shown_as)
}

fn parts_fit(one: &Value, other: &Value, fits: fn(&Value, &Value) -> bool) -> bool {
    match (one, other) {
        (Value::Array(one), Value::Array(other)) => {
            one.len() == other.len() && one.iter().zip(other).all(|(one, other)| fits(one, other))
        }
        (Value::Object(one), Value::Object(other)) => {
            one.len() == other.len()
                && one.iter().all(|(key, one)| other.get(key).is_some_and(|other| fits(one, other)))
        }
        _ => one == other,
    }
}

fn fraction(value: &Value) -> Option<f64> {
    value.as_f64().or_else(|| value.as_str()?.parse().ok())
}

fn damaged(sound: &[u8], random: &mut SplitMix64) -> Vec<u8> {
    let mut bytes = sound.to_vec();
    let length = bytes.len() as u64;
    let at = random.below(length.max(1)) as usize;
    let byte = bytes.get(random.below(length.max(1)) as usize).copied().unwrap_or(8);
    match random.below(6) {
        _ if bytes.is_empty() => bytes.push(byte),
        0 => bytes.truncate(at),
        1 => bytes.insert(at, byte),
        2 => _ = bytes.remove(at),
        3 => bytes[at] = byte,
        _ => bytes[at] ^= 1 << random.below(8),
    }
    bytes
}

fn hex(bytes: &[u8]) -> String {
    bytes
        .iter()
        .flat_map(|byte| [byte >> 4, byte & 15])
        .filter_map(|digit| char::from_digit(digit.into(), 16))
        .collect()
}

fn bytes_of(hex: &Value) -> Vec<u8> {
    let digits = hex.as_str().unwrap();
    (0..digits.len()).step_by(2).map(|at| u8::from_str_radix(&digits[at..at + 2], 16).unwrap()).collect()
}

#[test]
fn a_wrong_number_is_not_taken_for_the_right_one() {
    let reading = json!({"a": [{"$float": "0.10000000149011612"}, "5.17", 9_007_199_254_740_993_u64]});
    assert!(is_shown_as(&reading, &json!({"a": [0.1, "5.17", 9_007_199_254_740_993_u64]})));
    assert!(!is_shown_as(&reading, &json!({"a": [0.100_001, "5.17", 9_007_199_254_740_993_u64]})));
    assert!(!is_shown_as(&reading, &json!({"a": [0.1, "0.05", 9_007_199_254_740_993_u64]})));
    assert!(!is_shown_as(&reading, &json!({"a": [0.1, "5.17", 9_007_199_254_740_992_u64]})));
}
