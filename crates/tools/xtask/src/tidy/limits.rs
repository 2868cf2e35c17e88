//! The size limits, and the things that exceed them.

/// The measured quantity.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Kind {
    /// Lines of a file that are not test code.
    FileLines,
    /// Lines of a function, from its signature to its closing brace.
    FunctionLines,
    /// Parameters of a function, the receiver not counted. Each member of a tuple counts.
    Parameters,
}

impl Kind {
    /// Its name in a finding.
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::FileLines => "file-lines",
            Self::FunctionLines => "function-lines",
            Self::Parameters => "parameters",
        }
    }

    pub(super) const fn limit(self) -> usize {
        match self {
            Self::FileLines => 600,
            Self::FunctionLines => 70,
            Self::Parameters => 5,
        }
    }

    pub(super) const fn remedy(self) -> &'static str {
        match self {
            Self::FileLines => "split the module",
            Self::FunctionLines => "split the function",
            Self::Parameters => "make it a struct",
        }
    }
}

/// The object that exceeds a limit: a file (`path`) or a function (`path#Type::name`).
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Subject {
    pub(super) kind: Kind,
    pub(super) name: String,
}

impl Subject {
    pub(super) fn path(&self) -> &str {
        self.name.split('#').next().unwrap_or_default()
    }
}

/// A number above its limit, and where.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Excess {
    pub(super) number: usize,
    pub(super) line: usize,
}
