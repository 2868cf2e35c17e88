//! The folders that the generator reads and writes.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::error::SchemaError;
use crate::layout::Layout;
use crate::schema::{Field, Message, MessageKind};
use crate::{emit, import as importer, listing};

/// The paths of the listings and of the generated code.
#[derive(Clone, Debug)]
pub struct Paths {
    /// The directory of `*.schema` files; its subdirectory `records` has one per coordinator.
    pub schema: PathBuf,
    /// The folder of generated modules; nothing else may be in it.
    pub generated: PathBuf,
    /// The same for the records of coordinators.
    pub generated_records: PathBuf,
}

impl Paths {
    /// The paths in the workspace with this root.
    pub fn of_workspace(root: &Path) -> Self {
        let protocol = root.join("crates/protocol");
        Self {
            schema: protocol.join("schema"),
            generated: protocol.join("src/generated"),
            generated_records: protocol.join("src/records"),
        }
    }

    fn record_schema(&self) -> PathBuf {
        self.schema.join("records")
    }
}

/// Rewrites the listing from the schemas in the archive at `jar`: that of all messages from `kafka-clients`,
/// that of one coordinator's records from the archive of the coordinator. Returns the number of messages.
///
/// # Errors
/// See [`SchemaError`]; nothing is written before the whole archive was understood.
pub fn import(jar: &Path, paths: &Paths) -> Result<usize, SchemaError> {
    let messages = importer::import(jar)?;
    if messages.iter().any(|message| matches!(message.kind, MessageKind::RecordKey { .. })) {
        let path = paths.record_schema().join(format!("{}.schema", coordinator_name(jar)));
        let text = listing::print(&messages.iter().collect::<Vec<_>>());
        fs::write(&path, text).map_err(|source| SchemaError::File { path, source })?;
        return Ok(messages.len());
    }
    let mut files: BTreeMap<String, Vec<&Message>> = BTreeMap::new();
    for message in &messages {
        files.entry(listing_name(message)).or_default().push(message);
    }
    let contents = files.into_iter().map(|(name, messages)| (name, listing::print(&messages))).collect();
    replace(&paths.schema, "schema", &contents)?;
    Ok(messages.len())
}

/// `group_coordinator` for `kafka-group-coordinator-4.4.0.jar`.
fn coordinator_name(jar: &Path) -> String {
    let stem = jar.file_stem().unwrap_or_default().to_string_lossy();
    let words = stem.split('-').filter(|word| *word != "kafka");
    words.take_while(|word| word.chars().all(char::is_alphabetic)).collect::<Vec<_>>().join("_")
}

/// The file of a message: one per API, ordered by key, then the headers and the embedded structures.
fn listing_name(message: &Message) -> String {
    let (key, suffix) = match &message.kind {
        MessageKind::Request { key, .. } => (key, "Request"),
        MessageKind::Response { key } => (key, "Response"),
        MessageKind::Header => return "headers.schema".to_owned(),
        MessageKind::Data | MessageKind::RecordKey { .. } | MessageKind::RecordValue { .. } => {
            return "embedded.schema".to_owned();
        }
    };
    let api = message.name.strip_suffix(suffix).unwrap_or(&message.name);
    format!("{key:02}_{}.schema", emit::snake_case(api))
}

/// Reads the listing: every message that has code, as Kafka defines it, ordered by name, without the records of
/// coordinators.
pub fn layouts(schema: &Path) -> Result<Vec<Layout>, SchemaError> {
    let all = messages(schema)?.iter().map(Layout::of).collect::<Result<Vec<_>, _>>()?;
    Ok(with_code(&all).into_iter().cloned().collect())
}

/// Leaves out the requests and responses of the APIs that only KRaft's controllers serve. Klamm's nodes use gRPC
/// instead, so nothing sends or reads these messages.
fn with_code(all: &[Layout]) -> Vec<&Layout> {
    let broker_keys: BTreeSet<_> = all
        .iter()
        .filter_map(|layout| match &layout.kind {
            MessageKind::Request { key, listeners, .. } if listeners.iter().any(|name| name == "broker") => {
                Some(key)
            }
            _ => None,
        })
        .collect();
    let has_code = |layout: &&Layout| match &layout.kind {
        MessageKind::Request { key, .. } | MessageKind::Response { key } => broker_keys.contains(key),
        _ => true,
    };
    all.iter().filter(has_code).collect()
}

/// Adds the tagged fields that Klamm defines to the messages.
fn with_extensions(schema: &Path, mut all: Vec<Message>) -> Result<Vec<Layout>, SchemaError> {
    for extension in messages(&schema.join("extensions"))? {
        for message in all.iter_mut().filter(|message| message.name == extension.name) {
            extend(&mut message.fields, &extension.fields);
        }
    }
    all.iter().map(Layout::of).collect()
}

fn extend(fields: &mut Vec<Field>, extensions: &[Field]) {
    for extension in extensions {
        match fields.iter_mut().find(|field| field.name == extension.name) {
            Some(field) => extend(&mut field.fields, &extension.fields),
            None => fields.push(extension.clone()),
        }
    }
}

/// The messages of all listings in a directory, ordered by name.
fn messages(folder: &Path) -> Result<Vec<Message>, SchemaError> {
    let mut messages = Vec::new();
    for (name, text) in read(folder, "schema")? {
        messages.extend(listing::parse(&name, &text)?);
    }
    messages.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(messages)
}

