//! Lets `apache-avro` parse the structure of a schema, and finds the positions of its errors.
//!
//! The library differs from Java in names, logical types and defaults. So it gets only an *outline* of the
//! schema, reduced to the parts that it reads as Java does.

use std::collections::BTreeSet;

use apache_avro::error::Details;
use apache_avro::{AvroResult, Schema as Avro, validator};
use serde_json::{Value as Plain, json};

use super::attributes::{full_name, optional_text, required, required_text};
use crate::avro::model::Primitive;
use crate::error::{InvalidSchema, Position};
use crate::json::{Json, Value};

/// The JSON of a schema, with the name of its reference if it is one.
pub(super) type Document<'a> = (Option<&'a str>, Json);

pub(super) fn within(reference: Option<&str>, error: InvalidSchema) -> InvalidSchema {
    match reference {
        Some(name) => error.in_reference(name),
        None => error,
    }
}

/// Returns the type of each document. The documents may use each other's type names, and those in `known`.
pub(super) fn parse(
    documents: &[Document<'_>],
    known: &BTreeSet<String>,
) -> Result<Vec<Avro>, InvalidSchema> {
    AnyName::install();
    let outline = |steps_left| Outline { defined: known.clone(), steps_left, last: (None, Position::START) };
    let mut whole = outline(usize::MAX);
    let types = whole.documents(documents)?;
    parse_all(&whole.defined, types).map_err(|mut error| {
        // The library reports no position. So bisect for the shortest prefix of the schema that it refuses:
        // that prefix ends at the fault.
        let mut steps = 1..usize::MAX - whole.steps_left;
        let mut last = whole.last;
        while !steps.is_empty() {
            let middle = steps.start.midpoint(steps.end);
            let mut start = outline(middle);
            if let Err(earlier) = parse_all(&whole.defined, start.documents(documents).unwrap_or_default()) {
                error = earlier;
                last = start.last;
                steps.end = middle;
            } else {
                steps.start = middle + 1;
            }
        }
        within(last.0, InvalidSchema::at(last.1, message(&error)))
    })
}

/// A validator that accepts every name. The library's own allows only ASCII, but stored schemas may have any
/// names.
struct AnyName;

impl AnyName {
    fn install() {
        // The library's checks of names are global and fixed at their first use, so this must run before
        // anything else uses the library. Later calls have no effect.
        _ = validator::set_schema_name_validator(Box::new(Self));
        _ = validator::set_schema_namespace_validator(Box::new(Self));
        _ = validator::set_enum_symbol_name_validator(Box::new(Self));
        _ = validator::set_record_field_name_validator(Box::new(Self));
    }
}

impl validator::SchemaNameValidator for AnyName {
    fn validate(&self, name: &str) -> AvroResult<usize> {
        Ok(name.rfind('.').map_or(0, |dot| dot + 1))
    }
}

impl validator::SchemaNamespaceValidator for AnyName {
    fn validate(&self, _: &str) -> AvroResult<()> {
        Ok(())
    }
}

impl validator::EnumSymbolNameValidator for AnyName {
    fn validate(&self, _: &str) -> AvroResult<()> {
        Ok(())
    }
}

impl validator::RecordFieldNameValidator for AnyName {
    fn validate(&self, _: &str) -> AvroResult<()> {
        Ok(())
    }
}

/// Reduces schemas to the parts that the library reads as Java does. It stops after `steps_left` values,
/// which yields the prefixes for finding a fault.
struct Outline<'a> {
    defined: BTreeSet<String>,
    steps_left: usize,
    last: (Option<&'a str>, Position),
}

impl<'a> Outline<'a> {
    fn documents(&mut self, documents: &[Document<'a>]) -> Result<Vec<Plain>, InvalidSchema> {
        let mut types = Vec::new();
        for (name, json) in documents {
            if self.steps_left > 0 {
                self.last.0 = *name;
                types.push(self.any(json, "").map_err(|error| within(*name, error))?);
            }
        }
        Ok(types)
    }

    fn step(&mut self, json: &Json) -> bool {
        let Some(left) = self.steps_left.checked_sub(1) else { return false };
        self.steps_left = left;
        self.last.1 = json.position;
        true
    }

    fn list(
        &mut self,
        json: &Json,
        item: impl Fn(&mut Self, &Json) -> Result<Plain, InvalidSchema>,
    ) -> Result<Plain, InvalidSchema> {
        let Some(items) = json.as_array() else { return Ok(Plain::Null) };
        items.iter().map_while(|json| self.step(json).then(|| item(self, json))).collect()
    }

    fn any(&mut self, json: &Json, namespace: &str) -> Result<Plain, InvalidSchema> {
        match &json.value {
            Value::String(name) => self.by_name(name, json, namespace),
            Value::Array(_) => self.list(json, |outline, branch| outline.any(branch, namespace)),
            Value::Object(_) => self.object(json, namespace),
            _ => Ok(Plain::Null),
        }
    }

    fn inner(&mut self, json: &Json, namespace: &str) -> Result<Plain, InvalidSchema> {
        if self.step(json) { self.any(json, namespace) } else { Ok(json!("null")) }
    }

    /// Returns the reference to a named type. Inside a namespace, Java also finds a type that has no
    /// namespace; the library needs a leading dot for that.
    fn by_name(&self, name: &str, at: &Json, namespace: &str) -> Result<Plain, InvalidSchema> {
        let is_outside =
            !self.defined.contains(&full_name(name, namespace, at)?.full) && self.defined.contains(name);
        Ok(if is_outside { format!(".{name}").into() } else { name.into() })
    }

    fn object(&mut self, json: &Json, outer: &str) -> Result<Plain, InvalidSchema> {
        let (keyword, at) = required_text(json, "type", "the schema")?;
        let mut plain = json!({"type": if keyword == "error" { "record" } else { keyword }});
        let mut namespace = outer.to_owned();
        if matches!(keyword, "record" | "error" | "enum" | "fixed") {
            let (name, at) = required_text(json, "name", &format!("the {keyword}"))?;
            let written = optional_text(json, "namespace");
            let full = full_name(name, written.unwrap_or(outer), at)?;
            if Primitive::named(&full.full).is_some() {
                return Err(at.invalid(format!("{} is the name of a primitive type", full.full)));
            }
            plain["name"] = name.into();
            plain["namespace"] = written.into();
            full.namespace().clone_into(&mut namespace);
            self.defined.insert(full.full);
        } else if !matches!(keyword, "array" | "map") {
            return self.by_name(keyword, at, outer);
        }
        for (key, value) in json.as_object().unwrap_or_default() {
            plain[key] = match (keyword, key.as_str()) {
                ("array", "items") | ("map", "values") => self.inner(value, &namespace)?,
                ("record" | "error", "fields") => {
                    self.list(value, |outline, field| outline.field(field, &namespace))?
                }
                ("enum", "symbols") => self.list(value, |_, symbol| Ok(symbol.as_str().into()))?,
                ("fixed", "size") => size(value)?.into(),
                _ => continue,
            };
        }
        Ok(plain)
    }

    fn field(&mut self, json: &Json, namespace: &str) -> Result<Plain, InvalidSchema> {
        let (name, _) = required_text(json, "name", "the field")?;
        let mut plain = json!({"name": name});
        plain["type"] = self.inner(required(json, "type", &format!("the field {name}"))?, namespace)?;
        Ok(plain)
    }
}

fn size(json: &Json) -> Result<i32, InvalidSchema> {
    let size = json.as_number().and_then(|text| text.parse().ok()).filter(|size| *size >= 0);
    size.ok_or_else(|| json.invalid("\"size\" must be a number of bytes"))
}

/// Parses `types` as the fields of one record. The library cannot use a name before its definition, so each
/// name is first defined as an empty fixed type.
fn parse_all(names: &BTreeSet<String>, types: Vec<Plain>) -> AvroResult<Vec<Avro>> {
    let stubs = names.iter().map(|name| json!({"type": "fixed", "size": 0, "name": name}));
    let fields: Vec<_> = stubs
        .chain(types)
        .enumerate()
        .map(|(at, of)| Plain::from_iter([("name", at.to_string().into()), ("type", of)]))
        .collect();
    let mut all = json!({"type": "record", "name": "\0"});
    all["fields"] = fields.into();
    let Avro::Record(all) = Avro::parse(all)? else { unreachable!("it is a record") };
    Ok(all.fields.into_iter().skip(names.len()).map(|field| field.schema).collect())
}

fn message(error: &apache_avro::Error) -> String {
    match error.details() {
        Details::ParsePrimitive(name) if matches!(name.rsplit('.').next(), Some("array" | "map")) => {
            format!("\"{name}\" needs an object of its own: \"type\": {{\"type\": \"{name}\", ...}}")
        }
        Details::ParsePrimitive(name) => {
            format!("the type {name} is not defined, and no reference defines it")
        }
        Details::GetUnionDuplicate(kind) => {
            format!("the union has {} twice", format!("{kind:?}").to_lowercase())
        }
        Details::FieldNameDuplicate(name) => format!("the record has the field {name} twice"),
        Details::EnumSymbolDuplicate(symbol) => format!("the enum has the symbol {symbol} twice"),
        _ => error.to_string(),
    }
}
