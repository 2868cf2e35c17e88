//! Has the files of `deploy/` read by the programs that they are for.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use crate::command::{self, on_path};
use crate::foreign_tools;
use crate::workspace::Workspace;

/// It carries the schemas of all versions of Kubernetes that it knows, and brings a reader of YAML.
const KUBERNETES_VALIDATE: &str = "kubernetes-validate==1.37.0";

const CHART: &str = "deploy/helm/klamm";
const COMPOSE: &str = "deploy/docker-compose.yml";
/// The oldest version of Kubernetes that the chart is for, and a new one.
const KUBERNETES: [&str; 2] = ["1.25", "1.37"];

pub(super) fn check(workspace: &Workspace, program: &Path) -> anyhow::Result<()> {
    let root = &workspace.root;
    let python = foreign_tools::python(workspace, &[KUBERNETES_VALIDATE])?;
    let checker = workspace.target.join("tools/deploy-check");
    write_checker(&checker, program)?;
    let mut template = Command::new(foreign_tools::helm(workspace)?);
    let manifest = checker.join("chart.yaml");
    fs::write(&manifest, command::stdout_of(template.args(["template", "klamm", CHART]).current_dir(root))?)?;
    for version in KUBERNETES {
        let mut validate = Command::new(python.join("kubernetes-validate"));
        validate.args(["--strict", "--kubernetes-version", version]).arg(&manifest);
        command::run(validate.current_dir(root))?;
    }

    let mut settings = Command::new(python.join("python"));
    settings.arg("crates/tools/xtask/src/deploy_test/settings.py").arg(&checker).arg(COMPOSE);
    command::run(settings.current_dir(root))?;

    let promtool = foreign_tools::prometheus(workspace)?.join("promtool");
    for check in [["check", "config", "prometheus.yml"], ["test", "rules", "alerts_test.yml"]] {
        command::run(Command::new(&promtool).args(check).current_dir(root.join("deploy/monitoring")))?;
    }
    check_unit(root, program, &checker)
}

/// Puts a `klamm` into `directory` that only reads its settings, whatever it is asked to do.
fn write_checker(directory: &Path, program: &Path) -> anyhow::Result<()> {
    fs::create_dir_all(directory)?;
    let file = directory.join("klamm");
    fs::write(&file, format!("#!/bin/sh\nexec '{}' \"$@\" --check\n", program.display()))?;
    Ok(fs::set_permissions(file, fs::Permissions::from_mode(0o755))?)
}

/// systemd wants to see the program, so a copy of the unit names that of this build.
fn check_unit(root: &Path, program: &Path, directory: &Path) -> anyhow::Result<()> {
    if on_path("systemd-analyze").is_none() {
        println!("the unit is not checked: there is no systemd-analyze here");
        return Ok(());
    }
    let unit = fs::read_to_string(root.join("deploy/klamm.service"))?;
    let copy = directory.join("klamm.service");
    fs::write(&copy, unit.replace("ExecStart=klamm", &format!("ExecStart={}", program.display())))?;
    command::run(Command::new("systemd-analyze").args(["verify", "--man=no"]).arg(copy))
}

/// Tidy checks that the page has the section that a runbook names.
#[test]
fn each_alert_has_a_runbook() {
    let file = include_str!("../../../../../deploy/monitoring/alerts.yml");
    let rules: Vec<_> = file.split("- alert: ").skip(1).collect();
    assert!(!rules.is_empty());
    for rule in rules {
        let runbook = rule.lines().find_map(|line| line.trim().strip_prefix("runbook: ")).unwrap_or_default();
        assert!(runbook.starts_with("\"docs/operate/findings.md") && runbook.contains('#'), "{rule}");
    }
}
