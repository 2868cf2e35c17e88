//! Parses an Avro schema and its references into a [`Model`]. `apache-avro` parses the structure (`library`).
//! This file adds what Java's `Schema.Parser` keeps and checks beyond that.

mod attributes;
mod library;

use std::collections::{BTreeMap, BTreeSet};

use apache_avro::Schema as Avro;
use apache_avro::schema::Name as AvroName;

use self::attributes::{
    aliases, default_of, doc, full_name, optional_text, order, properties, read, required_array,
    required_text,
};
use self::library::{Document, within};
use super::defaults;
use super::model::{Body, Definition, Enum, Field, Model, Name, Primitive, Record, Type};
use crate::error::InvalidSchema;
use crate::json::Json;
use crate::references::References;

const TYPE_KEYS: &[&str] =
    &["type", "name", "namespace", "doc", "fields", "items", "values", "size", "symbols", "aliases"];
const FIELD_KEYS: &[&str] = &["type", "name", "doc", "default", "order", "aliases"];

/// How strictly a schema is checked.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Checks {
    All,
    /// Skip the checks of defaults and of the characters in names, for schemas that a registry has already
    /// stored.
    Structure,
}

pub(super) fn parse(text: &str, references: &References, checks: Checks) -> Result<Model, InvalidSchema> {
    let json = read(text)?;
    let mut references: Vec<_> = references.iter().collect();
    references.sort_by_key(|(name, _)| name.contains('.'));
    let mut documents = Vec::new();
    for (name, text) in references {
        documents.push((Some(name.as_str()), read(text).map_err(|error| error.in_reference(name))?));
    }
    let mut builder =
        Builder { checks: Checks::Structure, indexes: BTreeMap::new(), definitions: BTreeMap::new() };
    let roots = builder.add(&documents)?;
    let referenced =
        roots.iter().filter_map(|of| if let Type::Named(index) = of { Some(*index) } else { None }).collect();
    let first_own = builder.indexes.len();
    builder.checks = checks;
    let root = builder.add(&[(None, json)])?.remove(0);
    let model = Model { root, definitions: builder.definitions.into_values().collect(), referenced };
    if checks == Checks::All {
        defaults::check(&model, &model.definitions[first_own..])?;
    }
    Ok(model)
}

/// Builds the model from the types that `apache-avro` has parsed, and from the docs, aliases, defaults and
/// properties in the JSON text.
struct Builder {
    checks: Checks,
    indexes: BTreeMap<String, usize>,
    definitions: BTreeMap<usize, Definition>,
}

