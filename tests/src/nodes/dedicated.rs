//! Splits a combined node into a broker and a dedicated controller that share a machine, and so fail together.

use std::collections::BTreeMap;

/// The controller beside broker N has the id N plus this.
pub(crate) const ID_OFFSET: u16 = 100;

/// Only a broker may have settings with these prefixes.
const BROKER_ONLY: [&str; 6] = [
    "advertised.listeners",
    "inter.broker.listener.name",
    "klamm.console.",
    "klamm.registry.client.",
    "klamm.registry.listener",
    "metadata.log.dir",
];

type Settings = BTreeMap<String, String>;

/// Whether `KLAMM_DEDICATED_CONTROLLERS=1` asks for such nodes.
#[expect(clippy::disallowed_methods, reason = "a developer chooses the layout")]
pub(crate) fn is_requested() -> bool {
    std::env::var("KLAMM_DEDICATED_CONTROLLERS").is_ok_and(|value| value == "1")
}

/// Returns the properties of the broker and, if the node is a controller too, those of its controller.
pub(crate) fn split(id: u16, combined: &str) -> (String, Option<String>) {
    let lines = combined.lines().filter_map(|line| line.split_once('='));
    let mut broker: Settings = lines.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    if let Some(voters) = broker.get_mut("controller.quorum.voters") {
        *voters = voters.split(',').map(renumber).collect::<Vec<_>>().join(",");
    }
    let controller = (get(&broker, "process.roles") != "broker").then(|| controller(id, &broker));
    broker.insert("listeners".to_owned(), listeners(&broker, false));
    broker.insert("process.roles".to_owned(), "broker".to_owned());
    (to_text(&broker), controller.as_ref().map(to_text))
}

fn controller(id: u16, combined: &Settings) -> Settings {
    let first_dir = get(combined, "log.dirs").split(',').next().unwrap_or_default();
    let metadata_dir = combined.get("metadata.log.dir").map_or(first_dir, String::as_str);
    let own = [
        ("node.id", (id + ID_OFFSET).to_string()),
        ("process.roles", "controller".to_owned()),
        ("listeners", listeners(combined, true)),
        ("klamm.admin.listener", "none".to_owned()),
        // The broker ignores this directory, and faults of its disk reach it.
        ("log.dirs", format!("{metadata_dir}/metadata")),
    ];
    let mut settings = combined.clone();
    settings.retain(|name, _| !BROKER_ONLY.iter().any(|prefix| name.starts_with(prefix)));
    settings.extend(own.into_iter().map(|(name, value)| (name.to_owned(), value)));
    settings
}

fn renumber(voter: &str) -> String {
    let parts = voter.split_once('@').and_then(|(id, address)| Some((id.parse::<u16>().ok()?, address)));
    parts.map_or_else(|| voter.to_owned(), |(id, address)| format!("{}@{address}", id + ID_OFFSET))
}

fn listeners(settings: &Settings, is_controller: bool) -> String {
    let prefix = format!("{}:", get(settings, "controller.listener.names"));
    let all = get(settings, "listeners").split(',');
    all.filter(|listener| listener.starts_with(&prefix) == is_controller).collect::<Vec<_>>().join(",")
}

fn get<'a>(settings: &'a Settings, name: &str) -> &'a str {
    settings.get(name).map_or("", String::as_str)
}

fn to_text(settings: &Settings) -> String {
    settings.iter().flat_map(|(name, value)| [name, "=", value, "\n"]).collect()
}
