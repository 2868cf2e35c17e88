//! Tests of Protobuf schemas.

mod damage;
mod decoding;
mod dialects;
mod encoding;
mod parsing;
mod printing;
mod property;
mod rules;

use super::ProtobufSchema;
use crate::references::References;

const ORDER: &str = include_str!("files/order.proto");
const LEGACY: &str = include_str!("files/legacy.proto");
const OPTIONS: &str = include_str!("files/options.proto");
const IMPORTS: [(&str, &str); 1] = [("shop/options.proto", OPTIONS)];
/// Each text with the descriptor that `protoc` 35.1 made of it.
const FILES: [(&str, &str); 3] = [
    (ORDER, include_str!("files/order.base64")),
    (LEGACY, include_str!("files/legacy.base64")),
    (OPTIONS, include_str!("files/options.base64")),
];

/// The imports of a file of [`FILES`].
fn imports_of(text: &str) -> &'static [(&'static str, &'static str)] {
    if text == OPTIONS { &[] } else { &IMPORTS }
}

fn references(files: &[(&str, &str)]) -> References {
    files.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned())).collect()
}

#[track_caller]
fn parsed(text: &str, files: &[(&str, &str)]) -> ProtobufSchema {
    ProtobufSchema::parse(text, &references(files)).unwrap_or_else(|error| panic!("{error}\n{text}"))
}

#[track_caller]
fn assert_refused(text: &str, files: &[(&str, &str)], start: &str, part: &str) {
    let error =
        ProtobufSchema::parse(text, &references(files)).map(|schema| schema.text()).unwrap_err().to_string();
    assert!(error.starts_with(start) && error.contains(part), "{error}");
}

fn proto2(body: &str) -> String {
    format!("syntax = \"proto2\";\n{body}")
}

fn proto3(body: &str) -> String {
    format!("syntax = \"proto3\";\n{body}")
}

/// Each problem as its kind and its path.
fn problems(reader: &ProtobufSchema, writer: &ProtobufSchema) -> Vec<String> {
    let problems = reader.problems_reading(writer).into_iter();
    problems.map(|problem| format!("{} {}", problem.kind, problem.path).trim().to_owned()).collect()
}

/// `SplitMix64`.
struct Random(u64);

impl Random {
    fn below(&mut self, end: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ self.0 >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        usize::try_from((mixed ^ mixed >> 31) % end as u64).unwrap()
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())]
    }
}
