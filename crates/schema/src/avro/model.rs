//! The model of a parsed Avro schema. The parser builds it; the printer, comparer, encoder and decoder read
//! it.

use std::collections::BTreeMap;

use crate::json::{Json, Value};
use crate::limits::NESTING_MAX;

/// The greatest depth to which code follows types. References by name can chain types more deeply than any
/// text is nested.
pub(super) const DEPTH_MAX: usize = 2 * NESTING_MAX;

/// A schema and the named types that it can use.
#[derive(Debug)]
pub(super) struct Model {
    pub(super) root: Type,
    pub(super) definitions: Vec<Definition>,
    /// The indexes of the definitions that are the top-level type of a referenced schema. They are printed by
    /// name only.
    pub(super) referenced: Vec<usize>,
}

impl Model {
    /// Returns the name that identifies a type in a union.
    pub(super) fn name_of<'a>(&'a self, of: &'a Type) -> &'a str {
        of.name(|index| &self.definitions[index].name.full)
    }

    /// The type in words, such as `record shop.Order` or `[null, string]`.
    pub(super) fn describe(&self, of: &Type) -> String {
        const BRANCHES_SHOWN_MAX: usize = 8;
        match of {
            Type::Named(index) => {
                let definition = &self.definitions[*index];
                format!("{} {}", definition.body.keyword(), definition.name.full)
            }
            Type::Union(branches) => {
                let shown = branches.iter().take(BRANCHES_SHOWN_MAX).map(|branch| self.name_of(branch));
                let more = (branches.len() > BRANCHES_SHOWN_MAX).then_some("...");
                format!("[{}]", shown.chain(more).collect::<Vec<_>>().join(", "))
            }
            _ => self.name_of(of).to_owned(),
        }
    }
}

#[derive(Debug, PartialEq)]
pub(super) enum Type {
    Primitive(Primitive, Properties),
    Array(Box<Type>, Properties),
    Map(Box<Type>, Properties),
    Union(Vec<Type>),
    /// An index into the definitions.
    Named(usize),
}

impl Type {
    pub(super) fn name<'a>(&self, named: impl FnOnce(usize) -> &'a str) -> &'a str {
        match self {
            Self::Primitive(primitive, _) => primitive.name(),
            Self::Array(..) => "array",
            Self::Map(..) => "map",
            Self::Union(_) => "union",
            Self::Named(index) => named(*index),
        }
    }

    /// The branches of a union, or else the type itself.
    pub(super) fn branches(&self) -> &[Self] {
        if let Self::Union(branches) = self { branches } else { std::slice::from_ref(self) }
    }

    pub(super) fn is_floating_point(&self) -> bool {
        matches!(self, Self::Primitive(Primitive::Float | Primitive::Double, _))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Primitive {
    Null,
    Boolean,
    Int,
    Long,
    Float,
    Double,
    Bytes,
    String,
}

impl Primitive {
    pub(super) fn named(name: &str) -> Option<Self> {
        use Primitive::{Boolean, Bytes, Double, Float, Int, Long, Null, String};
        [String, Null, Int, Long, Boolean, Double, Float, Bytes].into_iter().find(|one| one.name() == name)
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Boolean => "boolean",
            Self::Int => "int",
            Self::Long => "long",
            Self::Float => "float",
            Self::Double => "double",
            Self::Bytes => "bytes",
            Self::String => "string",
        }
    }
}

/// A record, enum or fixed type.
#[derive(Debug)]
pub(super) struct Definition {
    pub(super) name: Name,
    pub(super) doc: Option<String>,
    pub(super) aliases: Vec<Name>,
    pub(super) properties: Properties,
    pub(super) body: Body,
}

impl Definition {
    /// Whether `other` may define the same name again. Docs and aliases do not count.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        let has_same_body = match (&self.body, &other.body) {
            (Body::Record(a), Body::Record(b)) => {
                a.fields.len() == b.fields.len() && a.fields.iter().zip(&b.fields).all(|(a, b)| a.is_same(b))
            }
            (Body::Enum(a), Body::Enum(b)) => a.symbols == b.symbols,
            (Body::Fixed(a), Body::Fixed(b)) => a == b,
            _ => false,
        };
        has_same_body && self.properties == other.properties
    }
}

#[derive(Debug)]
pub(super) enum Body {
    Record(Record),
    Enum(Enum),
    /// The size in bytes.
    Fixed(usize),
}

