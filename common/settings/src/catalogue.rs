//! Which settings exist, for which roles, and of what kind each is.

use std::{collections::BTreeMap, fmt};

/// What a process does for a chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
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
        }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// Variables that only the Compose file reads.
pub const OF_COMPOSE: [&str; 9] = [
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

/// Every setting, by the name of its variable.
#[derive(Clone, Debug)]
pub struct Catalogue(BTreeMap<(Role, String), Option<String>>);

impl Catalogue {
    /// Collects the arguments of each role's command that have a variable.
    pub fn new(commands: &[(Role, &clap::Command)]) -> Self {
        let mut all =
            BTreeMap::from(OF_COMPOSE.map(|name| ((Role::Launcher, name.to_owned()), None)));
        for (role, command) in commands {
            for argument in command.get_arguments() {
                let Some(name) = argument.get_env().and_then(|name| name.to_str()) else {
                    continue;
                };
                let default = argument.get_default_values().first();
                all.insert(
                    (*role, name.to_owned()),
                    default.map(|text| text.to_string_lossy().into_owned()),
                );
            }
        }
        Self(all)
    }

    /// Returns the settings of a role with their defaults, by name.
    pub fn of(&self, role: Role) -> impl Iterator<Item = (&str, Option<&str>)> {
        let own = self.0.iter().filter(move |((of, _), _)| *of == role);
        own.map(|((_, name), default)| (name.as_str(), default.as_deref()))
    }

    /// Whether a role has this setting.
    pub fn has(&self, role: Role, name: &str) -> bool {
        self.0.contains_key(&(role, name.to_owned()))
    }

    /// Returns the roles that have this setting.
    pub fn roles(&self, name: &str) -> Vec<Role> {
        let keys = self.0.keys().filter(|(_, known)| known == name);
        keys.map(|(role, _)| *role).collect()
    }

    /// Returns the setting whose name is most like this one, if its similarity (0 to 1) is at least `least`.
    pub fn nearest(&self, name: &str, least: f64) -> Option<&str> {
        // The distance is at least the difference in length, and takes quadratic time to compute.
        let is_near = |known: &&str| {
            known.len().abs_diff(name.len()) as f64
                <= (1.0 - least) * known.len().max(name.len()) as f64
        };
        let names = self
            .0
            .keys()
            .map(|(_, known)| known.as_str())
            .filter(is_near);
        let rated = names.map(|known| (strsim::normalized_damerau_levenshtein(name, known), known));
        let (similarity, nearest) = rated.max_by(|a, b| a.0.total_cmp(&b.0))?;
        (similarity >= least).then_some(nearest)
    }
}

/// Whether a setting protects something. A start is refused rather than made without it.
pub fn is_security(name: &str) -> bool {
    let parts = [
        "TOKEN_FILE",
        "SECRET",
        "PASSWORD",
        "TLS_",
        "AUTHORITY_",
        "_METHODS",
    ];
    let whole = [
        "APPROVED_KEYS",
        "CA_FILE",
        "DEV_ACCOUNTS",
        "GENESIS_HASH",
        "RECOVERY_TRUST",
        "REGISTRATION",
        "RPC_CORS",
    ];
    // A join token admits a node; it keeps nobody out.
    name != "JOIN_TOKEN_FILE"
        && (parts.iter().any(|part| name.contains(part)) || whole.contains(&name))
}

/// Whether a setting names a file that its role reads, and that a launcher must therefore deliver.
pub fn is_input_file(name: &str) -> bool {
    name.ends_with("_FILE") && name != "END_MESSAGE_FILE"
}

/// Whether a setting's value is a path.
pub fn is_path(name: &str) -> bool {
    let others = ["AUTHORITY_COMMAND", "AXOLOTL_HOME", "NODE_BINARY"];
    ["_FILE", "_DIR", "_PATH"]
        .iter()
        .any(|end| name.ends_with(end))
        || others.contains(&name)
}

/// Returns a value as it may be shown: a webhook's path and the credentials in a URL are secrets.
pub fn shown(name: &str, value: &str) -> String {
    let has_credentials = value.contains('@')
        && ["_URL", "_PROXY", "_ENDPOINT", "_NODES", "_ENV"]
            .iter()
            .any(|end| name.ends_with(end));
    match name == "ALERT_WEBHOOK_URL" || has_credentials {
        true => "(hidden)".to_owned(),
        false => value.to_owned(),
    }
}
