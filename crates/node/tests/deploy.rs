//! The files in `deploy` are settings that a node starts with.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::collections::BTreeMap;

use klamm_node::{CheckedSettings, DerivedSettings, NodeConfig, Sources};

const COMPOSE: &str = include_str!("../../../deploy/docker-compose.yml");

/// The variables below `head` in the compose file, up to the next line that is less indented.
fn variables_below(head: &str) -> BTreeMap<String, String> {
    let mut lines = COMPOSE.lines().skip_while(|line| line.trim() != head);
    let head = lines.next().unwrap();
    let indent = |line: &str| line.len() - line.trim_start().len();
    let body = lines.take_while(|line| line.trim().is_empty() || indent(line) > indent(head));
    let pairs = body.filter_map(|line| line.trim().split_once(": "));
    let is_variable = |name: &str| name == "CLUSTER_ID" || name.starts_with("KAFKA_");
    pairs
        .filter(|(name, _)| is_variable(name))
        .map(|(name, value)| (name.to_owned(), with_defaults(value)))
        .collect()
}

/// The value with the defaults of Compose's variables: `${NAME:-default}`.
fn with_defaults(value: &str) -> String {
    let mut filled = value.to_owned();
    while let Some((before, rest)) = filled.split_once("${") {
        let (variable, after) = rest.split_once('}').unwrap();
        let (_, default) = variable.split_once(":-").unwrap();
        filled = format!("{before}{default}{after}");
    }
    filled
}

fn node(sources: &Sources) -> NodeConfig {
    let loaded = sources.load().unwrap();
    DerivedSettings::new(&loaded).unwrap();
    NodeConfig::new(&loaded).unwrap()
}

#[test]
fn the_three_nodes_of_the_compose_file_are_one_cluster() {
    let shared = variables_below("x-settings: &settings");
    let nodes: Vec<NodeConfig> = (1..=3)
        .map(|id| {
            let mut variables = shared.clone();
            variables.extend(variables_below(&format!("klamm-{id}:")));
            node(&Sources { variables: variables.into_iter().collect(), ..Sources::default() })
        })
        .collect();
    for (id, node) in (1..).zip(&nodes) {
        assert_eq!(node.node_id.0, id);
        assert_eq!(node.quorum, nodes[0].quorum);
        assert_eq!(node.cluster_id, nodes[0].cluster_id);
        let advertised: Vec<String> = node.listeners.advertised.iter().map(ToString::to_string).collect();
        assert_eq!(
            advertised,
            [format!("INTERNAL://klamm-{id}:19092"), format!("HOST://127.0.0.1:{}", 9091 + id)]
        );
    }
    assert_eq!(nodes[0].quorum.voters.len(), 3);
}

#[test]
fn the_env_file_gives_the_nodes_the_bucket_of_the_profile_s3() {
    let of_file: BTreeMap<_, _> =
        include_str!("../../../deploy/tiered.env").lines().filter_map(|line| line.split_once('=')).collect();
    let store = |is_tiered: bool| {
        let mut variables = variables_below("x-settings: &settings");
        variables.extend(variables_below("klamm-1:"));
        for (name, reference) in
            COMPOSE.lines().filter_map(|line| line.trim().strip_suffix(":-}")?.split_once(": ${"))
        {
            if is_tiered && name.starts_with("KAFKA_") {
                variables.insert(name.to_owned(), of_file[reference].to_owned());
            }
        }
        let sources = Sources { variables: variables.into_iter().collect(), ..Sources::default() };
        CheckedSettings::read(&sources).unwrap().open_tier().unwrap().map(|tier| tier.store.to_string())
    };
    assert_eq!((store(false), store(true)), (None, Some("s3://klamm".to_owned())));
}

#[test]
fn the_image_without_settings_is_one_node() {
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/../../deploy/server.properties");
    let node = node(&Sources { file: Some(file.into()), ..Sources::default() });
    assert!(node.roles.broker && node.roles.controller);
    assert_eq!(node.quorum.voters.len(), 1);
}
