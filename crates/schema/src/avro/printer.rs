//! Prints a schema as Java's `Schema.toString` does, which is the text that Confluent's registry stores.

use super::logical::Logical;
use super::model::{Body, Definition, Field, Model, Name, Primitive, Properties, Type};
use crate::json::{Json, Value};
use crate::limits::NESTING_MAX;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    AsWritten,
    /// Properties, aliases and the keys in defaults are sorted.
    Normalized,
}

type Members = Vec<(String, Json)>;

pub(super) fn print(model: &Model, form: Form) -> Json {
    let mut is_known = vec![false; model.definitions.len()];
    for &index in &model.referenced {
        is_known[index] = true;
    }
    Printer { model, form, is_known }.any(&model.root, "", 0)
}

/// Prints the schema as written, but with the definitions of the types that come from references.
pub(super) fn print_self_contained(model: &Model) -> Json {
    let is_known = vec![false; model.definitions.len()];
    Printer { model, form: Form::AsWritten, is_known }.any(&model.root, "", 0)
}

struct Printer<'a> {
    model: &'a Model,
    form: Form,
    /// For each definition, whether it was already printed or comes from a reference, so that its name
    /// suffices.
    is_known: Vec<bool>,
}

impl Printer<'_> {
    fn any(&mut self, of: &Type, namespace: &str, depth: usize) -> Json {
        // The caller refuses a text of this depth, so the rest is not needed.
        if depth > NESTING_MAX {
            return Value::Null.into();
        }
        let mut members = vec![member("type", text(self.model.name_of(of)))];
        let properties = match of {
            Type::Primitive(primitive, properties) if properties.0.is_empty() => {
                return text(primitive.name());
            }
            Type::Primitive(_, properties) => properties,
            Type::Array(inner, properties) | Type::Map(inner, properties) => {
                let key = if matches!(of, Type::Array(..)) { "items" } else { "values" };
                members.push(member(key, self.any(inner, namespace, depth + 1)));
                properties
            }
            Type::Union(branches) => {
                let branches = branches.iter().map(|branch| self.any(branch, namespace, depth + 1));
                return Value::Array(branches.collect()).into();
            }
            Type::Named(index) => {
                let definition = &self.model.definitions[*index];
                if std::mem::replace(&mut self.is_known[*index], true) {
                    return text(relative(&definition.name, namespace));
                }
                return self.definition(definition, Logical::of(self.model, of), namespace, depth);
            }
        };
        members.extend(self.properties(properties, Logical::of(self.model, of)));
        Value::Object(members).into()
    }

    fn definition(&mut self, of: &Definition, logical: Option<Logical>, outer: &str, depth: usize) -> Json {
        let is_normalized = self.form == Form::Normalized;
        let namespace = of.name.namespace();
        let is_error = matches!(&of.body, Body::Record(record) if record.is_error && !is_normalized);
        let keyword = if is_error { "error" } else { of.body.keyword() };
        let mut members = vec![member("type", text(keyword)), member("name", text(of.name.short()))];
        if namespace != outer {
            members.push(member("namespace", text(namespace)));
        }
        let doc = of.doc.as_deref().filter(|doc| !(is_normalized && doc.is_empty()));
        members.extend(doc.map(|doc| member("doc", text(doc))));
        match &of.body {
            Body::Record(record) => {
                let fields = record.fields.iter().map(|field| self.field(field, namespace, depth));
                members.push(member("fields", Value::Array(fields.collect()).into()));
            }
            Body::Enum(body) => {
                members.push(member("symbols", texts(body.symbols.iter().map(String::as_str).collect())));
                members.extend(body.default.as_deref().map(|default| member("default", text(default))));
            }
            Body::Fixed(size) => members.push(member("size", Value::Number(size.to_string()).into())),
        }
        members.extend(self.properties(&of.properties, logical));
        let mut aliases: Vec<_> = of.aliases.iter().collect();
        if is_normalized {
            aliases.sort();
        }
        members.extend(aliases_member(aliases.into_iter().map(|alias| relative(alias, namespace)).collect()));
        Value::Object(members).into()
    }

    fn field(&mut self, field: &Field, namespace: &str, depth: usize) -> Json {
        let mut members = vec![member("name", text(&field.name))];
        members.push(member("type", self.any(&field.of, namespace, depth + 3)));
        members.extend(field.doc.as_deref().map(|doc| member("doc", text(doc))));
        let mut aliases: Vec<_> = field.aliases.iter().map(String::as_str).collect();
        let default = match self.form {
            Form::AsWritten => field.default.clone(),
            Form::Normalized => {
                aliases.sort_unstable();
                field.normalized_default()
            }
        };
        members.extend(default.map(|default| member("default", default)));
        members.extend(field.order.as_deref().map(|order| member("order", text(order))));
        members.extend(aliases_member(aliases));
        members.extend(self.properties(&field.properties, None));
        Value::Object(members).into()
    }

    /// Returns the properties in the order of printing. The normalized form sorts them, with those of a valid
    /// logical type first.
    fn properties(&self, properties: &Properties, logical: Option<Logical>) -> Members {
        if self.form == Form::AsWritten {
            return properties.0.clone();
        }
        let first: &[&str] = match logical {
            None => &[],
            Some(Logical::Decimal { scale: 0, .. }) => &["logicalType", "precision"],
            Some(Logical::Decimal { .. }) => &["logicalType", "precision", "scale"],
            Some(_) => &["logicalType"],
        };
        let mut members = properties.sorted();
        members.sort_by_key(|(key, _)| !first.contains(&key.as_str()));
        members
    }
}

/// Returns the short name if the type is in `namespace` and the name is no keyword, and otherwise the full
/// name.
fn relative<'a>(name: &'a Name, namespace: &str) -> &'a str {
    let short = name.short();
    let is_keyword = Primitive::named(short).is_some()
        || matches!(short, "record" | "enum" | "array" | "map" | "union" | "fixed");
    if name.namespace() == namespace && !is_keyword { short } else { &name.full }
}

fn aliases_member(aliases: Vec<&str>) -> Option<(String, Json)> {
    (!aliases.is_empty()).then(|| member("aliases", texts(aliases)))
}

fn member(key: &str, value: Json) -> (String, Json) {
    (key.to_owned(), value)
}

fn text(text: &str) -> Json {
    Value::String(text.to_owned()).into()
}

fn texts(texts: Vec<&str>) -> Json {
    Value::Array(texts.into_iter().map(text).collect()).into()
}
