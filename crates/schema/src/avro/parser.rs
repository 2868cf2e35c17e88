//! Reads a schema and its references by the rules of Java's `Schema.Parser`.

use std::collections::{BTreeMap, BTreeSet};

use super::defaults;
use super::model::{
    Body, Definition, Enum, Field, Model, Name, Primitive, Properties, Record, Type, java_double,
};
use crate::decoder::References;
use crate::error::{InvalidSchema, Position};
use crate::json::{Json, Value};
use crate::limits::NAME_BYTES_MAX;

const TYPE_KEYS: &[&str] =
    &["type", "name", "namespace", "doc", "fields", "items", "values", "size", "symbols", "aliases"];
const FIELD_KEYS: &[&str] = &["type", "name", "doc", "default", "order", "aliases"];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Checks {
    All,
    /// Not the characters of names, and not defaults.
    Structure,
}

pub(super) fn parse(text: &str, references: &References, checks: Checks) -> Result<Model, InvalidSchema> {
    let json = read(text)?;
    let mut parser = Parser { checks: Checks::Structure, slots: Vec::new(), indexes: BTreeMap::new() };
    let referenced = parser.references(references)?;
    let first_own = parser.slots.len();
    parser.checks = checks;
    let root = parser.any(&json, "")?;
    let definitions = parser.slots.into_iter().map(Slot::into_definition).collect::<Result<_, _>>()?;
    let model = Model { root, definitions, referenced };
    if checks == Checks::All {
        defaults::check(&model, &model.definitions[first_own..])?;
    }
    Ok(model)
}

/// A name that is defined or used. A use may precede the definition.
struct Slot {
    name: String,
    first_use: Position,
    definition: Option<Definition>,
}

impl Slot {
    fn undefined(&self) -> InvalidSchema {
        let message = match self.name.rsplit('.').next() {
            Some(keyword @ ("record" | "enum" | "fixed" | "array" | "map")) => {
                format!(
                    "\"{keyword}\" needs an object of its own: \"type\": {{\"type\": \"{keyword}\", ...}}"
                )
            }
            _ => format!("the type {} is not defined, and no reference defines it", self.name),
        };
        InvalidSchema::at(self.first_use, message)
    }

    fn into_definition(mut self) -> Result<Definition, InvalidSchema> {
        self.definition.take().ok_or_else(|| self.undefined())
    }
}

struct Parser {
    checks: Checks,
    slots: Vec<Slot>,
    /// The index of each slot, by full name.
    indexes: BTreeMap<String, usize>,
}

impl Parser {
    /// Returns the definitions that are the whole of a reference.
    fn references(&mut self, references: &References) -> Result<Vec<usize>, InvalidSchema> {
        // From inside a namespace, a name without a namespace is found only after its definition.
        let mut references: Vec<_> = references.iter().collect();
        references.sort_by_key(|(name, _)| name.contains('.'));
        let mut roots = Vec::new();
        let mut first_users = Vec::new();
        for (name, text) in references {
            let root = read(text).and_then(|json| self.any(&json, ""));
            if let Type::Named(index) = root.map_err(|error| error.in_reference(name))? {
                roots.push(index);
            }
            first_users.resize(self.slots.len(), name);
        }
        match self.slots.iter().zip(first_users).find(|(slot, _)| slot.definition.is_none()) {
            Some((slot, name)) => Err(slot.undefined().in_reference(name)),
            None => Ok(roots),
        }
    }

    fn any(&mut self, json: &Json, namespace: &str) -> Result<Type, InvalidSchema> {
        match &json.value {
            Value::String(name) => self.by_name(name, json, namespace),
            Value::Array(branches) => self.union(branches, namespace),
            Value::Object(_) => self.object(json, namespace),
            _ => Err(json.invalid("a type must be a name, an object or an array")),
        }
    }

    fn object(&mut self, json: &Json, namespace: &str) -> Result<Type, InvalidSchema> {
        let (keyword, at) = required_text(json, "type", "the schema")?;
        Ok(match keyword {
            "record" | "error" | "enum" | "fixed" => Type::Named(self.definition(keyword, json, namespace)?),
            "array" => {
                let items = self.any(required(json, "items", "the array")?, namespace)?;
                Type::Array(Box::new(items), properties(json, TYPE_KEYS))
            }
            "map" => {
                let values = self.any(required(json, "values", "the map")?, namespace)?;
                Type::Map(Box::new(values), properties(json, TYPE_KEYS))
            }
            name => match Primitive::named(name) {
                Some(primitive) => Type::Primitive(primitive, properties(json, TYPE_KEYS)),
                None => self.by_name(name, at, namespace)?,
            },
        })
    }

