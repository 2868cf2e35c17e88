//! Tests through the interface of the crate.

mod encoding;
mod generator;
mod limits;
mod parsing;
mod properties;
mod verdicts;

use crate::{Incompatibility, InvalidSchema, Policy, References, Schema, SchemaFormat};

const DRAFT_2020: &str = "https://json-schema.org/draft/2020-12/schema";

/// The texts in these tests have `'` for `"`.
fn try_parse(text: &str, references: &[(&str, &str)]) -> Result<Schema, InvalidSchema> {
    let references: References =
        references.iter().map(|(name, text)| ((*name).to_owned(), text.replace('\'', "\""))).collect();
    Schema::parse(SchemaFormat::Json, &text.replace('\'', "\""), &references)
}

fn parse(text: &str) -> Schema {
    try_parse(text, &[]).unwrap_or_else(|error| panic!("{text}: {error}"))
}

/// A schema of 2020-12 with these keywords.
fn modern(keywords: &str) -> String {
    format!("{{'$schema':'{DRAFT_2020}',{keywords}}}")
}

fn problems(writer: &str, reader: &str) -> Vec<Incompatibility> {
    parse(reader).problems_reading(&parse(writer), Policy::Strict)
}

fn encode(schema: &Schema, value: &str) -> Result<String, String> {
    let bytes = schema.encode(&value.replace('\'', "\""), None).map_err(|error| error.0)?;
    Ok(String::from_utf8(bytes).unwrap())
}
