//! Generated Protobuf files get the verdict of `protoc`, or differ in a way that the manual lists. A file that
//! both accept has the same meaning for both.

use std::collections::BTreeMap;
use std::fs;
use std::num::NonZero;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use klamm_schema::{References, Schema, SchemaFormat};
use klamm_tests::skip;
use klamm_tests::tools::{protoc, workspace};
use tempfile::TempDir;

use crate::registry::protobuf_files::{Grammar, IMPORTS};

/// The rows of the manual's table of files that only `protoc` accepts, each with the text that causes the
/// difference and a replacement that avoids it.
const ONLY_PROTOC: &[(&str, [&str; 2])] = &[
    ("a field's type with the name `map`", [" map ", " Map "]),
    ("a `string` that is not UTF-8", ["\\377", "x"]),
    ("a group's lower-case name in the value of an option", ["part ", "Part "]),
];

/// The rows of the manual's table of files that only Klamm accepts, each with parts of `protoc`'s errors.
const ONLY_KLAMM: &[(&str, &[&str])] = &[
    ("an undeclared option", &["unknown. Ensure that your proto definition file imports"]),
    ("a list as the value of a custom option", &["Expected option value"]),
    (
        "an option or an extended message whose first name is hidden",
        &["The innermost scope is searched first"],
    ),
    ("`features` in proto2 or proto3", &["Features are only valid under editions"]),
    ("a number that its enum lacks, in the value of an option", &["Unknown enumeration value of"]),
    ("`option map_entry`", &["map_entry should not be set explicitly"]),
    (
        "an option that has no effect in its place",
        &[
            "can only be specified for",
            "jstype is only allowed on",
            "json_name is not allowed on extension",
            "Only string fields can specify",
            "Only repeated primitive fields can specify",
            "cannot be set on an entity of type",
            "has been removed in edition",
            "declares support for enum aliases",
            "declares 'option allow_alias = false;' which has no effect",
        ],
    ),
    (
        "a name that generated code cannot use",
        &[
            "enforce_naming_style = STYLE_LEGACY can be used",
            "if you ignore case and strip out the enum name prefix",
            "JSON names may not start with",
            "\" is reserved",
            "is reserved multiple times",
        ],
    ),
    (
        "a closed enum or an extension range where the dialect has none",
        &[
            "Enum value in map must define 0",
            "Implicit presence enum fields must always be open",
            "Extension ranges are not allowed in proto3",
        ],
    ),
    (
        "a harmless fault of spelling",
        &[
            "Block comments cannot be nested",
            "Need space between number and identifier",
            "Expect a decimal number",
            "Expected type name",
        ],
    ),
];

/// The name that a registry gives to the file of a schema.
const FILE: &str = "default";

#[test]
fn a_hundred_files_are_judged_as_by_protoc() {
    let manual = fs::read_to_string(workspace().join("docs/reference/registry-api.md")).unwrap();
    for row in ONLY_PROTOC.iter().map(|(row, _)| row).chain(ONLY_KLAMM.iter().map(|(row, _)| row)) {
        assert!(manual.contains(&format!("\n| {row} |")), "the manual lacks the row '{row}'");
    }
    let Some(counts) = compare("a_hundred_files_are_judged_as_by_protoc", 100) else { return };
    assert!(counts["accepted"] > 30 && counts["refused"] > 15, "{counts:#?}");
}

#[test]
#[ignore = "a long campaign"]
fn five_thousand_files_are_judged_as_by_protoc() {
    let Some(counts) = compare("five_thousand_files_are_judged_as_by_protoc", 5_000) else { return };
    println!("{counts:#?}");
    assert!(counts["accepted"] > 2_000 && counts["refused"] > 1_000);
    assert_eq!(counts.len(), 2 + ONLY_PROTOC.len() + ONLY_KLAMM.len(), "each listed difference occurs");
}

/// Returns how often each common verdict and each listed difference occurred.
fn compare(test: &str, file_count: u64) -> Option<BTreeMap<&'static str, usize>> {
    let program = skip::unless(test, protoc())?;
    let grammar = Grammar::new();
    let thread_count = thread::available_parallelism().map_or(1, NonZero::get);
    let judge_share = |first: u64| {
        let protoc = Protoc::new(program.clone());
        let seeds = (first..file_count).step_by(thread_count);
        let outcomes = seeds.map(|seed| {
            let text = grammar.file(seed);
            judge(&protoc, &text, seed).map_err(|failure| format!("seed {seed}: {failure}\n{text}"))
        });
        outcomes.collect::<Vec<_>>()
    };
    let mut counts = BTreeMap::new();
    let mut failures = Vec::new();
    thread::scope(|scope| {
        let shares = (0..).take(thread_count).map(|first| scope.spawn(move || judge_share(first)));
        for outcome in shares.collect::<Vec<_>>().into_iter().flat_map(|share| share.join().unwrap()) {
            match outcome {
                Ok(outcome) => *counts.entry(outcome).or_default() += 1,
                Err(failure) => failures.push(failure),
            }
        }
    });
    assert!(failures.is_empty(), "{} differences:\n{}", failures.len(), failures.join("\n\n"));
    Some(counts)
}

