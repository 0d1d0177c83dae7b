//! Settings that are unknown, or cannot take effect.

use std::fmt;

use crate::{catalogue::Role, path::PathProblem, sources::Source};

/// Why a setting does not do what it says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Problem {
    /// There is no such setting.
    Unknown {
        /// The setting that was probably meant.
        nearest: Option<String>,
    },
    /// The setting was given to a role that does not have it.
    OtherRole {
        /// The roles that have it.
        roles: Vec<Role>,
    },
    /// The launcher cannot apply the setting.
    NoEffect {
        /// The reason, and what to do instead.
        why: &'static str,
    },
    /// The setting protects one role, and leaves another open.
    Partial {
        /// What stays open, and how to close it.
        why: &'static str,
    },
    /// An entry in the setting's list, or in the file that it names, has no effect.
    Entry {
        /// Which entry, and why.
        why: String,
    },
    /// The setting's path is not expanded.
    Path(PathProblem),
    /// A security setting is empty in a TOML file.
    Empty {
        /// Line number.
        line: usize,
    },
    /// A process runs with another value.
    Running {
        /// The process.
        role: Role,
    },
}

/// A setting that does not do what it says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// Name of the setting, as a variable.
    pub name: String,
    /// Where the setting was given.
    pub source: Source,
    /// What is wrong with the setting.
    pub problem: Problem,
    /// Whether the problem prevents a start.
    pub is_fatal: bool,
}

impl Finding {
    pub(crate) fn of_path(name: &str, source: Source, problem: PathProblem) -> Self {
        Self {
            name: name.to_owned(),
            source,
            is_fatal: !matches!(problem, PathProblem::Literal { .. }),
            problem: Problem::Path(problem),
        }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = self.name.escape_debug();
        match &self.source {
            Source::Variable | Source::Flag => write!(f, "{name} ")?,
            source => write!(f, "{name} (from {source}) ")?,
        }

        match &self.problem {
            Problem::Unknown {
                nearest: Some(nearest),
            } => write!(f, "is not a setting; did you mean {nearest}?"),
            Problem::Unknown { nearest: None } => {
                f.write_str("is not a setting; `axolotl config show --all` lists them")
            }
            Problem::OtherRole { roles } => {
                let roles: Vec<&str> = roles.iter().map(|role| role.name()).collect();
                write!(
                    f,
                    "has no effect here: it is a setting of the {}",
                    roles.join(" and the ")
                )
            }
            Problem::NoEffect { why } => write!(f, "has no effect: {why}"),
            Problem::Path(problem) => problem.fmt(f),
            Problem::Empty { line } => write!(
                f,
                "in line {line}: an empty value would leave the default in force; give one, or remove the line"
            ),
            Problem::Entry { why } => f.write_str(why),
            Problem::Partial { why } => f.write_str(why),
            Problem::Running { role } => write!(
                f,
                "has no effect: a {role} is already running with another value; run `axolotl down` first to apply it"
            ),
        }
    }
}
