//! Finds the commit that `klamm --version` names, and chooses how the debug build is linked.

use std::path::Path;
use std::process::Command;

/// `git archive` writes the commit here; see `.gitattributes`.
const ARCHIVED: &str = "$Format:%H$";
/// Names the commit for sources without history, such as those of the image.
const VARIABLE: &str = "KLAMM_COMMIT";

fn main() {
    println!("cargo::rerun-if-env-changed={VARIABLE}");
    let given = std::env::var_os(VARIABLE).and_then(|commit| commit.into_string().ok());
    let archived = (!ARCHIVED.starts_with('$')).then(|| ARCHIVED.to_owned());
    let commit = given.filter(|commit| !commit.is_empty()).or(archived).or_else(checked_out);
    let suffix = commit.map(|commit| format!(" ({commit:.10})")).unwrap_or_default();
    println!("cargo::rustc-env=VERSION_WITH_COMMIT={}{suffix}", env!("CARGO_PKG_VERSION"));
    link_debug_build_at_fixed_address();
}

/// As a position-independent executable, the debug build applies half a million relocations at each start, and the
/// tests start it thousands of times. Optimised builds remain position-independent.
fn link_debug_build_at_fixed_address() {
    let is = |variable: &str, value: &str| std::env::var_os(variable).is_some_and(|found| found == value);
    if is("PROFILE", "debug") && is("TARGET", "x86_64-unknown-linux-gnu") {
        println!("cargo::rustc-link-arg-bins=-no-pie");
    }
}

/// The commit of the checkout. Makes cargo run this script again when it changes.
fn checked_out() -> Option<String> {
    // Otherwise git might find another repository, in which these sources were unpacked.
    if !Path::new("../../.git").exists() {
        return None;
    }
    // A missing file would count as changed in every build. A packed branch has no file until its next commit.
    let existing =
        |name: &str| git(&["rev-parse", "--git-path", name]).filter(|path| Path::new(path).exists());
    let branch = git(&["symbolic-ref", "--quiet", "HEAD"]);
    let branch = branch.and_then(|branch| existing(&branch).or_else(|| existing("refs/heads")));
    for path in [existing("HEAD"), branch].into_iter().flatten() {
        println!("cargo::rerun-if-changed={path}");
    }
    git(&["rev-parse", "HEAD"])
}

fn git(arguments: &[&str]) -> Option<String> {
    let output =
        Command::new("git").args(arguments).output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
}