fn judge(protoc: &Protoc, text: &str, seed: u64) -> Result<&'static str, String> {
    match (parse(text), protoc.compile(text)) {
        (Err(_), Err(_)) => Ok("refused"),
        (Err(error), Ok(_)) => {
            let mut text = text.to_owned();
            let row = ONLY_PROTOC.iter().find(|(_, [cause, replacement])| {
                text = text.replace(cause, replacement);
                parse(&text).is_ok()
            });
            row.map(|(row, _)| *row).ok_or_else(|| format!("only we refuse: {error}"))
        }
        (Ok(schema), Err(error)) => {
            require_stable_text(&schema)?;
            let row = ONLY_KLAMM.iter().find(|(_, parts)| parts.iter().any(|part| error.contains(part)));
            row.map(|(row, _)| *row).ok_or_else(|| format!("only protoc refuses: {error}"))
        }
        (Ok(schema), Ok(descriptor)) => {
            require_stable_text(&schema)?;
            require_same_meaning(&schema, &descriptor).map_err(|error| format!("its descriptor {error}"))?;
            // Starting protoc takes most of the time, so these two checks take turns on half of the files.
            let again = match seed % 4 {
                0 => protoc.compile(&schema.text()),
                1 => protoc.load(&BASE64_STANDARD.decode(schema.serialized().unwrap()).unwrap()),
                _ => return Ok("accepted"),
            };
            let again = again.map_err(|error| format!("protoc refuses what we serve: {error}"))?;
            require_same_meaning(&schema, &again).map_err(|error| format!("what we serve {error}"))?;
            Ok("accepted")
        }
    }
}

fn parse(text: &str) -> Result<Schema, String> {
    let references: References = IMPORTS.map(|(name, text)| (name.to_owned(), text.to_owned())).into();
    Schema::parse(SchemaFormat::Protobuf, text, &references).map_err(|error| error.to_string())
}

/// A registry stores the printed text, and must read the same schema from it.
fn require_stable_text(schema: &Schema) -> Result<(), String> {
    let again = parse(&schema.text()).map_err(|error| format!("the printed text is refused: {error}"))?;
    require_equal(&again.normalized(), &schema.normalized())
        .map_err(|error| format!("the printed text {error}"))
}

/// A serializer sends `descriptor`, and must find the version that has `schema`.
fn require_same_meaning(schema: &Schema, descriptor: &[u8]) -> Result<(), String> {
    let sent = parse(&BASE64_STANDARD.encode(descriptor)).map_err(|error| format!("is refused: {error}"))?;
    if !schema.text().starts_with("edition") {
        return require_equal(&sent.normalized(), &schema.normalized());
    }
    // The descriptor of an edition is stored as proto2, so a registry compares it with our own descriptor.
    require_equal(&sent.normalized(), &parse(&schema.serialized().unwrap())?.normalized())
}

fn require_equal(found: &str, expected: &str) -> Result<(), String> {
    let mut pairs = found.lines().chain([""]).zip(expected.lines().chain([""]));
    let difference = pairs.find(|(found, expected)| found != expected);
    difference.map_or(Ok(()), |(found, expected)| Err(format!("has '{found}' for '{expected}'")))
}

struct Protoc {
    program: PathBuf,
    directory: TempDir,
}

impl Protoc {
    /// Compiles the imports once.
    fn new(program: PathBuf) -> Self {
        let protoc = Self { program, directory: TempDir::new().unwrap() };
        for (name, text) in IMPORTS {
            fs::write(protoc.path().join(name), text).unwrap();
        }
        let well_known =
            ["timestamp", "empty", "cpp_features"].map(|name| format!("google/protobuf/{name}.proto"));
        let mut arguments = vec!["--include_imports", "relay.proto", "options.proto"];
        arguments.extend(well_known.iter().map(String::as_str));
        fs::write(protoc.path().join("imports"), protoc.run(&arguments).unwrap()).unwrap();
        protoc
    }

    fn path(&self) -> &Path {
        self.directory.path()
    }

    /// Returns the `FileDescriptorProto` of a text, or the first error.
    fn compile(&self, text: &str) -> Result<Vec<u8>, String> {
        fs::write(self.path().join(FILE), text).unwrap();
        self.run(&["--descriptor_set_in=imports", "--proto_path=.", FILE]).map(only_file)
    }

    /// Does the same for a `FileDescriptorProto`.
    fn load(&self, descriptor: &[u8]) -> Result<Vec<u8>, String> {
        let mut set = vec![0x0a];
        let mut length = descriptor.len();
        while length >= 0x80 {
            set.push(length.to_le_bytes()[0] | 0x80);
            length >>= 7;
        }
        set.push(length.to_le_bytes()[0]);
        set.extend(descriptor);
        fs::write(self.path().join("set"), set).unwrap();
        self.run(&["--descriptor_set_in=imports:set", FILE]).map(only_file)
    }

    /// Returns a `FileDescriptorSet`.
    fn run(&self, arguments: &[&str]) -> Result<Vec<u8>, String> {
        let mut command = Command::new(&self.program);
        command.current_dir(self.path()).args(["--retain_options", "--descriptor_set_out=out"]);
        let output = command.args(arguments).output().unwrap();
        if output.status.success() {
            return Ok(fs::read(self.path().join("out")).unwrap());
        }
        let errors = String::from_utf8_lossy(&output.stderr);
        let first = errors.lines().find(|line| line.starts_with(FILE) && !line.contains(": warning: "));
        Err(first.unwrap_or(&errors).to_owned())
    }
}

/// Takes the tag and the length off the only file of a `FileDescriptorSet`.
fn only_file(mut set: Vec<u8>) -> Vec<u8> {
    let length_bytes = 1 + set[1..].iter().take_while(|byte| **byte >= 0x80).count();
    set.split_off(1 + length_bytes)
}
