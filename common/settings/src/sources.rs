//! Where values come from. A variable outranks an env file, which outranks the settings file; a role's table in that outranks
//! its top level.

use std::{
    collections::BTreeMap,
    ffi::OsString,
    fmt,
    path::{Path, PathBuf},
};

use crate::{
    catalogue::{Catalogue, Role, is_input_file, is_security},
    file::SettingsFile,
    finding::{Finding, Problem},
};

/// Least similarity at which a setting is suggested for an unknown key.
const SIMILAR: f64 = 0.5;
/// Least similarity at which a variable counts as misspelt. Most variables are other programs'.
const MISSPELT: f64 = 0.86;

/// Where a value was given.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    /// An environment variable.
    Variable,
    /// An entry of `NODE_ENV`.
    NodeEnv,
    /// A file.
    File {
        /// Its path.
        path: PathBuf,
        /// The role in whose table the value stands.
        table: Option<Role>,
    },
    /// It follows from this other setting.
    Implied(&'static str),
}

impl Source {
    /// Whether the value was given to one role, and not to all that have the setting.
    pub fn is_for_one_role(&self) -> bool {
        matches!(self, Self::NodeEnv | Self::File { table: Some(_), .. })
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Variable => f.write_str("variable"),
            Self::NodeEnv => f.write_str("NODE_ENV"),
            Self::File { path, table: None } => path.display().fmt(f),
            Self::File {
                path,
                table: Some(role),
            } => write!(f, "{} [{role}]", path.display()),
            Self::Implied(setting) => f.write_str(setting),
        }
    }
}

/// The value of a setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Value {
    /// As a variable would hold it.
    pub text: String,
    /// Where it was given.
    pub source: Source,
}

/// Values by the name of their variable.
pub type Values = BTreeMap<String, Value>;

/// Everything that a process was given besides flags.
#[derive(Clone, Debug, Default)]
pub struct Sources {
    variables: BTreeMap<String, String>,
    /// Holds variables: a systemd unit's `EnvironmentFile`, or Compose's `.env`.
    pub env_file: Option<SettingsFile>,
    /// The file of `--config`.
    pub config: Option<SettingsFile>,
}

impl Sources {
    /// Takes the variables of a process, without what `env $(cat FILE)` and `docker --env-file` leave of a file: a byte order
    /// mark, carriage returns and quotes. An empty variable counts as unset.
    pub fn new(variables: impl IntoIterator<Item = (OsString, OsString)>) -> Self {
        let clean = |(name, value): (OsString, OsString)| {
            let value = value.to_str()?.trim_end_matches('\r');
            let inside = |quote| value.strip_prefix(quote)?.strip_suffix(quote);
            let value = inside('"').or_else(|| inside('\'')).unwrap_or(value);
            let name = name.to_str()?.trim_start_matches('\u{feff}');
            // By convention these two may be in lower case.
            let name = match name {
                "https_proxy" | "no_proxy" => name.to_uppercase(),
                name => name.to_owned(),
            };
            (!value.is_empty()).then(|| (name, value.to_owned()))
        };
        Self {
            variables: variables.into_iter().filter_map(clean).collect(),
            ..Self::default()
        }
    }

    /// Returns a variable.
    pub fn variable(&self, name: &str) -> Option<&str> {
        self.variables.get(name).map(String::as_str)
    }

    /// Whether a setting is among the variables, or in the env file.
    pub(crate) fn is_variable(&self, name: &str) -> bool {
        self.loose().contains_key(name)
    }

    /// Sets a variable, for a flag that outranks it.
    pub fn set(&mut self, name: &str, value: String) {
        self.variables.insert(name.to_owned(), value);
    }

    /// Points each variable that names a file at its copy in a directory, where there is one.
    pub fn relocate(&mut self, directory: &Path) {
        for (name, value) in self
            .variables
            .iter_mut()
            .filter(|(name, _)| is_input_file(name))
        {
            let copy = directory.join(name.to_lowercase());
            if copy.is_file() {
                *value = copy.to_string_lossy().into_owned();
            }
        }
    }

    /// Returns the value of a setting for a role.
    pub fn get(&self, role: Role, name: &str) -> Option<Value> {
        if let Some(text) = self.variable(name) {
            let (text, source) = (text.to_owned(), Source::Variable);
            return Some(Value { text, source });
        }
        let from_env_file = from_file(self.env_file.as_ref(), None, name);
        let from_table = from_env_file.or_else(|| self.in_table(role, name));
        from_table.or_else(|| from_file(self.config.as_ref(), None, name))
    }

    /// Returns the value in a role's own table.
    pub(crate) fn in_table(&self, role: Role, name: &str) -> Option<Value> {
        let of = |role| from_file(self.config.as_ref(), Some(role), name);
        match role {
            // It has no table, and shares settings such as the genesis and the gateway's port with these two.
            Role::Launcher => of(Role::Gateway).or_else(|| of(Role::Registry)),
            role => of(role),
        }
    }

