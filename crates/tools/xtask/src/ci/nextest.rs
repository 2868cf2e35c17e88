//! The steps that cargo-nextest runs, and which tests belong to each. `.config/nextest.toml` says how many run at a time.

use std::process::Stdio;

use anyhow::ensure;

use super::Context;
use crate::{command, foreign_tools};

/// Selects the system tests, without the tests of their harness.
const SYSTEM: &str = "binary_id(=klamm-tests::system)";

/// Selects the tests that only install others' clients.
const INSTALLERS: &str = "(binary_id(=klamm-tests::system) & test(/^tools::install::/))";

/// The tests with nodes that `check` runs: one or two for each part of the product, with our own client.
const IN_CHECK: [&str; 20] = [
    "nothing_acknowledged_is_lost_doubled_or_reordered_when_leaders_are_killed",
    "what_was_acknowledged_survives_a_power_cut_unless_writes_are_cached",
    "three_nodes_elect_serve_and_come_back",
    "leaderships_of_a_killed_broker_go_to_others",
    "replicas_that_are_damaged_in_different_places_repair_each_other",
    "a_single_node_is_repaired_by_hand",
    "a_directory_that_goes_away_takes_its_replicas_along_and_no_others",
    "replicas_are_placed_as_operators_ask",
    "nodes_with_a_secret_replicate_and_fail_over",
    "stored_users_and_acls_apply_and_pass_into_snapshots_unchanged",
    "a_coordinator_serves_as_soon_as_it_is_named",
    "offsets_survive_compaction_a_wiped_follower_and_a_killed_coordinator",
    "the_client_of_a_transaction_is_known_to_the_next_coordinator",
    "a_single_node_keeps_the_rules_of_queues",
    "records_are_read_from_a_directory_alone",
    "damage_in_the_store_is_named_before_anything_changes",
    "every_route_responds_as_clients_expect",
    "a_node_serves_the_console_on_its_listener",
    "every_version_is_answered_as_kafka_would",
    "the_program_knows_every_command_and_option",
];

/// The tests of all crates that `cargo test` leaves out.
pub(super) fn services(context: &Context<'_>) -> anyhow::Result<()> {
    let tested = context.workspace.default_members().map(|package| format!("package(={})", package.name));
    run(context, &format!("not {} - {SYSTEM}", any_of(tested)))
}

pub(super) fn clusters(context: &Context<'_>) -> anyhow::Result<()> {
    run(context, &in_check())
}

/// Installs and compiles others' clients now, so that no compiler runs beside the tests that have timeouts.
pub(super) fn install(context: &Context<'_>) -> anyhow::Result<()> {
    run(context, INSTALLERS)
}

/// All tests of the chosen areas; without a choice, all that `check` leaves out.
pub(super) fn nodes(context: &Context<'_>) -> anyhow::Result<()> {
    let chosen = match context.modules.as_slice() {
        [] => format!("({SYSTEM} - {})", in_check()),
        modules => format!("({SYSTEM} & test(/^({})::/))", modules.join("|")),
    };
    run(context, &format!("{chosen} - {INSTALLERS}"))
}

fn in_check() -> String {
    format!("({SYSTEM} & test(/(^|::)({})$/))", IN_CHECK.join("|"))
}

fn any_of(filters: impl Iterator<Item = String>) -> String {
    format!("({})", filters.collect::<Vec<_>>().join(" | "))
}

fn run(context: &Context<'_>, filter: &str) -> anyhow::Result<()> {
    let workspace = context.workspace;
    let mut nextest = command::like_cargo(foreign_tools::nextest(workspace)?, &workspace.root);
    nextest.args(["nextest", "run", "--workspace", "--tests", "--locked", "--filterset", filter]);
    // Each test that starts nodes would otherwise ask cargo for the program.
    if std::env::var_os("KLAMM_BIN").is_none() {
        nextest.env("KLAMM_BIN", workspace.program("klamm"));
    }
    // A failing property must not leave its counterexample in the sources.
    nextest.env("PROPTEST_DISABLE_FAILURE_PERSISTENCE", "1");
    context.test_times.pass_to(&mut nextest);
    let status = context.skips.pass_to(&mut nextest).stdin(Stdio::null()).status()?;
    ensure!(status.success(), "cargo-nextest: {status}");
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn every_name_in_the_list_is_that_of_a_test() {
        let mut search = Command::new("git");
        search.current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../.."));
        let found =
            command::stdout_of(search.args(["grep", "-h", "-A1", "^#\\[.*test", "--", "tests"])).unwrap();
        for name in IN_CHECK {
            assert!(found.contains(&format!("fn {name}(")), "{name}");
        }
    }
}
