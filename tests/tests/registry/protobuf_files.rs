//! Generates Protobuf files of all dialects from `protobuf_grammar.txt`, and damages some of them.

use std::collections::BTreeMap;
use std::fmt::Write;

use crate::registry::avro_pairs::Random;

const GRAMMAR: &str = include_str!("protobuf_grammar.txt");

/// The depth from which each rule takes its first choice.
const DEPTH_MAX: usize = 24;

/// The files that a generated one may import. The types of `far.proto` come through two public imports.
pub(crate) const IMPORTS: [(&str, &str); 4] = [
    ("relay.proto", r#"syntax = "proto3"; import public "near.proto";"#),
    ("near.proto", r#"syntax = "proto2"; import public "far.proto";"#),
    (
        "far.proto",
        r#"syntax = "proto3"; package lib; message Far { message Inner {} } enum Size { SMALL = 0; LARGE = 1; }"#,
    ),
    (
        "options.proto",
        r#"syntax = "proto2"; package opt;
           import "google/protobuf/any.proto"; import "google/protobuf/descriptor.proto";
           enum Level { LOW = 0; HIGH = 1; }
           message Rule {
               optional string text = 1; repeated string texts = 2; repeated double limits = 3;
               repeated int64 counts = 4; repeated Rule rules = 5; optional Rule inner = 6; optional bool flag = 7;
               optional Level level = 8; map<string, int32> params = 9; optional google.protobuf.Any any = 10;
               optional group Part = 11 { optional int32 size = 1; }
               extensions 100;
           }
           extend Rule { optional int64 more = 100; }
           extend google.protobuf.FileOptions {
               repeated Rule file_rules = 5000; repeated double file_limits = 5001; optional Rule file_rule = 5002;
           }
           extend google.protobuf.MessageOptions { repeated Rule message_rules = 5000; }
           extend google.protobuf.FieldOptions {
               repeated Rule field_rules = 5000; optional float weight = 5001; optional sint64 count = 5002;
               repeated string tags = 5003; optional Level level = 5004;
           }
           extend google.protobuf.OneofOptions { optional string oneof_note = 5000; }
           extend google.protobuf.EnumValueOptions { optional bytes constant_note = 5000; }
           extend google.protobuf.ExtensionRangeOptions { optional string range_note = 5000; }"#,
    ),
];

struct Choice {
    weight: usize,
    conditions: &'static str,
    text: &'static str,
}

pub(crate) struct Grammar(BTreeMap<&'static str, Vec<Choice>>);

/// A file that is being written.
struct Draft {
    random: Random,
    dialect: char,
    has_options: bool,
    last_number: usize,
    text: String,
}

impl Grammar {
    pub(crate) fn new() -> Self {
        let mut rules = BTreeMap::<_, Vec<_>>::new();
        let mut name = "";
        for line in GRAMMAR.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
            if let Some(choice) = line.strip_prefix("  ") {
                let mut parts = choice.splitn(3, ' ');
                let weight = parts.next().unwrap().parse().unwrap();
                let conditions = parts.next().unwrap();
                let text = parts.next().unwrap_or_default();
                rules.entry(name).or_default().push(Choice { weight, conditions, text });
            } else {
                name = line.strip_suffix(':').unwrap();
            }
        }
        Self(rules)
    }

    pub(crate) fn file(&self, seed: u64) -> String {
        let mut random = Random(seed);
        let dialect = ['2', '2', '3', '3', 'E', 'F'][random.below(6)];
        let has_options = random.one_in(3);
        let mut draft = Draft { random, dialect, has_options, last_number: 9, text: String::new() };
        self.expand("file", &mut draft, 0);
        if draft.random.one_in(10) { damaged(&draft.text, &mut draft.random) } else { draft.text }
    }

    fn expand(&self, rule: &str, draft: &mut Draft, depth: usize) {
        let choices: Vec<_> = self.0[rule].iter().filter(|choice| draft.meets(choice.conditions)).collect();
        let total = choices.iter().map(|choice| choice.weight).sum();
        let mut point = if depth < DEPTH_MAX { draft.random.below(total) } else { 0 };
        let is_hit = |choice: &&&Choice| point.checked_sub(choice.weight).map(|rest| point = rest).is_none();
        let mut rest = choices.iter().find(is_hit).unwrap().text;
        while let Some(start) = rest.find(['$', '#']) {
            draft.text.push_str(&rest[..start]);
            let after = &rest[start + 1..];
            if rest[start..].starts_with('#') {
                draft.last_number += 1;
                write!(draft.text, "{}", draft.last_number).unwrap();
                rest = after;
            } else {
                rest = after.trim_start_matches(|letter: char| letter.is_ascii_lowercase() || letter == '_');
                self.expand(&after[..after.len() - rest.len()], draft, depth + 1);
            }
        }
        draft.text.push_str(rest);
        if matches!(rule, "member" | "definition" | "imports") {
            draft.text.push('\n');
        }
    }
}

impl Draft {
    fn meets(&self, conditions: &str) -> bool {
        conditions.contains(['*', self.dialect]) && (self.has_options || !conditions.contains('o'))
    }
}

/// Drops, repeats or replaces one word.
fn damaged(text: &str, random: &mut Random) -> String {
    let mut words: Vec<_> =
        text.split_inclusive([' ', ';', '[', ']', '(', ')']).filter(|word| *word != " ").collect();
    let index = random.below(words.len());
    let other = words[random.below(words.len())];
    match random.below(3) {
        0 => words[index] = "",
        1 => words.insert(index, other),
        _ => words[index] = other,
    }
    words.join(" ")
}