    /// Returns the values that were given for a role.
    pub fn of(&self, catalogue: &Catalogue, role: Role) -> Values {
        let given = |(name, _): (&str, _)| Some((name.to_owned(), self.get(role, name)?));
        catalogue.of(role).filter_map(given).collect()
    }

    /// Returns the keys of the settings file that no role has, or not the role of their table.
    pub fn unknown_keys(&self, catalogue: &Catalogue) -> Vec<Finding> {
        let Some(file) = &self.config else {
            return Vec::new();
        };
        let findings = file.entries.iter().filter_map(|entry| {
            let roles = catalogue.roles(&entry.name);
            let problem = match entry.table {
                _ if roles.is_empty() => unknown(catalogue, &entry.name),
                Some(role) if !roles.contains(&role) => Problem::OtherRole { roles },
                _ => return None,
            };
            let (path, table) = (file.path.clone(), entry.table);
            Some(Finding {
                name: entry.name.clone(),
                source: Source::File { path, table },
                problem,
                is_fatal: true,
            })
        });
        findings.collect()
    }

    /// Returns the names of the variables and of the env file's entries, each with its source.
    fn loose(&self) -> BTreeMap<&str, Source> {
        let mut all: BTreeMap<&str, Source> = self
            .variables
            .keys()
            .map(|name| (name.as_str(), Source::Variable))
            .collect();
        if let Some(file) = &self.env_file {
            let (path, table) = (file.path.clone(), None);
            let source = Source::File { path, table };
            let given = file.entries.iter().filter(|entry| !entry.value.is_empty());
            all.extend(given.map(|entry| (entry.name.as_str(), source.clone())));
        }
        all
    }

    /// Returns the variables whose names are almost those of settings.
    pub fn misspelt(&self, catalogue: &Catalogue) -> Vec<Finding> {
        let findings = self.loose().into_iter().filter_map(|(name, source)| {
            // Proxies have look-alikes, and Kubernetes adds a variable for each service.
            let is_foreign = name.ends_with("_PROXY")
                || name.contains("_SERVICE_")
                || name.starts_with("AXOLOTL_");
            if is_foreign || !catalogue.roles(name).is_empty() {
                return None;
            }
            let nearest = catalogue.nearest(name, MISSPELT)?;
            Some(Finding {
                name: name.to_owned(),
                source,
                problem: Problem::Unknown {
                    nearest: Some(nearest.to_owned()),
                },
                is_fatal: false,
            })
        });
        findings.collect()
    }

    /// Returns the settings among the variables of one service that only other roles have. A shell's variables are shared by
    /// what it starts, so only those in the service's own env file can stop its start.
    pub fn strays(&self, catalogue: &Catalogue, is_used: impl Fn(&str) -> bool) -> Vec<Finding> {
        let findings = self.loose().into_iter().filter_map(|(name, source)| {
            let mut roles = catalogue.roles(name);
            roles.retain(|role| *role != Role::Launcher);
            let is_fatal = is_security(name) && source != Source::Variable;
            let is_worth_a_line = is_security(name) || source != Source::Variable;
            (is_worth_a_line && !roles.is_empty() && !is_used(name)).then(|| Finding {
                name: name.to_owned(),
                source,
                problem: Problem::OtherRole { roles },
                is_fatal,
            })
        });
        findings.collect()
    }
}

fn from_file(file: Option<&SettingsFile>, table: Option<Role>, name: &str) -> Option<Value> {
    let (text, path) = (file?.get(table, name)?.to_owned(), file?.path.clone());
    let source = Source::File { path, table };
    Some(Value { text, source })
}

/// Returns the problem of a name that no setting has.
pub(crate) fn unknown(catalogue: &Catalogue, name: &str) -> Problem {
    let nearest = catalogue.nearest(name, SIMILAR).map(str::to_owned);
    Problem::Unknown { nearest }
}

/// Makes `value` stand in for the variable of each argument of a command, where it returns one; a flag still outranks it.
/// `Some(None)` unsets the variable.
pub fn apply(
    command: clap::Command,
    value: &dyn Fn(&str) -> Option<Option<String>>,
) -> clap::Command {
    let with_value =
        |argument: clap::Arg| match argument.get_env().and_then(|name| value(name.to_str()?)) {
            // clap wants static text, and a process applies its settings a few times at most.
            Some(Some(text)) => argument
                .env(None)
                .default_value(&*text.leak())
                .hide_default_value(true)
                .required(false),
            Some(None) => argument.env(None),
            None => argument,
        };
    command
        .mut_args(with_value)
        .mut_subcommands(|inner| apply(inner, value))
}
