//! Generates the module `keys`: a typed key for each row of the tables of a node's settings.

use std::error::Error;
use std::fmt::Write as _;
use std::path::Path;
use std::{env, fs};

const TABLES: [&str; 4] =
    ["settings/server.table", "settings/security.table", "settings/klamm.table", "settings/remote.table"];

fn main() -> Result<(), Box<dyn Error>> {
    let mut keys = String::new();
    let mut reads = String::new();
    for table in TABLES {
        println!("cargo::rerun-if-changed={table}");
        for row in fs::read_to_string(table)?.lines().filter(|row| !row.is_empty() && !row.starts_with('#')) {
            let columns: Vec<_> = row.split('|').map(str::trim).collect();
            let [name, kind, default, ..] = columns[..] else {
                return Err(format!("{table}: bad row: {row}").into());
            };
            let value = value_type(kind, default)
                .ok_or_else(|| format!("{table}: {name} has the unknown type {kind}"))?;
            let constant = name.to_ascii_uppercase().replace(['.', '-'], "_");
            writeln!(keys, "/// `{name}`\npub const {constant}: Key<{value}> = Key::new({name:?});")?;
            writeln!(reads, "    |settings| _ = settings.get({constant}),")?;
        }
    }
    writeln!(keys, "#[cfg(test)]\npub(crate) const READS: &[fn(&crate::ServerSettings)] = &[\n{reads}];")?;
    let directory = env::var_os("OUT_DIR").ok_or("OUT_DIR is not set")?;
    Ok(fs::write(Path::new(&directory).join("keys.rs"), keys)?)
}

/// The Rust type of a setting. It is optional if the setting has no default; a list is then empty.
fn value_type(kind: &str, default: &str) -> Option<String> {
    let value = match kind {
        "boolean" => "bool",
        "short" | "int" | "long" => "i64",
        "double" => "f64",
        "string" | "class" | "password" => "String",
        "list" => return Some("Vec<String>".to_owned()),
        _ => return None,
    };
    Some(if matches!(default, "null" | "required") { format!("Option<{value}>") } else { value.to_owned() })
}
