//! Seeded schemas of 2020-12, changes of them, and values. All draw on few names and numbers, so that they
//! often meet.

use serde_json::{Map, Value, json};

use super::DRAFT_2020;

const NAMES: [&str; 4] = ["a", "b", "c", "xa"];
const PATTERNS: [&str; 3] = ["^a", "a$", "^x"];
const TYPES: [&str; 7] = ["object", "array", "string", "number", "integer", "boolean", "null"];
const ONE_SCHEMA: [&str; 10] = [
    "additionalProperties",
    "unevaluatedProperties",
    "propertyNames",
    "items",
    "unevaluatedItems",
    "contains",
    "not",
    "if",
    "then",
    "else",
];
const SCHEMA_LISTS: [&str; 4] = ["allOf", "anyOf", "oneOf", "prefixItems"];
const SCHEMA_MAPS: [&str; 4] = ["properties", "patternProperties", "dependentSchemas", "$defs"];

/// The keywords for objects, arrays, strings, numbers and all types. Those that are listed twice are more
/// likely.
const KEYWORDS: [&str; 5] = [
    "properties properties properties required required additionalProperties additionalProperties \
     unevaluatedProperties patternProperties propertyNames minProperties maxProperties dependentRequired \
     dependentSchemas",
    "items items prefixItems prefixItems unevaluatedItems contains minContains maxContains minItems maxItems \
     uniqueItems",
    "minLength maxLength pattern",
    "minimum maximum exclusiveMinimum exclusiveMaximum multipleOf",
    "allOf anyOf anyOf oneOf oneOf not if then else enum const default default type $ref",
];

/// Calls `visit` with each subschema and the keyword that holds it.
pub(super) fn for_each_child(schema: &mut Value, visit: &mut dyn FnMut(&str, &mut Value)) {
    for (keyword, value) in schema.as_object_mut().into_iter().flatten() {
        let keyword = keyword.as_str();
        match value {
            Value::Array(list) if SCHEMA_LISTS.contains(&keyword) => {
                list.iter_mut().for_each(|it| visit(keyword, it));
            }
            Value::Object(map) if SCHEMA_MAPS.contains(&keyword) => {
                map.values_mut().for_each(|it| visit(keyword, it));
            }
            _ if ONE_SCHEMA.contains(&keyword) => visit(keyword, value),
            _ => {}
        }
    }
}

pub(super) struct Generator {
    state: u64,
}

impl Generator {
    pub(super) fn new(seed: u64) -> Self {
        Self { state: seed }
    }

