//! Settings that are unknown, or cannot take effect.

use std::fmt;

use crate::{catalogue::Role, path::PathProblem, sources::SettingSource};

/// Why a setting does not do what it says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SettingProblem {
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
    Empty { line: usize },
    /// A process runs with another value.
    Running {
        /// The process.
        role: Role,
    },
}

/// A setting that does not do what it says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SettingFinding {
    /// Name of the setting, as a variable.
    pub setting_name: String,
    /// Where the setting was given.
    pub source: SettingSource,
    /// What is wrong with the setting.
    pub problem: SettingProblem,
    /// Whether the problem prevents a start.
    pub is_fatal: bool,
}

impl SettingFinding {
    pub(crate) fn of_path(name: &str, source: SettingSource, problem: PathProblem) -> Self {
        Self {
            setting_name: name.to_owned(),
            source,
            is_fatal: !matches!(problem, PathProblem::Literal { .. }),
            problem: SettingProblem::Path(problem),
        }
    }
}

impl fmt::Display for SettingFinding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = self.setting_name.escape_debug();
        match &self.source {
            SettingSource::Variable | SettingSource::Flag => write!(f, "{name} ")?,
            source => write!(f, "{name} (from {source}) ")?,
        }

        match &self.problem {
            SettingProblem::Unknown {
                nearest: Some(nearest),
            } => write!(f, "is not a setting; did you mean {nearest}?"),
            SettingProblem::Unknown { nearest: None } => {
                f.write_str("is not a setting; `axolotl config show --all` lists them")
            }
            SettingProblem::OtherRole { roles } => {
                let roles: Vec<&str> = roles.iter().map(|role| role.name()).collect();
                write!(
                    f,
                    "has no effect here: it is a setting of the {}",
                    roles.join(" and the ")
                )
            }
            SettingProblem::NoEffect { why } => write!(f, "has no effect: {why}"),
            SettingProblem::Path(problem) => problem.fmt(f),
            SettingProblem::Empty { line } => write!(
                f,
                "in line {line}: an empty value would leave the default in force; give one, or remove the line"
            ),
            SettingProblem::Entry { why } => f.write_str(why),
            SettingProblem::Partial { why } => f.write_str(why),
            SettingProblem::Running { role } => write!(
                f,
                "has no effect: a {role} is already running with another value; stop the chain first to apply it"
            ),
        }
    }
}
