//! Generates Avro schemas, and changes them as people do.

use std::collections::BTreeSet;

use serde_json::{Value, json};

const PRIMITIVES: [&str; 8] = ["null", "boolean", "int", "long", "float", "double", "bytes", "string"];
const NAMESPACES: [&str; 3] = ["shop", "crm", "shop.v2"];

/// A schema, and the same after a few changes, in either order.
pub(crate) fn pair(seed: u64) -> (String, String) {
    let mut random = Random(seed);
    let has_namespaces = random.one_in(2);
    let mut schema = Generator { random, has_namespaces, definitions: Vec::new(), names: 0 };
    let mut root = if schema.random.one_in(5) { schema.any(0) } else { schema.record(0) };
    let before = schema.text(&root);
    let mut after = before.clone();
    while after == before || schema.random.one_in(2) {
        schema.change(&mut root);
        after = schema.text(&root);
    }
    if schema.random.one_in(3) { (before, after) } else { (after, before) }
}

/// SplitMix64.
pub(crate) struct Random(pub(crate) u64);

impl Random {
    pub(crate) fn below(&mut self, end: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        usize::try_from((mixed ^ (mixed >> 31)) % end as u64).unwrap()
    }

    pub(crate) fn one_in(&mut self, count: usize) -> bool {
        self.below(count) == 0
    }
}

#[derive(Clone)]
enum Type {
    /// With a logical type, if true and if there is one for it.
    Primitive(&'static str, bool),
    Array(Box<Type>),
    Map(Box<Type>),
    Union(Vec<Type>),
    Named(usize),
}

#[derive(Clone)]
struct Definition {
    namespace: &'static str,
    name: String,
    aliases: Vec<String>,
    body: Body,
}

impl Definition {
    fn full_name(&self) -> String {
        if self.namespace.is_empty() {
            self.name.clone()
        } else {
            format!("{}.{}", self.namespace, self.name)
        }
    }
}

#[derive(Clone)]
enum Body {
    Record(Vec<Field>),
    Enum { symbols: Vec<String>, has_default: bool },
    Fixed(usize),
}

#[derive(Clone)]
struct Field {
    name: String,
    aliases: Vec<String>,
    of: Type,
    has_default: bool,
}

struct Generator {
    random: Random,
    has_namespaces: bool,
    definitions: Vec<Definition>,
    names: usize,
}

impl Generator {
    fn name(&mut self, prefix: &str) -> String {
        self.names += 1;
        format!("{prefix}{}", self.names)
    }

    fn namespace(&mut self) -> &'static str {
        if self.has_namespaces { NAMESPACES[self.random.below(NAMESPACES.len())] } else { "" }
    }

    fn any(&mut self, depth: usize) -> Type {
        match self.random.below(if depth < 3 { 15 } else { 8 }) {
            0 => {
                let symbols = (0..=self.random.below(3)).map(|_| self.name("S")).collect();
                let has_default = self.random.one_in(3);
                self.define(Body::Enum { symbols, has_default })
            }
            1 => self.define(Body::Fixed(2)),
            // Also a record that is not complete yet, which makes the schema recursive.
            2 | 3 if !self.definitions.is_empty() => Type::Named(self.random.below(self.definitions.len())),
            8 => Type::Array(Box::new(self.any(depth + 1))),
            9 => Type::Map(Box::new(self.any(depth + 1))),
            10..=12 => Type::Union((0..self.random.below(5)).map(|_| self.any(depth + 1)).collect()),
            13 | 14 => self.record(depth),
            _ => self.primitive(),
        }
    }

    fn primitive(&mut self) -> Type {
        Type::Primitive(PRIMITIVES[self.random.below(PRIMITIVES.len())], self.random.one_in(4))
    }

    fn define(&mut self, body: Body) -> Type {
        let definition =
            Definition { namespace: self.namespace(), name: self.name("T"), aliases: Vec::new(), body };
        self.definitions.push(definition);
        Type::Named(self.definitions.len() - 1)
    }

    fn record(&mut self, depth: usize) -> Type {
        let index = self.definitions.len();
        let record = self.define(Body::Record(Vec::new()));
        let fields = (0..=self.random.below(4)).map(|_| self.field(depth)).collect();
        self.definitions[index].body = Body::Record(fields);
        record
    }

    fn field(&mut self, depth: usize) -> Field {
        let has_default = self.random.one_in(2);
        Field { name: self.name("f"), aliases: Vec::new(), of: self.any(depth + 1), has_default }
    }

    fn change(&mut self, root: &mut Type) {
        if self.definitions.is_empty() || self.random.one_in(12) {
            return self.change_type(root);
        }
        let index = self.random.below(self.definitions.len());
        let mut definition = self.definitions[index].clone();
        if self.random.one_in(5) {
            self.rename(&mut definition);
        } else {
            match &mut definition.body {
                Body::Record(fields) => self.change_fields(fields),
                Body::Enum { symbols, has_default } => match self.random.below(4) {
                    0 => *has_default = !*has_default,
                    1 if symbols.len() > 1 => _ = symbols.pop(),
                    2 => symbols.reverse(),
                    _ => symbols.push(self.name("S")),
                },
                Body::Fixed(size) => *size += 1,
            }
        }
        self.definitions[index] = definition;
    }

    fn rename(&mut self, definition: &mut Definition) {
        match self.random.below(4) {
            0 => definition.aliases.push(definition.name.clone()),
            1 | 2 => definition.aliases.push(definition.full_name()),
            _ => {}
        }
        if self.random.one_in(2) {
            definition.namespace = self.namespace();
        }
        if !self.random.one_in(3) {
            definition.name = self.name("T");
        }
    }