impl Body {
    pub(super) fn keyword(&self) -> &'static str {
        match self {
            Self::Record(_) => "record",
            Self::Enum(_) => "enum",
            Self::Fixed(_) => "fixed",
        }
    }
}

#[derive(Debug)]
pub(super) struct Record {
    /// Whether the schema says `error` in place of `record`, as Avro's protocols do.
    pub(super) is_error: bool,
    pub(super) fields: Vec<Field>,
    /// The index of each field, by name.
    pub(super) indexes: BTreeMap<String, usize>,
}

impl Record {
    /// Returns the value of each field among the members of a JSON object, in the order of the fields.
    pub(super) fn values<'a>(&self, members: &'a [(String, Json)]) -> Vec<Option<&'a Json>> {
        let mut values = vec![None; self.fields.len()];
        for (key, value) in members {
            if let Some(&index) = self.indexes.get(key) {
                values[index] = Some(value);
            }
        }
        values
    }
}

#[derive(Debug)]
pub(super) struct Field {
    pub(super) name: String,
    pub(super) of: Type,
    pub(super) doc: Option<String>,
    pub(super) default: Option<Json>,
    /// The field's sort order in lower case, or `None` for ascending.
    pub(super) order: Option<String>,
    pub(super) aliases: Vec<String>,
    pub(super) properties: Properties,
}

impl Field {
    /// Returns the default with sorted keys, and with a decimal point if its type is `float` or `double`.
    pub(super) fn normalized_default(&self) -> Option<Json> {
        let default = self.default.as_ref()?;
        let is_floating_point = self.of.branches().first().is_some_and(Type::is_floating_point);
        let number = default.as_number().filter(|_| is_floating_point).and_then(|text| text.parse().ok());
        Some(number.map_or_else(|| default.sorted(), |number| java_double(number).into()))
    }

    fn is_same(&self, other: &Self) -> bool {
        (&self.name, &self.of, &self.order, &self.properties)
            == (&other.name, &other.of, &other.order, &other.properties)
            && self.normalized_default() == other.normalized_default()
    }
}

#[derive(Debug)]
pub(super) struct Enum {
    pub(super) symbols: Vec<String>,
    /// The index of each symbol.
    pub(super) indexes: BTreeMap<String, usize>,
    pub(super) default: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Name {
    pub(super) full: String,
}

impl Name {
    /// Builds a full name. A `name` with a dot brings its own namespace, and an empty `namespace` means none.
    pub(super) fn new(name: &str, namespace: &str) -> Self {
        let (namespace, short) = name.rsplit_once('.').unwrap_or((namespace, name));
        Self { full: if namespace.is_empty() { short.to_owned() } else { format!("{namespace}.{short}") } }
    }

    pub(super) fn namespace(&self) -> &str {
        self.full.rsplit_once('.').map_or("", |(namespace, _)| namespace)
    }

    pub(super) fn short(&self) -> &str {
        self.full.rsplit_once('.').map_or(&self.full, |(_, short)| short)
    }
}

/// The attributes that Avro does not reserve, such as `logicalType`. Printing keeps their order; equality
/// ignores it.
#[derive(Debug, Default)]
pub(super) struct Properties(pub(super) Vec<(String, Json)>);

impl Properties {
    pub(super) fn get(&self, key: &str) -> Option<&Json> {
        self.0.iter().find(|(name, _)| name == key).map(|(_, value)| value)
    }

    pub(super) fn sorted(&self) -> Vec<(String, Json)> {
        let mut sorted: Vec<_> = self.0.iter().map(|(key, value)| (key.clone(), value.sorted())).collect();
        sorted.sort_by(|a, b| a.0.cmp(&b.0));
        sorted
    }
}

impl PartialEq for Properties {
    fn eq(&self, other: &Self) -> bool {
        self.sorted() == other.sorted()
    }
}

/// Formats a number as Java's `Double.toString` does.
pub(super) fn java_double(number: f64) -> Value {
    if number.is_nan() {
        return Value::String("NaN".to_owned());
    }
    if number.is_infinite() {
        return Value::String(if number > 0.0 { "Infinity" } else { "-Infinity" }.to_owned());
    }
    if number == 0.0 || (1e-3..1e7).contains(&number.abs()) {
        return Value::Number(format!("{number:?}"));
    }
    let text = format!("{number:E}");
    Value::Number(if text.contains('.') { text } else { text.replace('E', ".0E") })
}
