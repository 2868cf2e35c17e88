//! Reads a schema from a file.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use klamm_registry::client::{NewSchema, Reference, RegistryClient};
use klamm_schema::{Schema, SchemaFormat};
use serde_json::Value;

use crate::exit::Failure;
use crate::input::text_file;

/// Stops a data file from filling the memory. Each registry enforces its own limit on schemas.
const FILE_BYTES_MAX: usize = 32 << 20;

/// How to understand the file.
#[derive(Debug, clap::Args)]
pub(super) struct FileArgs {
    /// The language of the schema: avro, protobuf or json (JSON Schema). Default: by the name or the text of the file.
    #[arg(long = "type", value_name = "TYPE", value_parser = format)]
    kind: Option<SchemaFormat>,
    /// A schema that the file uses; may be repeated. NAME is an Avro name, an import path or a $ref. Without a
    /// version, the latest one is used.
    #[arg(long, short, value_name = "NAME=SUBJECT[:VERSION]", value_parser = reference)]
    reference: Vec<Reference>,
}

/// A schema file that was read.
#[derive(Debug)]
pub(super) struct SchemaFile {
    path: PathBuf,
    format: SchemaFormat,
    pub(super) schema: NewSchema,
}

impl FileArgs {
    pub(super) fn is_given(&self) -> bool {
        self.kind.is_some() || !self.reference.is_empty()
    }

    /// `-` is standard input.
    pub(super) fn read(&self, path: &Path) -> Result<SchemaFile, Failure> {
        let text = if path == Path::new("-") {
            text_file::read_schema(io::stdin(), FILE_BYTES_MAX).map_err(Failure::Input)?
        } else {
            let text = File::open(path).and_then(|file| text_file::read_schema(file, FILE_BYTES_MAX));
            text.map_err(|source| Failure::File { path: path.to_owned(), source })?
        };
        let text = text.ok_or_else(|| Failure::Impossible {
            message: format!("the schema in {} exceeds the limit of {FILE_BYTES_MAX} bytes", path.display()),
            hint: "check that it is a schema and not data, or move parts of it into references",
        })?;
        let format = self.kind.or_else(|| format_of(path, &text)).ok_or_else(|| Failure::Usage {
            message: format!("it is unclear whether {} is an Avro schema or a JSON Schema", path.display()),
            hint: "add --type avro or --type json",
        })?;
        let schema = NewSchema {
            schema: text,
            schema_type: format.schema_type().to_owned(),
            references: self.reference.clone(),
        };
        Ok(SchemaFile { path: path.to_owned(), format, schema })
    }
}

impl SchemaFile {
    /// Replaces "the latest version" in references with its number, which not all registries do.
    pub(super) async fn pin_references(
        &mut self,
        registry: &RegistryClient,
        subject: &str,
    ) -> Result<(), Failure> {
        for reference in self.schema.references.iter_mut().filter(|reference| reference.version < 0) {
            let latest = registry.version(&reference.qualified_subject(subject), None).await?;
            reference.version = i32::try_from(latest.version).unwrap_or(-1);
        }
        Ok(())
    }

    pub(super) async fn parse(&self, registry: &RegistryClient, subject: &str) -> Result<Schema, Failure> {
        let references = registry.resolve(subject, &self.schema.references).await?;
        Schema::parse(self.format, &self.schema.schema, &references).map_err(|error| Failure::File {
            path: self.path.clone(),
            source: io::Error::other(error.to_string()),
        })
    }
}

fn format(name: &str) -> Result<SchemaFormat, &'static str> {
    name.to_uppercase().parse().map_err(|_| "one of avro, protobuf, json")
}

fn reference(text: &str) -> Result<Reference, &'static str> {
    let parts = text.split_once('=').filter(|(name, subject)| !name.is_empty() && !subject.is_empty());
    let (name, target) = parts.ok_or("write NAME=SUBJECT, or NAME=SUBJECT:VERSION")?;
    let numbered =
        target.rsplit_once(':').and_then(|(subject, version)| Some((subject, version.parse().ok()?)));
    let (subject, version) = numbered.unwrap_or((target.strip_suffix(":latest").unwrap_or(target), -1));
    Ok(Reference { name: name.to_owned(), subject: subject.to_owned(), version })
}

/// `None` if the text is valid in Avro and in JSON Schema, or in neither.
fn format_of(path: &Path, text: &str) -> Option<SchemaFormat> {
    let extension = path.extension().unwrap_or_default().to_string_lossy().to_lowercase();
    match extension.as_str() {
        "avsc" => return Some(SchemaFormat::Avro),
        "proto" => return Some(SchemaFormat::Protobuf),
        _ => {}
    }
    match serde_json::from_str(text) {
        Ok(Value::String(_) | Value::Array(_)) => Some(SchemaFormat::Avro),
        Ok(Value::Object(fields)) => {
            let has = |names: &[&str]| names.iter().any(|name| fields.contains_key(*name));
            match fields.get("type").and_then(Value::as_str) {
                Some("record" | "enum" | "fixed" | "map" | "int" | "long" | "float" | "double" | "bytes") => {
                    Some(SchemaFormat::Avro)
                }
                Some("object" | "integer" | "number") => Some(SchemaFormat::Json),
                _ if has(&["$schema", "$id", "$ref", "properties", "oneOf", "anyOf", "allOf"]) => {
                    Some(SchemaFormat::Json)
                }
                _ => has(&["fields", "logicalType"]).then_some(SchemaFormat::Avro),
            }
        }
        Ok(_) => Some(SchemaFormat::Json),
        // The text is broken JSON. The parser of either format reports the position of the syntax error.
        Err(_) if text.trim_start().starts_with(['{', '[', '"']) || extension == "json" => {
            Some(if text.contains("\"fields\"") { SchemaFormat::Avro } else { SchemaFormat::Json })
        }
        Err(_) => Some(SchemaFormat::Protobuf),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_is_recognised_unless_it_is_ambiguous() {
        for (name, text, format) in [
            ("a.AVSC", r#"{"type":"string"}"#, Some(SchemaFormat::Avro)),
            ("a.json", r#"{"type":"string"}"#, None),
            ("a.json", r#"{"name":"A","type":"record","fields":[]}"#, Some(SchemaFormat::Avro)),
            ("a.json", r#"{"type":"object"}"#, Some(SchemaFormat::Json)),
            ("a.txt", r#"{"$schema":"x","type":"array"}"#, Some(SchemaFormat::Json)),
            ("-", "// Orders\nmessage A {}", Some(SchemaFormat::Protobuf)),
            ("-", r#"["null","int"]"#, Some(SchemaFormat::Avro)),
        ] {
            assert_eq!(format_of(Path::new(name), text), format, "{name}: {text}");
        }
    }

    #[test]
    fn a_reference_may_have_a_version_and_a_context() {
        let read = |text| reference(text).map(|reference| (reference.subject, reference.version));
        assert_eq!(read("a.proto=a:2"), Ok(("a".to_owned(), 2)));
        assert_eq!(read("a.proto=a:latest"), Ok(("a".to_owned(), -1)));
        assert_eq!(read("a.proto=:.shop:a"), Ok((":.shop:a".to_owned(), -1)));
        assert!(read("a.proto").is_err());
    }
}
