//! Which cluster and which client properties apply. No broker is needed to see that.

use std::fs;
use std::path::Path;

use serde_json::Value;

use crate::{fixture, words};

/// Runs a command in `home`, and returns its exit code, stdout and stderr.
fn run(home: &Path, line: &str, variables: &[(&str, &str)]) -> (Option<i32>, String, String) {
    let mut command = fixture::klamm();
    command.args(words(line)).current_dir(home).env("XDG_CONFIG_HOME", home);
    command.env_remove("KLAMM_BOOTSTRAP_SERVER").env_remove("KLAMM_COMMAND_CONFIG");
    let output = command.envs(variables.iter().copied()).output().unwrap();
    (
        output.status.code(),
        String::from_utf8(output.stdout).unwrap(),
        String::from_utf8(output.stderr).unwrap(),
    )
}

#[test]
fn the_list_marks_the_cluster_that_commands_go_to() {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    assert_eq!(run(home, "context set staging 127.0.0.1:1", &[]).0, Some(0));
    let variable = [("KLAMM_BOOTSTRAP_SERVER", "127.0.0.1:2")];
    for (variables, marked) in [(&[][..], "staging"), (&variable, "(KLAMM_BOOTSTRAP_SERVER)")] {
        let (_, table, _) = run(home, "context list", variables);
        let in_use = table.lines().filter_map(|line| line.strip_prefix('*')?.split_whitespace().next());
        assert_eq!(Vec::from_iter(in_use), [marked], "{table}");
        let row: Value = serde_json::from_str(&run(home, "context list --json", variables).1).unwrap();
        assert!(row["selected"] == true && row["in_use"] == variables.is_empty(), "{row}");
    }
    let (code, _, warning) = run(home, "context use staging", &variable);
    assert!(code == Some(0) && warning.contains("commands go to 127.0.0.1:2"), "{warning}");
}

#[test]
fn the_file_of_a_context_applies_only_to_its_brokers() {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    // Each file is invalid, so a command names the one that it has read, and connects nowhere.
    for name in ["of-context", "of-variable", "of-option"] {
        fs::write(home.join(name), "request.timeout.ms=never").unwrap();
    }
    assert_eq!(run(home, "context set prod 127.0.0.1:1 --command-config absent", &[]).0, Some(1));
    assert_eq!(run(home, "context set prod 127.0.0.1:1 --command-config of-context", &[]).0, Some(0));
    let variable = [("KLAMM_COMMAND_CONFIG", "of-variable")];
    for (line, variables, file) in [
        ("topic list", &[][..], "/of-context: "),
        ("topic list", &variable, "of-variable: "),
        ("topic list --context prod", &variable, "/of-context: "),
        ("topic list --context prod --command-config of-option", &variable, "of-option: "),
        ("topic list --bootstrap-server 127.0.0.1:2 --timeout 1s", &[], "127.0.0.1:2"),
        ("topic list", &[("KLAMM_BOOTSTRAP_SERVER", "no-port")], "KLAMM_BOOTSTRAP_SERVER: "),
    ] {
        let (_, _, error) = run(home, line, variables);
        assert!(error.contains(file), "{line}: {error}");
    }
    let (_, _, note) = run(home, "context set prod 127.0.0.1:3", &[]);
    assert!(note.contains("no longer uses"), "{note}");
}
