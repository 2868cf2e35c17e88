//! Programs that come as packages of conda-forge.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use super::installation::Installation;
use super::process::run_to_end;
use super::{ToolError, directory, on_path};

/// How long a package may take to arrive.
const INSTALL_TIME_MAX: Duration = Duration::from_secs(300);

/// The program of the package with the same name, which `micromamba` installs below `tools/conda` if necessary.
pub fn conda_program(name: &str, version: &str) -> Result<PathBuf, ToolError> {
    Ok(conda_environment(name, &[(name, version)])?.join("bin").join(name))
}

/// The root of an environment with these packages and their versions, below `tools/conda/NAME`.
pub fn conda_environment(name: &str, packages: &[(&str, &str)]) -> Result<PathBuf, ToolError> {
    let micromamba = on_path("micromamba")?;
    let directory = directory().join("conda").join(name);
    let pinned: Vec<_> = packages.iter().map(|(name, version)| format!("{name}=={version}")).collect();
    let recipe = pinned.join(" ");
    let what = format!("{recipe} of conda-forge");
    let installation = Installation { directory: &directory, recipe: &recipe, what: &what };
    installation.ensure(|into| {
        let mut create = Command::new(micromamba);
        create.args(["create", "--yes", "--override-channels", "--channel", "conda-forge", "--prefix"]);
        let created = run_to_end(create.arg(into.join("environment")).args(&pinned), INSTALL_TIME_MAX);
        created.map(drop).map_err(|error| installation.not_installed(&error))
    })?;
    Ok(directory.join("environment"))
}
