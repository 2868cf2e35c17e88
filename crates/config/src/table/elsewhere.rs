//! Known names that are not settings of a node: removed settings, and those of clients and other programs.

use std::sync::LazyLock;

use crate::{Table, topic_synonyms};

/// Help for a name that is not a setting of a node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Elsewhere {
    /// It can be ignored. The text has the reason, after the name.
    Idle(String),
    /// Its effect would be missing. The text has the replacement, after the name.
    Instead(String),
}

struct Row {
    names: Vec<&'static str>,
    is_idle: bool,
    text: &'static str,
}

static ROWS: LazyLock<Vec<Row>> = LazyLock::new(|| {
    let lines = include_str!("../../settings/elsewhere.table").lines();
    let rows = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
    rows.map(|line| read_row(line).unwrap_or_else(|| panic!("the table has a bad line: {line}"))).collect()
});

fn read_row(line: &'static str) -> Option<Row> {
    let (names, rest) = line.split_once('|')?;
    let (word, text) = rest.split_once('|')?;
    let is_idle = match word {
        "idle" => true,
        "instead" => false,
        _ => return None,
    };
    Some(Row { names: names.split(' ').collect(), is_idle, text })
}

/// The help for `name`, which is not a setting of a node.
pub(crate) fn elsewhere(name: &str) -> Option<Elsewhere> {
    let is_meant = |known: &&str| match known.strip_suffix('*') {
        Some(start) => name.starts_with(start),
        None => *known == name,
    };
    if let Some(row) = ROWS.iter().find(|row| row.names.iter().any(is_meant)) {
        let text = row.text.to_owned();
        return Some(if row.is_idle { Elsewhere::Idle(text) } else { Elsewhere::Instead(text) });
    }
    Table::Topic.find(name)?;
    Some(Elsewhere::Instead(match topic_synonyms(name).first() {
        Some(synonym) => format!("is a topic setting; use {} for the default of all topics", synonym.name),
        None => "is a topic setting; set it for a topic".to_owned(),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_name_of_the_table_is_a_setting_of_a_node() {
        for name in ROWS.iter().flat_map(|row| &row.names) {
            let hidden = Table::Server.settings().iter().find(|setting| match name.strip_suffix('*') {
                Some(start) => setting.name.starts_with(start),
                None => setting.name == *name,
            });
            assert_eq!(hidden.map(|setting| setting.name), None, "{name}");
        }
    }

    #[test]
    fn topic_settings_are_suggested_by_their_name_for_brokers() {
        let Some(Elsewhere::Instead(text)) = elsewhere("retention.ms") else { panic!("it is known") };
        assert!(text.contains("use log.retention.ms"), "{text}");
        assert!(matches!(elsewhere("remote.storage.enable"), Some(Elsewhere::Instead(_))));
        assert_eq!(elsewhere("nothing.like.it"), None);
    }
}