    fn change_fields(&mut self, fields: &mut Vec<Field>) {
        if fields.is_empty() || self.random.one_in(5) {
            return fields.push(self.field(1));
        }
        let at = self.random.below(fields.len());
        let other = fields[self.random.below(fields.len())].name.clone();
        let field = &mut fields[at];
        match self.random.below(16) {
            0 | 1 => _ = fields.remove(at),
            2 => fields.swap(0, at),
            3 => field.has_default = !field.has_default,
            4 => field.name = self.name("f"),
            5 | 6 => field.aliases.push(std::mem::replace(&mut field.name, self.name("f"))),
            7 if other != field.name => field.aliases.push(other),
            _ => self.change_type(&mut field.of),
        }
    }

    fn change_type(&mut self, of: &mut Type) {
        match (self.random.below(8), &mut *of) {
            (0, _) => *of = self.any(2),
            (1, _) => *of = Type::Union(vec![self.any(2), of.clone()]),
            (_, Type::Array(inner) | Type::Map(inner)) => self.change_type(inner),
            (choice, Type::Union(branches)) if !branches.is_empty() => {
                let at = self.random.below(branches.len());
                match choice {
                    2 => *of = branches.swap_remove(at),
                    3 => _ = branches.remove(at),
                    4 => branches.reverse(),
                    _ => self.change_type(&mut branches[at]),
                }
            }
            (2..=4, Type::Named(index)) if self.has_namespaces => {
                // Two branches with the same short name: both are candidates to read the writer's type.
                let mut twin = self.definitions[*index].clone();
                twin.namespace = "twin";
                if let Body::Record(fields) = &mut twin.body {
                    self.change_fields(fields);
                }
                self.definitions.push(twin);
                *of = Type::Union(vec![Type::Named(self.definitions.len() - 1), of.clone()]);
            }
            _ => *of = self.primitive(),
        }
    }

    fn text(&self, root: &Type) -> String {
        self.json(root, &mut BTreeSet::new()).to_string()
    }

    /// The first definition of each full name.
    fn definition(&self, index: usize) -> &Definition {
        let name = self.definitions[index].full_name();
        self.definitions.iter().find(|definition| definition.full_name() == name).unwrap()
    }

    /// The branches of a valid union: no unions, and no name twice.
    fn branches<'a>(&self, of: &'a Type) -> Vec<&'a Type> {
        let Type::Union(branches) = of else { return vec![of] };
        let mut names = BTreeSet::new();
        let mut branches: Vec<_> = branches.iter().flat_map(|branch| self.branches(branch)).collect();
        branches.retain(|branch| {
            names.insert(match branch {
                Type::Primitive(name, _) => (*name).to_owned(),
                Type::Named(index) => self.definitions[*index].full_name(),
                Type::Array(_) => "array".to_owned(),
                Type::Map(_) | Type::Union(_) => "map".to_owned(),
            })
        });
        branches
    }

    fn json(&self, of: &Type, defined: &mut BTreeSet<String>) -> Value {
        match of {
            Type::Primitive("int", true) => json!({"type": "int", "logicalType": "date"}),
            Type::Primitive("long", true) => json!({"type": "long", "logicalType": "timestamp-millis"}),
            Type::Primitive("string", true) => json!({"type": "string", "logicalType": "uuid"}),
            Type::Primitive("bytes", true) => {
                json!({"type": "bytes", "logicalType": "decimal", "precision": 4})
            }
            Type::Primitive(name, _) => json!(name),
            Type::Array(items) => json!({"type": "array", "items": self.json(items, defined)}),
            Type::Map(values) => json!({"type": "map", "values": self.json(values, defined)}),
            Type::Union(_) => {
                self.branches(of).into_iter().map(|branch| self.json(branch, defined)).collect()
            }
            Type::Named(index) => {
                let definition = self.definition(*index);
                if !defined.insert(definition.full_name()) {
                    return json!(definition.full_name());
                }
                let mut json = match &definition.body {
                    Body::Record(fields) => {
                        let fields: Value =
                            fields.iter().map(|field| self.field_json(field, defined)).collect();
                        json!({"type": "record", "fields": fields})
                    }
                    Body::Enum { symbols, has_default } => {
                        json!({"type": "enum", "symbols": symbols, "default": has_default.then(|| &symbols[0])})
                    }
                    Body::Fixed(size) => json!({"type": "fixed", "size": size}),
                };
                json["name"] = json!(definition.full_name());
                json["aliases"] = json!(definition.aliases);
                json
            }
        }
    }

    fn field_json(&self, field: &Field, defined: &mut BTreeSet<String>) -> Value {
        let mut json =
            json!({"name": field.name, "aliases": field.aliases, "type": self.json(&field.of, defined)});
        let default = self.branches(&field.of).first().and_then(|first| self.default(first));
        if let Some(default) = default.filter(|_| field.has_default) {
            json["default"] = default;
        }
        json
    }

    fn default(&self, of: &Type) -> Option<Value> {
        Some(match of {
            Type::Primitive("null", _) => Value::Null,
            Type::Primitive("boolean", _) => json!(true),
            Type::Primitive("int" | "long", _) => json!(7),
            Type::Primitive("float" | "double", _) => json!(0.000_25),
            Type::Primitive(..) => json!("a"),
            Type::Array(_) => json!([]),
            Type::Map(_) => json!({}),
            Type::Union(_) => return None,
            Type::Named(index) => match &self.definition(*index).body {
                Body::Record(_) => return None,
                Body::Enum { symbols, .. } => json!(symbols[0]),
                Body::Fixed(size) => json!("a".repeat(*size)),
            },
        })
    }
}
