//! The indexes: modules, re-exports, and the tables of APIs and of the coordinators' record types.

use std::collections::BTreeMap;

use super::{MARKER, snake_case};
use crate::error::SchemaError;
use crate::layout::Layout;
use crate::schema::{MessageKind, Versions};

/// `mod.rs` of the generated folder, not yet formatted. `layouts` are all messages, ordered by name, and
/// `generated` are those of them that have code.
///
/// # Errors
/// A request without a response of the same key and versions.
pub(crate) fn index(layouts: &[Layout], generated: &[&Layout]) -> Result<String, SchemaError> {
    let mut out = format!(
        "{MARKER}//! The messages of the protocol: a module per message with its structures, the message itself\n\
         //! re-exported here.\n\n"
    );
    modules(generated.iter().copied(), &mut out);
    let mut rows = Vec::new();
    for request in layouts {
        if let MessageKind::Request { key, .. } = request.kind {
            rows.push((key, row(layouts, request)?));
        }
    }
    rows.sort_by_key(|(key, _)| *key);
    out.push_str("\ncrate::apis::apis! {\n");
    for (_, row) in rows {
        out.push_str(&row);
    }
    out.push_str("}\n\ncrate::apis::bodies! {\n");
    for request in generated.iter().filter(|layout| matches!(layout.kind, MessageKind::Request { .. })) {
        let name = request.name().trim_end_matches("Request");
        out.push_str(&format!("{name}: {name}Request, {name}Response;\n"));
    }
    out.push_str("}\n");
    Ok(out)
}

/// `Fetch = 1, versions 4 to 18, stable 18, flexible 12, broker true, controller true;`
fn row(layouts: &[Layout], request: &Layout) -> Result<String, SchemaError> {
    let MessageKind::Request { key, listeners, latest_unstable } = &request.kind else {
        return Ok(String::new());
    };
    let refuse = |problem| SchemaError::Unsupported {
        message: request.name().to_owned(),
        field: "(message)".to_owned(),
        problem,
    };
    let response = layouts
        .iter()
        .find(|layout| layout.kind == MessageKind::Response { key: *key })
        .ok_or_else(|| refuse("no response"))?;
    if response.versions != request.versions || response.flexible != request.flexible {
        return Err(refuse("the response has other versions"));
    }
    let name = request.name().strip_suffix("Request").ok_or_else(|| refuse("not called ...Request"))?;
    let Versions { min, max } = request.versions;
    let stable = if *latest_unstable { max - 1 } else { max };
    let flexible = if request.flexible.is_empty() { i16::MAX } else { request.flexible.min };
    let on = |listener: &str| listeners.iter().any(|known| known == listener);
    Ok(format!(
        "/// API {key}, versions {min} to {max}.\n\
         {name} = {key}, versions {min} to {max}, stable {stable}, flexible {flexible}, broker {}, controller {};\n",
        on("broker"),
        on("controller"),
    ))
}

/// The modules of messages and their re-exports.
fn modules<'a>(layouts: impl IntoIterator<Item = &'a Layout> + Clone, out: &mut String) {
    for layout in layouts.clone() {
        out.push_str(&format!("pub mod {};\n", snake_case(layout.name())));
    }
    out.push('\n');
    for layout in layouts {
        out.push_str(&format!("pub use {}::{};\n", snake_case(layout.name()), layout.name()));
    }
}

/// `mod.rs` of the generated folder of records, not yet formatted.
///
/// # Errors
/// A key without a value of the same record type.
pub(crate) fn record_index(coordinators: &BTreeMap<String, Vec<Layout>>) -> Result<String, SchemaError> {
    let mut out = format!(
        "{MARKER}//! The records that coordinators write: a module per key and per value, and for each coordinator an enum\n\
         //! of its records.\n\n"
    );
    modules(coordinators.values().flatten(), &mut out);
    for (coordinator, layouts) in coordinators {
        let mut rows = Vec::new();
        for key in layouts {
            if let MessageKind::RecordKey { record_type } = key.kind {
                rows.push((record_type, record_row(layouts, key, record_type)?));
            }
        }
        rows.sort_by_key(|(record_type, _)| *record_type);
        let words = coordinator.split('_').map(|word| word[..1].to_uppercase() + &word[1..]);
        out.push_str(&format!(
            "\ncrate::record::records! {{\n/// A record of the {}.\n{}Record {{\n",
            coordinator.replace('_', " "),
            words.collect::<String>(),
        ));
        for (_, row) in rows {
            out.push_str(&row);
        }
        out.push_str("}\n}\n");
    }
    Ok(out)
}

/// `OffsetCommit = 1, OffsetCommitKey, OffsetCommitValue;`
fn record_row(layouts: &[Layout], key: &Layout, record_type: i16) -> Result<String, SchemaError> {
    let refuse = |problem| SchemaError::Unsupported {
        message: key.name().to_owned(),
        field: "(message)".to_owned(),
        problem,
    };
    let value = layouts
        .iter()
        .find(|layout| layout.kind == MessageKind::RecordValue { record_type })
        .ok_or_else(|| refuse("no value of this record type"))?;
    let name = key.name().strip_suffix("Key").ok_or_else(|| refuse("not called ...Key"))?;
    Ok(format!("{name} = {record_type}, {}, {};\n", key.name(), value.name()))
}
