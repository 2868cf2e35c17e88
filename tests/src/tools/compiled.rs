//! Small programs of the tests' own, compiled against a foreign client library.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use super::installation::Installation;
use super::process::{RunError, run_to_end};
use super::{Jars, ToolError, directory, go, on_path, runtime_id};

/// How long a program may take to be fetched and built.
const BUILD_TIME_MAX: Duration = Duration::from_secs(900);

/// A Java program of one source file, compiled against a directory of jars.
#[derive(Clone, Debug)]
pub struct JavaProgram {
    jars: Jars,
    classes: PathBuf,
    main_class: String,
}

impl JavaProgram {
    /// Compiles `source` into `tools/java/CLASS`, where CLASS is the file's name, if its text or Java has changed.
    ///
    /// # Errors
    /// If there is no Java compiler; if the source cannot be read or compiled.
    pub fn compile(jars: Jars, source: &Path) -> Result<Self, ToolError> {
        let main_class = source.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        let classes = directory().join("java").join(&main_class);
        let what = format!("the Java program {main_class}");
        let recipe = format!("{}\n{}", runtime_id(jars.java()), recipe(&what, &[source])?);
        let installation = Installation { directory: &classes, recipe: &recipe, what: &what };
        installation.ensure(|into| {
            let mut command = Command::new(on_path("javac")?);
            command.args(["-nowarn", "-cp", &jars.class_path(), "-d"]).arg(into).arg(source);
            run(&mut command).map_err(|error| installation.not_installed(&error))
        })?;
        Ok(Self { jars, classes, main_class })
    }

    /// A command that runs it; add its arguments.
    pub fn command(&self) -> Command {
        self.java(&self.main_class)
    }

    /// A command that runs the tests of its class. JUnit's console launcher must be among the jars.
    pub fn junit(&self) -> Command {
        let mut command = self.java("org.junit.platform.console.ConsoleLauncher");
        command.args(["execute", "--select-class", &self.main_class]);
        command
    }

    fn java(&self, main_class: &str) -> Command {
        // Short runs are not worth the better of the two compilers, nor a collector with threads of its own.
        let options =
            ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"];
        let class_path = format!("{}:{}", self.classes.display(), self.jars.class_path());
        let mut command = Command::new(self.jars.java());
        command.args(options).arg("-cp").arg(class_path).arg(main_class);
        command
    }
}

/// A Go program, built with the modules that its `go.sum` pins.
#[derive(Clone, Debug)]
pub struct GoProgram {
    binary: PathBuf,
}

impl GoProgram {
    /// Builds the module in `source` (`go.mod`, `go.sum`, and sources without directories) into
    /// `tools/go/NAME`. All programs share their caches, so the standard library is compiled once.
    ///
    /// # Errors
    /// Without Go 1.27; if a file cannot be read, a module fetched, or the program built.
    pub fn build(name: &str, source: &Path) -> Result<Self, ToolError> {
        Self::compile(name, source, &["build"])
    }

    /// Like [`build`](Self::build), but the program runs the module's tests.
    pub fn build_tests(name: &str, source: &Path) -> Result<Self, ToolError> {
        Self::compile(name, source, &["test", "-c", "-vet=off"])
    }

    fn compile(name: &str, source: &Path, verb: &[&str]) -> Result<Self, ToolError> {
        let go = go()?;
        let target = directory().join("go").join(name);
        let what = format!("the Go program {name}");
        let unreadable = |error: io::Error| ToolError::NotInstalled {
            what: what.clone(),
            reason: format!("{}: {error}", source.display()),
        };
        let entries = fs::read_dir(source).and_then(Iterator::collect::<Result<Vec<_>, _>>);
        let mut files: Vec<_> = entries.map_err(unreadable)?.iter().map(fs::DirEntry::path).collect();
        files.sort();
        let recipe = recipe(&what, &files.iter().map(PathBuf::as_path).collect::<Vec<_>>())?;
        let installation = Installation { directory: &target, recipe: &recipe, what: &what };
        installation.ensure(|into| {
            let mut command = Command::new(go);
            // Unoptimised: what the client does is little work beside the compiler's.
            command.args(verb).args([
                "-mod=readonly",
                "-modcacherw",
                "-trimpath",
                "-gcflags=all=-N -l",
                "-o",
            ]);
            command.arg(into.join("program"));
            command.arg(".").current_dir(source).env("CGO_ENABLED", "0").env("GOTOOLCHAIN", "local");
            let caches = directory().join("go-caches");
            command.env("GOMODCACHE", caches.join("modules")).env("GOCACHE", caches.join("builds"));
            run(&mut command).map_err(|error| installation.not_installed(&error))
        })?;
        Ok(Self { binary: target.join("program") })
    }

    /// A command that runs it; add its arguments.
    pub fn command(&self) -> Command {
        Command::new(&self.binary)
    }
}

fn run(command: &mut Command) -> Result<(), RunError> {
    run_to_end(command, BUILD_TIME_MAX).map(|_| ())
}

/// The texts of all files.
pub(super) fn recipe(what: &str, files: &[&Path]) -> Result<String, ToolError> {
    let texts = files.iter().map(|file| {
        fs::read_to_string(file).map_err(|error| ToolError::NotInstalled {
            what: what.to_owned(),
            reason: format!("{}: {error}", file.display()),
        })
    });
    texts.collect::<Result<Vec<_>, _>>().map(|texts| texts.join("\n"))
}
