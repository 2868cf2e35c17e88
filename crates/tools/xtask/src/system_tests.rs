//! The test binary that starts nodes and third-party clients. Each of its top-level modules is an area.

use std::fs;

use anyhow::Context;

use crate::workspace::Workspace;

pub(crate) const PACKAGE: &str = "klamm-tests";
pub(crate) const BINARY: &str = "system";

pub(crate) fn areas(workspace: &Workspace) -> anyhow::Result<Vec<String>> {
    let root = workspace.root.join("tests/tests/system.rs");
    let text = fs::read_to_string(&root).with_context(|| root.display().to_string())?;
    let modules = text.lines().filter_map(|line| line.strip_prefix("mod ")?.strip_suffix(';'));
    Ok(modules.map(str::to_owned).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Cargo does not discover tests there, so those of an undeclared module would never run.
    #[test]
    fn everything_in_the_directory_of_tests_is_an_area() {
        let workspace = Workspace::load().unwrap();
        let areas = areas(&workspace).unwrap();
        for entry in fs::read_dir(workspace.root.join("tests/tests")).unwrap() {
            let name = entry.unwrap().path().file_stem().unwrap().to_string_lossy().into_owned();
            assert!(name == BINARY || areas.contains(&name), "{BINARY}.rs lacks `mod {name};`");
        }
    }
}
