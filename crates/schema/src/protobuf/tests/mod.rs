//! Tests of Protobuf schemas.

mod encoding;
mod parsing;
mod printing;
mod property;
mod rules;

use super::ProtobufSchema;
use crate::decoder::References;

fn references(files: &[(&str, &str)]) -> References {
    files.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned())).collect()
}

#[track_caller]
fn parsed(text: &str, files: &[(&str, &str)]) -> ProtobufSchema {
    ProtobufSchema::parse(text, &references(files)).unwrap_or_else(|error| panic!("{error}\n{text}"))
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