    fn below(&mut self, end: usize) -> usize {
        self.state += 1;
        let mixed = self.state.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed >> 33) as usize % end
    }

    fn pick<'a, T>(&mut self, items: &'a [T]) -> &'a T {
        &items[self.below(items.len())]
    }

    fn some<T>(&mut self, most: usize, make: impl Fn(&mut Self) -> T) -> Vec<T> {
        (0..=self.below(most)).map(|_| make(self)).collect()
    }

    pub(super) fn document(&mut self) -> Value {
        let mut root = self.object_schema(2);
        root["$schema"] = json!(DRAFT_2020);
        root["$defs"] = json!({"shared": self.schema(1)});
        root
    }

    fn schema(&mut self, depth: usize) -> Value {
        match self.below(16) {
            0 => json!(self.below(2) == 0),
            1 => json!({"$ref": self.pick(&["#", "#/$defs/shared"])}),
            _ => self.object_schema(depth),
        }
    }

    fn object_schema(&mut self, depth: usize) -> Value {
        let kind = if depth == 2 { self.pick(&["object", "object", "array"]) } else { self.pick(&TYPES) };
        let mut schema = if self.below(5) == 0 { json!({}) } else { json!({"type": kind}) };
        for _ in 0..self.below(3) + depth {
            self.add_keyword(&mut schema, kind, depth);
        }
        schema
    }

    fn add_keyword(&mut self, schema: &mut Value, kind: &str, depth: usize) {
        let group = TYPES.iter().position(|other| *other == kind.replace("integer", "number")).unwrap_or(4);
        let group = if self.below(4) == 0 { 4 } else { group.min(4) };
        let keyword = *self.pick(&KEYWORDS[group].split(' ').collect::<Vec<_>>());
        let inner = |this: &mut Self| match depth {
            0 => json!({"type": this.pick(&TYPES)}),
            _ => this.schema(depth - 1),
        };
        schema[keyword] = match keyword {
            "additionalProperties" | "unevaluatedProperties" | "unevaluatedItems" if self.below(2) == 0 => {
                json!(false)
            }
            _ if ONE_SCHEMA.contains(&keyword) => inner(self),
            _ if SCHEMA_LISTS.contains(&keyword) => json!(self.some(3, inner)),
            _ if SCHEMA_MAPS.contains(&keyword) => {
                let names: &[&str] = if keyword == "patternProperties" { &PATTERNS } else { &NAMES };
                let mut map = schema[keyword].as_object().cloned().unwrap_or_default();
                map.extend(self.some(2, |this| ((*this.pick(names)).to_owned(), inner(this))));
                Value::Object(map)
            }
            "type" => json!([self.pick(&TYPES[..4]), self.pick(&TYPES[4..])]),
            "required" => json!([self.pick(&NAMES)]),
            "dependentRequired" => json!({*self.pick(&NAMES): [self.pick(&NAMES)]}),
            "pattern" => json!(self.pick(&PATTERNS)),
            "enum" => {
                json!([self.of_type("string", 0), self.of_type("number", 0), self.of_type("object", 0)])
            }
            "const" | "default" => self.any_value(1),
            "multipleOf" => json!(self.pick(&[0.5, 1.0, 2.0, 3.0])),
            "uniqueItems" => json!(true),
            "$ref" => json!("#/$defs/shared"),
            _ => json!(self.below(4)),
        };
        if keyword == "if" {
            schema["then"] = inner(self);
        }
    }

    /// One or two small changes.
    pub(super) fn changed(&mut self, document: &Value) -> Value {
        let mut changed = document.clone();
        for _ in 0..=self.below(2) {
            self.change(&mut changed);
        }
        changed
    }

    fn change(&mut self, schema: &mut Value) {
        let mut children = 0;
        for_each_child(schema, &mut |_, _| children += 1);
        let chosen = self.below(children + 2);
        if chosen >= children {
            return self.change_here(schema);
        }
        let mut at = 0;
        for_each_child(schema, &mut |_, child| {
            if at == chosen {
                self.change(child);
            }
            at += 1;
        });
    }

    fn change_here(&mut self, schema: &mut Value) {
        let Some(members) = schema.as_object_mut() else { return *schema = self.schema(1) };
        let is_root = members.contains_key("$schema");
        let keywords: Vec<_> =
            members.keys().filter(|it| !["$schema", "$defs"].contains(&it.as_str())).cloned().collect();
        let keyword = keywords.get(self.below(keywords.len().max(1))).cloned().unwrap_or_default();
        match (self.below(8), members.get_mut(&keyword)) {
            (0, _) if !is_root => *schema = json!({*self.pick(&SCHEMA_LISTS[..3]): [self.schema(0), schema]}),
            (1, Some(_)) => _ = members.remove(&keyword),
            (2..5, Some(Value::Array(list))) if SCHEMA_LISTS.contains(&keyword.as_str()) => {
                list.insert(self.below(list.len() + 1), self.schema(1));
            }
            (2..5, Some(Value::Number(number))) => *number = (1 + self.below(4)).into(),
            (5, _) if keywords.iter().any(|it| it == "properties") => {
                let name = *self.pick(&NAMES);
                if let Some(Value::Object(property)) = members["properties"].get_mut(name) {
                    property.insert("default".to_owned(), Value::Null);
                }
                schema["required"] = json!([name]);
            }
            _ => {
                let kind = schema["type"].as_str().unwrap_or("object").to_owned();
                self.add_keyword(schema, &kind, 1);
            }
        }
    }

    /// A value that often fits `schema`.
    pub(super) fn value(&mut self, root: &Value, schema: &Value, depth: usize) -> Value {
        if depth == 0 || self.below(16) == 0 {
            return self.any_value(1);
        }
        if let Some(value) = schema.get("const").or_else(|| schema["enum"].get(self.below(3))) {
            return value.clone();
        }
        let target = schema["$ref"].as_str().and_then(|pointer| root.pointer(&pointer[1..]));
        let branch = schema[self.pick(&SCHEMA_LISTS[..3])].as_array().map(|list| self.pick(list));
        if let Some(other) = target.or(branch).filter(|_| self.below(3) > 0) {
            return self.value(root, other, depth - 1);
        }
        let listed = schema["type"].as_str().or_else(|| schema["type"][self.below(2)].as_str());
        match listed.unwrap_or_else(|| *self.pick(&TYPES)) {
            "object" => {
                let mut members = Map::new();
                for name in NAMES.into_iter().chain(["other"]) {
                    let named = schema["properties"].get(name);
                    if schema["required"][0] == name || self.below(if named.is_some() { 2 } else { 6 }) == 0 {
                        let inner = named.unwrap_or(&schema["additionalProperties"]);
                        members.insert(name.to_owned(), self.value(root, inner, depth - 1));
                    }
                }
                Value::Object(members)
            }
            "array" => (0..self.below(5))
                .map(|at| {
                    self.value(root, schema["prefixItems"].get(at).unwrap_or(&schema["items"]), depth - 1)
                })
                .collect(),
            kind => self.of_type(kind, 0),
        }
    }

    fn any_value(&mut self, depth: usize) -> Value {
        let kind = self.pick(&TYPES);
        self.of_type(kind, depth)
    }

    fn of_type(&mut self, kind: &str, depth: usize) -> Value {
        let count = self.below(3 * depth + 1);
        match kind {
            "object" => (0..count).map(|_| (*self.pick(&NAMES), self.any_value(depth - 1))).collect(),
            "array" => (0..count).map(|_| self.any_value(depth - 1)).collect(),
            "string" => json!(self.pick(&["", "a", "b", "xa", "abé", "abcde"])),
            "number" if self.below(2) == 0 => json!(self.pick(&[-0.5, 0.5, 1.25, 2.5, 3.5])),
            "number" | "integer" => json!(self.pick(&[-1, 0, 1, 2, 3, 4, 6])),
            "boolean" => json!(self.below(2) == 0),
            _ => Value::Null,
        }
    }
}
