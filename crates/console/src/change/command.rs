//! A command that does the same as a change, quoted so that it can be pasted into a shell.

use std::fmt;

use klamm_client::shell::word;

#[derive(Clone, Debug, Hash)]
pub(crate) struct Command {
    program: &'static str,
    /// What it does to records, if it destroys any.
    pub(crate) cost: Option<&'static str>,
    arguments: Vec<String>,
    /// Quoted already.
    options: Vec<String>,
}

impl Command {
    /// `program` is the program with its subcommands.
    pub(crate) fn new(program: &'static str) -> Self {
        Self { program, cost: None, arguments: Vec::new(), options: Vec::new() }
    }

    /// A command that destroys records. Its caption says so, since it may be copied without the preview.
    pub(crate) fn costly(program: &'static str, cost: &'static str) -> Self {
        Self { cost: Some(cost), ..Self::new(program) }
    }

    pub(crate) fn argument(mut self, argument: impl ToString) -> Self {
        self.arguments.push(argument.to_string());
        self
    }

    pub(crate) fn arguments(self, arguments: impl IntoIterator<Item = impl ToString>) -> Self {
        arguments.into_iter().fold(self, Self::argument)
    }

    pub(crate) fn option(mut self, name: &'static str, value: impl ToString) -> Self {
        let value = value.to_string();
        // A value that begins with a hyphen is joined by `=`, or it would be taken for another option.
        let separator = if value.starts_with('-') && name.starts_with("--") { '=' } else { ' ' };
        self.options.push(format!("{name}{separator}{}", word(&value)));
        self
    }

    /// The option once for each value, so not at all for `None`.
    pub(crate) fn options(self, name: &'static str, values: impl IntoIterator<Item = impl ToString>) -> Self {
        values.into_iter().fold(self, |command, value| command.option(name, value))
    }

    pub(crate) fn flag(self, name: &'static str) -> Self {
        self.flag_if(true, name)
    }

    pub(crate) fn flag_if(mut self, is_set: bool, name: &'static str) -> Self {
        self.options.extend(is_set.then(|| name.to_owned()));
        self
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let arguments = self.arguments.iter().map(|argument| word(argument)).collect();
        let options = self.options.clone();
        let words = match self.arguments.iter().any(|argument| argument.starts_with('-')) {
            true => [options, vec!["--".to_owned()], arguments].concat(),
            false => [arguments, options].concat(),
        };
        f.write_str(self.program)?;
        words.iter().try_for_each(|word| write!(f, " {word}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_name_becomes_an_option_or_another_command() {
        let command =
            |name| Command::new("klamm x").argument(name).option("--on", name).flag("--yes").to_string();
        assert_eq!(command("a; $(b)"), "klamm x 'a; $(b)' --on 'a; $(b)' --yes");
        assert_eq!(command("--all"), "klamm x --on=--all --yes -- --all");
    }
}