    fn by_name(&mut self, name: &str, at: &Json, namespace: &str) -> Result<Type, InvalidSchema> {
        if let Some(primitive) = Primitive::named(name) {
            return Ok(Type::Primitive(primitive, Properties::default()));
        }
        let full = full_name(name, namespace, at)?.full;
        let defined = |name: &str| {
            self.indexes.get(name).copied().filter(|&index| self.slots[index].definition.is_some())
        };
        let index = defined(&full).or_else(|| defined(name));
        Ok(Type::Named(index.unwrap_or_else(|| self.slot(&full, at))))
    }

    fn slot(&mut self, name: &str, at: &Json) -> usize {
        *self.indexes.entry(name.to_owned()).or_insert_with(|| {
            self.slots.push(Slot { name: name.to_owned(), first_use: at.position, definition: None });
            self.slots.len() - 1
        })
    }

    fn union(&mut self, branches: &[Json], namespace: &str) -> Result<Type, InvalidSchema> {
        let mut types = Vec::new();
        let mut names = BTreeSet::new();
        for json in branches {
            let branch = self.any(json, namespace)?;
            if matches!(branch, Type::Union(_)) {
                return Err(json.invalid("a union must not contain a union"));
            }
            let name = branch.name(|index| &self.slots[index].name);
            if !names.insert(name.to_owned()) {
                return Err(json.invalid(format!("the union has {name} twice")));
            }
            types.push(branch);
        }
        Ok(Type::Union(types))
    }

    fn definition(&mut self, keyword: &str, json: &Json, namespace: &str) -> Result<usize, InvalidSchema> {
        let (name, at) = required_text(json, "name", &format!("the {keyword}"))?;
        let name = full_name(name, optional_text(json, "namespace").unwrap_or(namespace), at)?;
        self.check_name(name.short(), at)?;
        if !name.namespace().is_empty() {
            let at = json.get("namespace").unwrap_or(at);
            name.namespace().split('.').try_for_each(|part| self.check_name(part, at))?;
        }
        if Primitive::named(&name.full).is_some() {
            return Err(at.invalid(format!("{} is the name of a primitive type", name.full)));
        }
        let index = self.slot(&name.full, at);
        let owner = format!("the {keyword} {}", name.full);
        let mut properties = properties(json, TYPE_KEYS);
        let body = match keyword {
            "enum" => {
                properties.0.retain(|(key, _)| key != "default");
                Body::Enum(self.symbols(json, &owner)?)
            }
            "fixed" => Body::Fixed(size(json, &owner)?),
            _ => Body::Record(self.record(json, &name, &owner)?),
        };
        let aliases = self.type_aliases(json, &name)?;
        let definition = Definition { name, doc: doc(json), aliases, properties, body };
        match &self.slots[index].definition {
            None => self.slots[index].definition = Some(definition),
            Some(first) if first.is_same(&definition) => {}
            Some(_) => return Err(at.invalid(format!("{owner} differs from an earlier type of that name"))),
        }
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

    fn record(&mut self, json: &Json, name: &Name, owner: &str) -> Result<Record, InvalidSchema> {
        let is_error = optional_text(json, "type") == Some("error");
        let mut record = Record { is_error, fields: Vec::new(), indexes: BTreeMap::new() };
        for json in required_array(json, "fields", owner)? {
            let field = self.field(json, name.namespace())?;
            if record.indexes.insert(field.name.clone(), record.fields.len()).is_some() {
                return Err(json.invalid(format!("{owner} has the field {} twice", field.name)));
            }
            record.fields.push(field);
        }
        Ok(record)
    }

    fn field(&mut self, json: &Json, namespace: &str) -> Result<Field, InvalidSchema> {
        let (name, at) = required_text(json, "name", "the field")?;
        self.check_name(name, at)?;
        let of = self.any(required(json, "type", &format!("the field {name}"))?, namespace)?;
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
            let symbol = at.as_str().ok_or_else(|| at.invalid("a symbol must be a string"))?;
            self.check_name(symbol, at)?;
            if indexes.insert(symbol.to_owned(), symbols.len()).is_some() {
                return Err(at.invalid(format!("{owner} has the symbol {symbol} twice")));
            }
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

fn full_name(name: &str, namespace: &str, at: &Json) -> Result<Name, InvalidSchema> {
    let name = Name::new(name, namespace);
    if name.full.len() > NAME_BYTES_MAX {
        return Err(at.invalid(format!("the name has more than {NAME_BYTES_MAX} bytes with its namespace")));
    }
    Ok(name)
}

fn required<'a>(json: &'a Json, key: &str, owner: &str) -> Result<&'a Json, InvalidSchema> {
    json.get(key).ok_or_else(|| json.invalid(format!("{owner} has no \"{key}\"")))
}

fn required_text<'a>(json: &'a Json, key: &str, owner: &str) -> Result<(&'a str, &'a Json), InvalidSchema> {
    let at = required(json, key, owner)?;
    let text = at.as_str().ok_or_else(|| at.invalid(format!("\"{key}\" of {owner} must be a string")))?;
    Ok((text, at))
}