/// Reads the listings of the coordinators' records: for each coordinator, such as `group_coordinator`, its keys
/// and values, ordered by name, with the tagged fields that Klamm adds.
pub fn record_layouts(schema: &Path) -> Result<BTreeMap<String, Vec<Layout>>, SchemaError> {
    let mut coordinators = BTreeMap::new();
    for (name, text) in read(&schema.join("records"), "schema")? {
        let coordinator = name.trim_end_matches(".schema").to_owned();
        coordinators.insert(coordinator, with_extensions(schema, listing::parse(&name, &text)?)?);
    }
    Ok(coordinators)
}

/// Writes the generated code. Returns the number of files.
///
/// # Errors
/// See [`SchemaError`]; nothing is written when one message cannot be generated or formatted.
pub fn generate(paths: &Paths) -> Result<usize, SchemaError> {
    let (messages, records) = (fresh(paths)?, fresh_records(paths)?);
    replace(&paths.generated, "rs", &messages)?;
    replace(&paths.generated_records, "rs", &records)?;
    Ok(messages.len() + records.len())
}

/// The generated files that differ from a fresh generation, are missing or are left over; empty is good.
pub fn check(paths: &Paths) -> Result<Vec<String>, SchemaError> {
    let mut stale = differing(&paths.generated, &fresh(paths)?)?;
    stale.extend(differing(&paths.generated_records, &fresh_records(paths)?)?);
    Ok(stale)
}

fn differing(folder: &Path, fresh: &BTreeMap<String, String>) -> Result<Vec<String>, SchemaError> {
    let committed = read(folder, "rs")?;
    let names = fresh.keys().chain(committed.keys().filter(|name| !fresh.contains_key(*name)));
    Ok(names.filter(|name| fresh.get(*name) != committed.get(*name)).cloned().collect())
}

fn fresh(paths: &Paths) -> Result<BTreeMap<String, String>, SchemaError> {
    let all = with_extensions(&paths.schema, messages(&paths.schema)?)?;
    let generated = with_code(&all);
    modules(emit::index(&all, &generated)?, generated.into_iter())
}

fn fresh_records(paths: &Paths) -> Result<BTreeMap<String, String>, SchemaError> {
    let coordinators = record_layouts(&paths.schema)?;
    modules(emit::record_index(&coordinators)?, coordinators.values().flatten())
}

/// `mod.rs` with these contents and a module for each message, formatted.
fn modules<'a>(
    index: String,
    layouts: impl Iterator<Item = &'a Layout>,
) -> Result<BTreeMap<String, String>, SchemaError> {
    let mut files = BTreeMap::from([("mod.rs".to_owned(), index)]);
    for layout in layouts {
        files.insert(format!("{}.rs", emit::snake_case(layout.name())), emit::message(layout));
    }
    files.into_iter().map(|(name, text)| Ok((name, format(&text)?))).collect()
}

/// Formats with the rules of the workspace's `rustfmt.toml`.
fn format(text: &str) -> Result<String, SchemaError> {
    let failed = |problem: String| SchemaError::Rustfmt { problem };
    let mut child = Command::new("rustfmt")
        .args(["--edition", "2024", "--config", "max_width=110,use_small_heuristics=Max"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .map_err(|error| failed(error.to_string()))?;
    let mut stdin = child.stdin.take().ok_or_else(|| failed("no pipe".to_owned()))?;
    let text = text.to_owned();
    let writer = std::thread::spawn(move || stdin.write_all(text.as_bytes()));
    let output = child.wait_with_output().map_err(|error| failed(error.to_string()))?;
    let written = writer.join().map_err(|_| failed("the writer panicked".to_owned()))?;
    if !output.status.success() {
        return Err(failed(String::from_utf8_lossy(&output.stderr).into_owned()));
    }
    written.map_err(|error| failed(error.to_string()))?;
    String::from_utf8(output.stdout).map_err(|error| failed(error.to_string()))
}

/// The files of `folder` with this extension, by name; empty if there is no such folder.
fn read(folder: &Path, extension: &str) -> Result<BTreeMap<String, String>, SchemaError> {
    let error = |path: &Path| {
        let path = path.to_owned();
        move |source| SchemaError::File { path, source }
    };
    let mut files = BTreeMap::new();
    if !folder.exists() {
        return Ok(files);
    }
    for entry in fs::read_dir(folder).map_err(error(folder))? {
        let path = entry.map_err(error(folder))?.path();
        if path.extension().is_some_and(|found| found == extension) {
            let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
            files.insert(name, fs::read_to_string(&path).map_err(error(&path))?);
        }
    }
    Ok(files)
}

/// Makes the files of `folder` with this extension exactly `files`; an equal file keeps its time stamp.
fn replace(folder: &Path, extension: &str, files: &BTreeMap<String, String>) -> Result<(), SchemaError> {
    let error = |path: &Path| {
        let path = path.to_owned();
        move |source| SchemaError::File { path, source }
    };
    fs::create_dir_all(folder).map_err(error(folder))?;
    let old = read(folder, extension)?;
    for name in old.keys().filter(|name| !files.contains_key(*name)) {
        let path = folder.join(name);
        fs::remove_file(&path).map_err(error(&path))?;
    }
    for (name, text) in files.iter().filter(|(name, text)| old.get(*name) != Some(*text)) {
        let path = folder.join(name);
        fs::write(&path, text).map_err(error(&path))?;
    }
    Ok(())
}