impl Builder {
    fn add(&mut self, documents: &[Document<'_>]) -> Result<Vec<Type>, InvalidSchema> {
        let parsed = library::parse(documents, &self.indexes.keys().cloned().collect())?;
        let pairs = parsed.iter().zip(documents);
        pairs.map(|(avro, (name, json))| self.any(avro, json).map_err(|error| within(*name, error))).collect()
    }

    fn index(&mut self, name: &AvroName) -> usize {
        let next = self.indexes.len();
        *self.indexes.entry(name.to_string()).or_insert(next)
    }

    fn any(&mut self, avro: &Avro, json: &Json) -> Result<Type, InvalidSchema> {
        let mut inner = |avro, key| self.any(avro, json.get(key).unwrap_or(json)).map(Box::new);
        Ok(match (avro, avro.name()) {
            (Avro::Array(array), _) => {
                Type::Array(inner(&array.items, "items")?, properties(json, TYPE_KEYS))
            }
            (Avro::Map(map), _) => Type::Map(inner(&map.types, "values")?, properties(json, TYPE_KEYS)),
            (Avro::Union(union), _) => {
                let branches = union.variants().iter().zip(json.as_array().unwrap_or_default());
                Type::Union(branches.map(|(avro, json)| self.any(avro, json)).collect::<Result<_, _>>()?)
            }
            (Avro::Ref { name }, _) => Type::Named(self.index(name)),
            (_, Some(name)) => Type::Named(self.definition(avro, name, json)?),
            (_, None) => {
                let primitive = json.get("type").unwrap_or(json).as_str().and_then(Primitive::named);
                Type::Primitive(primitive.unwrap_or(Primitive::Null), properties(json, TYPE_KEYS))
            }
        })
    }

    fn definition(&mut self, avro: &Avro, name: &AvroName, json: &Json) -> Result<usize, InvalidSchema> {
        let index = self.index(name);
        let name = Name { full: name.to_string() };
        let at = json.get("name").unwrap_or(json);
        self.check_name(name.short(), at)?;
        if !name.namespace().is_empty() {
            let at = json.get("namespace").unwrap_or(at);
            name.namespace().split('.').try_for_each(|part| self.check_name(part, at))?;
        }
        let mut properties = properties(json, TYPE_KEYS);
        let body = match avro {
            Avro::Record(record) => {
                let pairs = record.fields.iter().zip(required_array(json, "fields", "the record")?);
                let fields =
                    pairs.map(|(field, json)| self.field(&field.schema, json)).collect::<Result<_, _>>()?;
                let is_error = optional_text(json, "type") == Some("error");
                Body::Record(Record { is_error, fields, indexes: record.lookup.clone() })
            }
            Avro::Fixed(fixed) => Body::Fixed(fixed.size),
            _ => {
                properties.0.retain(|(key, _)| key != "default");
                Body::Enum(self.symbols(json, &name.full)?)
            }
        };
        let aliases = self.type_aliases(json, &name)?;
        let definition = Definition { name, doc: doc(json), aliases, properties, body };
        if self.definitions.get(&index).is_some_and(|first| !first.is_same(&definition)) {
            return Err(
                at.invalid(format!("{} differs from an earlier type of that name", definition.name.full))
            );
        }
        self.definitions.entry(index).or_insert(definition);
        Ok(index)
    }

    fn type_aliases(&self, json: &Json, of: &Name) -> Result<Vec<Name>, InvalidSchema> {
        let mut names = Vec::new();
        let mut seen = BTreeSet::new();
        for (alias, at) in aliases(json)? {
            let name = full_name(alias, of.namespace(), at)?;
            self.check_name(name.short(), at)?;
            if seen.insert(name.clone()) {
                names.push(name);
            }
        }
        Ok(names)
    }

    fn field(&mut self, avro: &Avro, json: &Json) -> Result<Field, InvalidSchema> {
        let (name, at) = required_text(json, "name", "the field")?;
        self.check_name(name, at)?;
        let of = self.any(avro, json.get("type").unwrap_or(json))?;
        Ok(Field {
            name: name.to_owned(),
            default: json.get("default").map(|default| default_of(&of, default)),
            of,
            doc: doc(json),
            order: order(json)?,
            aliases: aliases(json)?.into_iter().map(|(alias, _)| alias.to_owned()).collect(),
            properties: properties(json, FIELD_KEYS),
        })
    }

    fn symbols(&self, json: &Json, owner: &str) -> Result<Enum, InvalidSchema> {
        let mut symbols = Vec::new();
        let mut indexes = BTreeMap::new();
        for at in required_array(json, "symbols", owner)? {
            let symbol = at.as_str().unwrap_or_default();
            self.check_name(symbol, at)?;
            indexes.insert(symbol.to_owned(), symbols.len());
            symbols.push(symbol.to_owned());
        }
        let default = optional_text(json, "default");
        if let Some(default) = default.filter(|default| !indexes.contains_key(*default)) {
            let at = json.get("default").unwrap_or(json);
            return Err(at.invalid(format!("the default {default} is not a symbol of {owner}")));
        }
        Ok(Enum { symbols, indexes, default: default.map(str::to_owned) })
    }

    fn check_name(&self, name: &str, at: &Json) -> Result<(), InvalidSchema> {
        let is_valid = name.starts_with(|first: char| first.is_alphabetic() || first == '_')
            && name.chars().all(|character| character.is_alphanumeric() || character == '_');
        if is_valid || self.checks == Checks::Structure {
            return Ok(());
        }
        Err(at.invalid(format!(
            "{name:?} is not a valid name: use letters, digits and underscores, and do not begin with a digit"
        )))
    }
}