fn required_array<'a>(json: &'a Json, key: &str, owner: &str) -> Result<&'a [Json], InvalidSchema> {
    let at = required(json, key, owner)?;
    at.as_array().ok_or_else(|| at.invalid(format!("\"{key}\" of {owner} must be an array")))
}

/// A value that is not a string counts as absent.
fn optional_text<'a>(json: &'a Json, key: &str) -> Option<&'a str> {
    json.get(key)?.as_str()
}

fn doc(json: &Json) -> Option<String> {
    optional_text(json, "doc").map(str::to_owned)
}

fn size(json: &Json, owner: &str) -> Result<usize, InvalidSchema> {
    let at = required(json, "size", owner)?;
    let size = at.as_number().and_then(|text| usize::try_from(text.parse::<i32>().ok()?).ok());
    size.ok_or_else(|| at.invalid(format!("\"size\" of {owner} must be a number of bytes")))
}

fn order(json: &Json) -> Result<Option<String>, InvalidSchema> {
    let Some(at) = json.get("order") else { return Ok(None) };
    let order = at.as_str().unwrap_or_default().to_ascii_lowercase();
    match order.as_str() {
        "ascending" => Ok(None),
        "descending" | "ignore" => Ok(Some(order)),
        _ => Err(at.invalid("\"order\" must be \"ascending\", \"descending\" or \"ignore\"")),
    }
}

/// Each alias once.
fn aliases(json: &Json) -> Result<Vec<(&str, &Json)>, InvalidSchema> {
    let Some(list) = json.get("aliases") else { return Ok(Vec::new()) };
    let mut aliases = Vec::new();
    let mut seen = BTreeSet::new();
    for at in list.as_array().ok_or_else(|| list.invalid("\"aliases\" must be an array"))? {
        let alias = at.as_str().ok_or_else(|| at.invalid("an alias must be a string"))?;
        if seen.insert(alias) {
            aliases.push((alias, at));
        }
    }
    Ok(aliases)
}

fn properties(json: &Json, reserved: &[&str]) -> Properties {
    let members = json.as_object().unwrap_or_default().iter();
    let others = members.filter(|(key, _)| !reserved.contains(&key.as_str()));
    Properties(others.map(|(key, value)| (key.clone(), with_java_numbers(value))).collect())
}

/// The default of a `float` or `double` may be a string, such as `"NaN"`.
fn default_of(of: &Type, json: &Json) -> Json {
    let text = json.as_str().filter(|_| of.is_floating_point()).map(str::trim);
    let number = text.and_then(|text| text.strip_suffix(['f', 'F', 'd', 'D']).unwrap_or(text).parse().ok());
    match number {
        Some(number) => Json { value: java_double(number), position: json.position },
        None => with_java_numbers(json),
    }
}

/// Java keeps the value of a number, not its spelling.
fn with_java_numbers(json: &Json) -> Json {
    let value = match &json.value {
        Value::Number(text) if text == "-0" => Value::Number("0".to_owned()),
        Value::Number(text) if text.contains(['.', 'e', 'E']) => {
            text.parse().map_or_else(|_| json.value.clone(), java_double)
        }
        Value::Array(items) => Value::Array(items.iter().map(with_java_numbers).collect()),
        Value::Object(members) => Value::Object(
            members.iter().map(|(key, value)| (key.clone(), with_java_numbers(value))).collect(),
        ),
        other => other.clone(),
    };
    Json { value, position: json.position }
}

/// Reads JSON that may have comments. They become spaces, so that positions stay.
fn read(text: &str) -> Result<Json, InvalidSchema> {
    let bytes = text.as_bytes();
    let mut plain = String::new();
    let mut copied = 0;
    let mut is_in_string = false;
    let mut at = 0;
    while at < bytes.len() {
        match bytes[at] {
            b'"' => is_in_string = !is_in_string,
            b'\\' if is_in_string => at += 1,
            b'/' if !is_in_string => {
                let Some(comment) = leading_comment(&text[at..]) else { break };
                plain.push_str(&text[copied..at]);
                plain.extend(comment.chars().map(|character| if character == '\n' { '\n' } else { ' ' }));
                copied = at + comment.len();
                at = copied - 1;
            }
            _ => {}
        }
        at += 1;
    }
    plain.push_str(&text[copied..]);
    Json::parse(&plain)
}

fn leading_comment(text: &str) -> Option<&str> {
    if text.starts_with("//") {
        return text.split(['\n', '\r']).next();
    }
    let inside = text.strip_prefix("/*")?.find("*/")?;
    Some(&text[..inside + "/**/".len()])
}
