//! Holds verdicts and validation against the crate `boon`, which reads the same texts by itself.
//!
//! Where the verdict is compatible, every generated value of the writer must be valid for the reader. The
//! rules of Confluent's registry demand two exceptions, which [`relax`] states: a required property may be
//! missing if it has a `default`, and a value may match several branches of a `oneOf`.

use boon::{Compiler, SchemaIndex, Schemas, SchemeUrlLoader};
use serde_json::{Value, json};

use super::generator::{Generator, for_each_child};
use super::try_parse;
use crate::{Policy, Schema};

const VALUES_PER_SCHEMA: usize = 30;

struct Judge {
    schemas: Schemas,
    root: SchemaIndex,
}

impl Judge {
    fn new(schema: &Value) -> Self {
        let mut compiler = Compiler::new();
        // A loader that knows no scheme, in place of the default one, which reads files.
        compiler.use_loader(Box::new(SchemeUrlLoader::new()));
        compiler.add_resource("test://schema", schema.clone()).unwrap();
        let mut schemas = Schemas::new();
        let root = compiler
            .compile("test://schema", &mut schemas)
            .unwrap_or_else(|error| panic!("{schema}: {error:#}"));
        Self { schemas, root }
    }

    fn accepts(&self, value: &Value) -> bool {
        self.schemas.validate(value, self.root).is_ok()
    }
}

/// The reader with the two exceptions. They do not hold under `not`, `if` and `contains`, where references
/// lead to an unchanged copy.
fn relaxed(reader: &Value) -> Value {
    let mut unchanged = reader.clone();
    redirect(&mut unchanged);
    let mut relaxed = reader.clone();
    relax(&mut relaxed, reader);
    relaxed["$defs"]["unchanged"] = unchanged;
    relaxed
}

fn relax(schema: &mut Value, root: &Value) {
    for_each_child(schema, &mut |keyword, child| match keyword {
        "not" | "if" | "contains" => redirect(child),
        _ => relax(child, root),
    });
    let properties = schema["properties"].clone();
    let Some(members) = schema.as_object_mut() else { return };
    if let Some(Value::Array(required)) = members.get_mut("required") {
        required.retain(|name| !has_default(&properties[name.as_str().unwrap()], root));
    }
    if let Some(branches) = members.remove("oneOf") {
        let all_of = members.entry("allOf").or_insert(json!([]));
        all_of.as_array_mut().unwrap().push(json!({"anyOf": branches}));
    }
}

fn has_default(schema: &Value, root: &Value) -> bool {
    let target = schema["$ref"].as_str().and_then(|pointer| root.pointer(&pointer[1..]));
    schema.get("default").is_some() || target.is_some_and(|target| has_default(target, root))
}

fn redirect(schema: &mut Value) {
    for_each_child(schema, &mut |_, child| redirect(child));
    if let Some(Value::String(pointer)) = schema.get_mut("$ref") {
        pointer.insert_str(1, "/$defs/unchanged");
    }
}

/// `None` for the only invalid schemas that the generator makes.
fn parse_unless_cyclic(schema: &Value) -> Option<Schema> {
    let parsed = try_parse(&schema.to_string(), &[]);
    parsed.inspect_err(|error| assert!(error.message.contains("refers to itself"), "{schema}: {error}")).ok()
}

#[derive(Debug, Default)]
struct Counts {
    /// Pairs of different schemas with the verdict compatible, for which the writer had valid values.
    compatible: u64,
    /// Those of them whose reader was seen to accept a value that the writer refuses.
    wider: u64,
    /// Those of them that needed an exception.
    excepted: u64,
    incompatible: u64,
    values: u64,
}

/// One side of a pair, with values that are made for it.
struct Side {
    json: Value,
    schema: Schema,
    judge: Judge,
    values: Vec<Value>,
}

impl Side {
    fn new(json: Value, generator: &mut Generator) -> Option<Self> {
        let schema = parse_unless_cyclic(&json)?;
        let values = (0..VALUES_PER_SCHEMA).map(|_| generator.value(&json, &json, 4)).collect();
        Some(Self { judge: Judge::new(&json), json, schema, values })
    }
}

fn check_direction(writer: &Side, reader: &Side, seed: u64, counts: &mut Counts) {
    let is_compatible = reader.schema.problems_reading(&writer.schema, Policy::Strict).is_empty();
    let mut has_values = false;
    let mut is_wider = false;
    let mut relaxed_judge = None;
    for value in writer.values.iter().chain(&reader.values) {
        let is_written = writer.judge.accepts(value);
        let encoded = writer.schema.encode(&value.to_string(), None);
        assert_eq!(encoded.is_ok(), is_written, "seed {seed}: {value} for {}: {encoded:?}", writer.json);
        if !is_compatible {
            continue;
        }
        let is_read = reader.judge.accepts(value);
        has_values |= is_written;
        is_wider |= is_read && !is_written;
        counts.values += u64::from(is_written);
        if is_written && !is_read {
            let judge = relaxed_judge.get_or_insert_with(|| Judge::new(&relaxed(&reader.json)));
            assert!(
                judge.accepts(value),
                "seed {seed}: {value}\nwriter {}\nreader {}",
                writer.json,
                reader.json
            );
        }
    }
    counts.compatible += u64::from(has_values);
    counts.wider += u64::from(has_values && is_wider);
    counts.excepted += u64::from(relaxed_judge.is_some());
    counts.incompatible += u64::from(!is_compatible);
    if is_compatible {
        assert_eq!(reader.schema.problems_reading(&writer.schema, Policy::Lenient), [], "seed {seed}");
    }
}

fn check_seeds(seeds: u64) {
    let mut counts = Counts::default();
    for seed in 0..seeds {
        let mut generator = Generator::new(seed << 32);
        let old = generator.document();
        let new = generator.changed(&old);
        if old != new
            && let Some(old) = Side::new(old, &mut generator)
            && let Some(new) = Side::new(new, &mut generator)
        {
            check_direction(&old, &new, seed, &mut counts);
            check_direction(&new, &old, seed, &mut counts);
        }
    }
    println!("{counts:?}");
    assert!(counts.compatible > seeds / 2 && counts.incompatible > seeds / 3, "{counts:?}");
    assert!(counts.wider > seeds / 10 && counts.excepted < counts.compatible / 10, "{counts:?}");
}

#[test]
fn a_compatible_reader_accepts_the_values_of_the_writer() {
    check_seeds(150);
}

#[test]
#[ignore = "takes minutes"]
fn many_compatible_readers_accept_the_values_of_their_writers() {
    check_seeds(2_000);
}
