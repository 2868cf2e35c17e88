//! Gives a reader's shell the languages of a page, with the packages that the page asks to install.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;
use std::process::Command;

use klamm_tests::tools::{self, Jars, NodePackages, PythonEnvironment, ToolError, workspace};

use crate::manual::pages::Page;

/// Makes `program` work for `page` in the directory `home`. The programs of the system need nothing.
pub(crate) fn install(program: &str, page: &Page, home: &Path) -> Result<(), ToolError> {
    let command = match (program, page.path.as_str()) {
        ("python", "docs/develop/iceberg.md") => pyiceberg()?.command(),
        ("python", _) => PythonEnvironment::schema_registry()?.command(),
        ("java", _) => java("interop", "tests/interop/java/pom.xml", home)?,
        ("node", _) => node("kafkajs", home)?,
        ("protoc", _) => Command::new(tools::protoc()?),
        _ => return Ok(()),
    };
    write_launcher(&command, &home.join("bin").join(program));
    Ok(())
}

pub(crate) fn pyiceberg() -> Result<PythonEnvironment, ToolError> {
    PythonEnvironment::with("pyiceberg", &["pyiceberg==0.12.0", "pyarrow==27.0.0"])
}

/// The jars are in `lib`, where the manual's Maven command puts them.
fn java(name: &str, pom: &str, home: &Path) -> Result<Command, ToolError> {
    symlink(Jars::of_pom(name, &workspace().join(pom))?.directory(), home.join("lib")).unwrap();
    let mut command = Command::new(tools::java()?);
    command.args(["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]);
    Ok(command)
}

/// The packages of `tests/clients/NAME` are in `node_modules`, since `import` ignores `NODE_PATH`.
fn node(name: &str, home: &Path) -> Result<Command, ToolError> {
    let command = NodePackages::of_lock(name, &workspace().join("tests/clients").join(name))?.command();
    let modules = command.get_envs().find(|(name, _)| *name == "NODE_PATH").and_then(|(_, path)| path);
    symlink(modules.unwrap(), home.join("node_modules")).unwrap();
    Ok(command)
}

/// Writes a script that becomes `command`, so that a signal reaches the program itself.
fn write_launcher(command: &Command, path: &Path) {
    let quoted = |word: &OsStr| format!("'{}'", word.display());
    let variables =
        command.get_envs().filter_map(|(name, value)| Some(format!("{}={}", name.display(), quoted(value?))));
    let words: Vec<_> =
        variables.chain([quoted(command.get_program())]).chain(command.get_args().map(quoted)).collect();
    fs::write(path, format!("#!/bin/sh\nexec env {} \"$@\"\n", words.join(" "))).unwrap();
    fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
}
