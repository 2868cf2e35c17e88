//! Clusters by name: `~/.config/klamm/contexts`, one `NAME=HOST:PORT,...` a line, and `*` before the selected one.
//!
//! A line `#command-config NAME=FILE` adds client properties. It is a comment to releases before 0.6.0, which refuse
//! every other unknown line.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::{env, fs, io};

use klamm_config::Comments;

use crate::exit::Failure;
use crate::input::text_file;

const COMMAND_CONFIG: &str = "#command-config ";

/// One cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Context {
    pub(crate) servers: String,
    /// The client properties for TLS and the login.
    pub(crate) command_config: Option<PathBuf>,
}

/// The contexts of this user.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Contexts {
    pub(crate) all: BTreeMap<String, Context>,
    /// The selected one.
    pub(crate) current: Option<String>,
}

/// The path of the file; `None` for a user without a home directory.
fn path() -> Option<PathBuf> {
    let named = |name: &str| env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let config = named("XDG_CONFIG_HOME").or_else(|| Some(named("HOME")?.join(".config")))?;
    Some(config.join("klamm").join("contexts"))
}

impl Contexts {
    /// Reads them; none if there is no file.
    ///
    /// # Errors
    /// A file that cannot be read, or has a line that is not a context.
    pub(crate) fn load() -> Result<Self, Failure> {
        let Some(path) = path() else { return Ok(Self::default()) };
        match text_file::read(&path, Comments::Hash).and_then(|text| Self::read(&text)) {
            Ok(contexts) => Ok(contexts),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Self::default()),
            Err(source) => Err(Failure::Contexts { path, source }),
        }
    }

    /// Saves them.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub(crate) fn save(&self) -> Result<(), Failure> {
        let path = path().ok_or(Failure::Usage {
            message: "there is no home directory to keep contexts in".to_owned(),
            hint: "set HOME or XDG_CONFIG_HOME; KLAMM_BOOTSTRAP_SERVER names brokers without a context",
        })?;
        // All or nothing: another command may read it at the same time.
        let written = path.with_extension("new");
        let write = || {
            fs::create_dir_all(path.parent().unwrap_or(&path))?;
            fs::write(&written, self.text())?;
            fs::rename(&written, &path)
        };
        write().map_err(|source| Failure::Contexts { path: path.clone(), source })
    }

    /// Skipping a malformed line could send commands to another cluster than the one that it selects.
    fn read(text: &str) -> io::Result<Self> {
        let mut contexts = Self::default();
        for (number, line) in (1..).zip(text.lines().map(str::trim)) {
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let invalid = |problem| io::Error::other(format!("line {number} {problem}"));
            let (is_current, line) = line.strip_prefix('*').map_or((false, line), |rest| (true, rest));
            let (name, servers) = line
                .split_once('=')
                .and_then(|(given, servers)| Some((name(given.trim()).ok()?, servers.trim())))
                .ok_or_else(|| invalid("is not NAME=HOST:PORT,..."))?;
            if is_current && contexts.current.replace(name.clone()).is_some() {
                return Err(invalid("has the second *; only one context can be in use"));
            }
            contexts.all.insert(name, Context { servers: servers.to_owned(), command_config: None });
        }
        let files = text.lines().filter_map(|line| line.trim().strip_prefix(COMMAND_CONFIG)?.split_once('='));
        for (name, file) in files {
            if let Some(context) = contexts.all.get_mut(name.trim()) {
                context.command_config = Some(file.trim().into());
            }
        }
        Ok(contexts)
    }

    fn text(&self) -> String {
        let mark = |name: &String| if self.current.as_ref() == Some(name) { "*" } else { "" };
        let lines = |(name, context): (&String, &Context)| {
            let file = context.command_config.as_ref();
            let file = file.map(|file| format!("{COMMAND_CONFIG}{name}={}\n", file.display()));
            format!("{}{name}={}\n{}", mark(name), context.servers, file.unwrap_or_default())
        };
        self.all.iter().map(lines).collect()
    }
}

/// Reads the name of a context.
pub(crate) fn name(text: &str) -> Result<String, &'static str> {
    let fits = |c: char| c.is_alphanumeric() || matches!(c, '-' | '_' | '.');
    if !text.is_empty() && text.chars().all(fits) {
        Ok(text.to_owned())
    } else {
        Err("letters, digits, -, _ and . only")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn contexts_are_read_as_they_are_written() {
        let text = "*dev=127.0.0.1:9092\nprod=a:1,b:2\n#command-config prod=/etc/a=b.properties\n";
        let contexts = Contexts::read(text).unwrap();
        assert_eq!(contexts.current.as_deref(), Some("dev"));
        assert_eq!(contexts.all["prod"].servers, "a:1,b:2");
        assert_eq!(contexts.all["prod"].command_config, Some("/etc/a=b.properties".into()));
        assert_eq!(contexts.all["dev"].command_config, None);
        assert_eq!(contexts.text(), text);
        assert_eq!(Contexts::read("# nothing\n\n").unwrap(), Contexts::default());
    }

    #[test]
    fn a_line_that_is_not_a_context_is_an_error() {
        for text in ["dev=a:1\n*prod b:2\n", "dev=a:1\n\"*prod\"=b:2\n", "*dev=a:1\n*prod=b:2\n"] {
            let error = Contexts::read(text).unwrap_err().to_string();
            assert!(error.starts_with("line 2 "), "{text}: {error}");
        }
    }

    #[test]
    fn a_name_is_one_word() {
        assert!(name("prod-1").is_ok());
        for bad in ["", "a b", "a=b", "*a", "#a"] {
            assert!(name(bad).is_err(), "{bad}");
        }
    }
}
