//! Which settings exist, for which roles, and of what kind each is.

use std::{any::TypeId, collections::BTreeMap, fmt, path::PathBuf, sync::Arc};

use axolotl_userfile::value::list;
use clap::{Arg, Args, Command, builder::ArgExt};
use serde::{Deserialize, Serialize};

use crate::marks::{SecretMark, UnusedByLauncherMark};

/// What a process does for a chain.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum, Serialize, Deserialize,
)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// `axolotl registry serve`.
    Registry,
    /// `axolotl gateway`.
    Gateway,
    /// `axolotl node`.
    Node,
    /// What starts the others: `axolotl up`, or Compose.
    #[value(skip)]
    Launcher,
    /// Any other command.
    #[value(skip)]
    Client,
}

impl Role {
    /// The roles that run for as long as a chain does.
    pub const SERVICES: [Self; 3] = [Self::Registry, Self::Gateway, Self::Node];

    /// Returns the name, which is also that of its table in a TOML file.
    pub fn name(self) -> &'static str {
        match self {
            Self::Registry => "registry",
            Self::Gateway => "gateway",
            Self::Node => "node",
            Self::Launcher => "launcher",
            Self::Client => "client",
        }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// Variables that only the Compose file reads.
const COMPOSE_ONLY_VARIABLES: [&str; 9] = [
    "AXOLOTL_PREFIX",
    "COMPOSE_PROJECT_NAME",
    "DOCKER_GID",
    "DOCKER_SOCKET",
    "NODE1_RPC_PORT",
    "NODE2_RPC_PORT",
    "NODE3_RPC_PORT",
    "NODE4_RPC_PORT",
    "REGISTRY_IMAGE",
];

/// Returns the command that declares these arguments.
pub fn command_of<A: Args>() -> Command {
    A::augment_args(Command::new("axolotl"))
}

/// Returns the name of the setting that an argument declares, if it declares one.
pub fn variable_of(argument: &Arg) -> Option<&str> {
    argument.get_env()?.to_str()
}

/// Returns whether an argument is a path.
pub fn is_path(argument: &Arg) -> bool {
    argument.get_value_parser().type_id() == TypeId::of::<PathBuf>()
}

/// The declarations of every setting, by the name of its variable. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct SettingsCatalogue(Arc<BTreeMap<String, Vec<(Role, Arg)>>>);

impl SettingsCatalogue {
    /// Collects the arguments of each role's command that have a variable.
    pub fn new(commands: &[(Role, &Command)]) -> Self {
        let compose_entry = |name: &'static str| {
            (
                name.to_owned(),
                vec![(
                    Role::Launcher,
                    Arg::new(name).add(UnusedByLauncherMark::WITHOUT_DOCKER),
                )],
            )
        };
        let mut by_name = BTreeMap::from(COMPOSE_ONLY_VARIABLES.map(compose_entry));

        for (role, command) in commands {
            for argument in command.get_arguments() {
                if let Some(name) = variable_of(argument) {
                    let declarations = by_name
                        .entry(name.to_owned())
                        .or_insert_with(|| Vec::with_capacity(1));
                    declarations.push((*role, argument.clone()));
                }
            }
        }
        Self(Arc::new(by_name))
    }

    fn declarations(&self, name: &str) -> &[(Role, Arg)] {
        self.0.get(name).map_or(&[], Vec::as_slice)
    }

    /// Returns a role's declaration of a setting.
    pub fn get(&self, role: Role, name: &str) -> Option<&Arg> {
        self.declarations(name)
            .iter()
            .find(|(declaring_role, _)| *declaring_role == role)
            .map(|(_, argument)| argument)
    }

    /// Returns the settings of a role with their defaults, by name.
    pub fn settings_of(&self, role: Role) -> impl Iterator<Item = (&str, Option<&str>)> {
        self.0.keys().filter_map(move |name| {
            let default = self.get(role, name)?.get_default_values().first();
            Some((name.as_str(), default.and_then(|text| text.to_str())))
        })
    }

    /// Returns whether a role has this setting.
    pub fn has(&self, role: Role, name: &str) -> bool {
        self.get(role, name).is_some()
    }

    /// Returns the roles that have this setting.
    pub fn roles(&self, name: &str) -> Vec<Role> {
        self.declarations(name)
            .iter()
            .map(|(role, _)| *role)
            .collect()
    }

    /// Returns a [mark](crate::marks) of a setting, from the first role that gives it one.
    pub fn mark<M: ArgExt + Copy>(&self, name: &str) -> Option<M> {
        self.declarations(name)
            .iter()
            .find_map(|(_, argument)| argument.get::<M>().copied())
    }

    /// Returns whether a setting has a mark.
    pub fn has_mark<M: ArgExt + Copy>(&self, name: &str) -> bool {
        self.mark::<M>(name).is_some()
    }

    /// Returns whether a setting's value is a path.
    pub fn is_path(&self, name: &str) -> bool {
        self.declarations(name)
            .iter()
            .any(|(_, argument)| is_path(argument))
    }

    /// Returns a value for display, or a placeholder if it is a secret. Credentials in a URL are
    /// secrets too, but a user name for SSH is not.
    pub fn redacted(&self, name: &str, value: &str) -> String {
        let has_credentials =
            |url: &str| url.contains('@') && !url.contains("ssh://") && !url.contains("@sha256:");
        let is_secret = self.has_mark::<SecretMark>(name)
            || (!self.is_path(name) && list(value).any(has_credentials));

        if is_secret {
            return "(hidden)".to_owned();
        }
        value.to_owned()
    }

    /// Returns the setting whose name is most like `name`, if the similarity (0 to 1) is at least
    /// `min_similarity`.
    pub fn nearest(&self, name: &str, min_similarity: f64) -> Option<&str> {
        // The edit distance takes quadratic time to compute. It is at least the difference in
        // length, so first rule out the names that are much longer or shorter.
        let has_similar_length = |known: &&str| {
            known.len().abs_diff(name.len()) as f64
                <= (1.0 - min_similarity) * known.len().max(name.len()) as f64
        };

        let (similarity, nearest) = self
            .0
            .keys()
            .map(String::as_str)
            .filter(has_similar_length)
            .map(|known| (strsim::normalized_damerau_levenshtein(name, known), known))
            .max_by(|a, b| a.0.total_cmp(&b.0))?;
        (similarity >= min_similarity).then_some(nearest)
    }
}
