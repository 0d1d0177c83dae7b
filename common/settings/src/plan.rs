//! What each role gets when one launcher starts a whole chain from one set of settings.
//!
//! Every setting that was given either reaches a role or yields a [`Finding`].

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use crate::{
    catalogue::{Catalogue, Role},
    finding::{Finding, Problem},
    marks::{Foreign, Input, Managed, Security, Unused},
    node_env,
    path::{is_directory_for_url, is_pipe},
    sources::{Source, Sources, Value, Values, unknown},
};

/// The settings that each make a gateway ask its clients for a credential.
pub(crate) const GATEWAY_CREDENTIALS: [&str; 3] = [
    "GATEWAY_TOKEN_FILE",
    "GATEWAY_JWT_SECRET_FILE",
    "GATEWAY_JWT_PUBLIC_KEY_FILE",
];

/// What starts a chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Launcher {
    /// `axolotl up`, with processes.
    Processes,
    /// The Compose file, also through `axolotl up --docker`.
    Compose,
}

impl Launcher {
    /// Returns whether the launcher chooses the value of a role's setting, or has no use for it.
    pub fn decides(self, catalogue: &Catalogue, role: Role, name: &str) -> bool {
        match role {
            Role::Node => is_per_node(catalogue, name),
            _ => self.why_unused(catalogue, role, name).is_some(),
        }
    }

    /// Returns why this launcher cannot give a setting to a role, or `None` if nothing prevents it.
    fn why_unused(self, catalogue: &Catalogue, role: Role, name: &str) -> Option<&'static str> {
        let unused = catalogue.get(role, name)?.get::<Unused>()?;
        match self {
            Self::Processes => unused.processes,
            Self::Compose => unused.compose,
        }
    }
}

fn is_per_node(catalogue: &Catalogue, name: &str) -> bool {
    catalogue.mark(name) == Some(Managed::PerNode)
}

/// Returns whether nodes that a registry starts get a setting that was given to all roles.
pub fn nodes_inherit(catalogue: &Catalogue, name: &str) -> bool {
    catalogue.has(Role::Node, name) && !catalogue.is::<Managed>(name)
}

/// Returns the entries of `NODE_ENV`.
fn node_env_entries(sources: &Sources) -> impl Iterator<Item = (String, Value)> {
    let entries = sources
        .get(Role::Registry, "NODE_ENV")
        .and_then(|list| node_env::parse(&list.text))
        .into_iter()
        .flatten();
    entries.map(|(name, text)| {
        let value = sources.value(&name, &text, Source::NodeEnv);
        (name, value)
    })
}

/// Returns the settings that were given for all nodes of a chain.
pub fn of_nodes(sources: &Sources) -> Values {
    let catalogue = &sources.catalogue;
    let given = catalogue.of(Role::Node).filter_map(|(name, _)| {
        let value = sources.get(Role::Node, name);
        // A flag belongs to the registry or gateway that was started with it.
        let inherited =
            value.filter(|value| nodes_inherit(catalogue, name) && value.source != Source::Flag);
        let value = inherited.or_else(|| sources.in_table(Role::Node, name))?;
        Some((name.to_owned(), value))
    });

    given
        .chain(node_env_entries(sources))
        .filter(|(name, _)| !is_per_node(catalogue, name))
        .collect()
}

/// Returns what a registry passes to the nodes that it starts. For a setting that both roles have,
/// the registry's own value is the nodes' default.
pub fn of_managed_nodes(sources: &Sources) -> Values {
    let catalogue = &sources.catalogue;
    let mut values = of_nodes(sources);

    let inherited_settings = catalogue
        .of(Role::Registry)
        .filter(|(name, _)| nodes_inherit(catalogue, name));
    for (name, default) in inherited_settings {
        let is_set_for_nodes = values
            .get(name)
            .is_some_and(|value| value.source.is_for_one_role());
        if is_set_for_nodes {
            continue;
        }

        let default = default.map(|text| Value::new(text, Source::Implied("the registry")));
        if let Some(value) = sources.get(Role::Registry, name).or(default) {
            values.insert(name.to_owned(), value);
        }
    }

    values.extend(node_env_entries(sources));
    values
}

/// Returns the settings of a gateway whose nodes are configured by the same sources. A token for
/// the whole chain protects the gateway too, or the gateway would let everybody through to the
/// nodes.
pub fn of_gateway(sources: &Sources) -> Values {
    const TOKEN: &str = "RPC_TOKEN_FILE";
    const READ_TOKEN: &str = "READ_TOKEN_FILE";
    let mut values = sources.of(Role::Gateway);

    // Without the registry's read token, the gateway could not ask the registry for the nodes.
    if let Some(Value { text, .. }) = sources.in_table(Role::Registry, READ_TOKEN) {
        let implied = Value::new(text, Source::Implied(READ_TOKEN));
        values.entry(READ_TOKEN.to_owned()).or_insert(implied);
    }

    let Some(token) = of_nodes(sources).remove(TOKEN) else {
        return values;
    };
    let has_own_credential = GATEWAY_CREDENTIALS
        .iter()
        .any(|name| values.contains_key(*name));
    if !has_own_credential && !token.source.is_for_one_role() {
        let implied = Value::new(token.text.clone(), Source::Implied(TOKEN));
        values.insert("GATEWAY_TOKEN_FILE".to_owned(), implied);
    }

    values.entry(TOKEN.to_owned()).or_insert(token);
    values
}

/// Returns what a whole chain's sources give a role, whether or not a launcher can apply it.
pub fn given(sources: &Sources, role: Role) -> Values {
    match role {
        Role::Gateway => of_gateway(sources),
        Role::Node => {
            let mut values = sources.of(Role::Registry);
            values.retain(|name, _| nodes_inherit(&sources.catalogue, name));
            values.extend(of_nodes(sources));
            values
        }
        role => sources.of(role),
    }
}

/// Returns the settings of a service that is started on its own. The variables are meant for this
/// service alone, while the settings file describes the whole chain.
pub fn of_service(sources: &Sources, role: Role) -> Values {
    let mut values = match role {
        Role::Gateway if sources.is_in_compose || !sources.is_variable("RPC_TOKEN_FILE") => {
            of_gateway(sources)
        }
        role => sources.of(role),
    };

    if sources.is_in_compose && role == Role::Node {
        for (name, value) in of_nodes(sources) {
            let is_set_by_flag = values
                .get(&name)
                .is_some_and(|own| own.source == Source::Flag);
            if !is_set_by_flag {
                values.insert(name, value);
            }
        }
    }

    // An empty variable for a setting with a default is usually a mistake in a template. Keep the
    // empty value, so that the setting's parser reports it.
    for (name, default) in sources.catalogue.of(role) {
        if default.is_some() && sources.raw_variable(name).is_some() && !sources.is_in_compose {
            values
                .entry(name.to_owned())
                .or_insert_with(|| Value::new("", Source::Variable));
        }
    }
    values
}

/// The settings of each role of a chain.
#[derive(Clone, Debug, Default)]
pub struct Plan {
    catalogue: Catalogue,
    values: BTreeMap<Role, Values>,
    /// The given settings that reach no role, or do not take full effect.
    pub findings: Vec<Finding>,
}

impl Plan {
    /// Distributes the settings among the roles, and collects the findings.
    pub fn new(sources: &Sources, launcher: Launcher) -> Self {
        let mut plan = Self {
            catalogue: sources.catalogue.clone(),
            values: BTreeMap::from([
                (Role::Registry, sources.of(Role::Registry)),
                (Role::Gateway, of_gateway(sources)),
                (Role::Node, of_nodes(sources)),
                (Role::Launcher, sources.of(Role::Launcher)),
            ]),
            findings: [sources.unknown_keys(), sources.misspelt()].concat(),
        };
        plan.check_node_env();
        plan.drop_inapplicable(sources, launcher);
        plan.check_combinations(launcher);
        plan.check_paths(launcher);
        plan
    }

    /// Returns the declarations of the settings.
    pub fn catalogue(&self) -> &Catalogue {
        &self.catalogue
    }

    /// Returns the settings of a role.
    pub fn of(&self, role: Role) -> &Values {
        static NONE: Values = Values::new();
        self.values.get(&role).unwrap_or(&NONE)
    }

    /// Returns the value of a role's setting.
    pub fn text(&self, role: Role, name: &str) -> Option<&str> {
        self.of(role).get(name).map(|value| value.text.as_str())
    }

    /// Returns the names of the security settings that were given and reach a role.
    pub fn protection(&self) -> BTreeSet<&str> {
        self.values
            .values()
            .flatten()
            .filter(|(name, value)| {
                self.catalogue.is::<Security>(name) && !matches!(value.source, Source::Implied(_))
            })
            .map(|(name, _)| name.as_str())
            .collect()
    }

    /// Changes the value of each setting that names a file.
    pub fn map_files(&mut self, change: impl Fn(&str) -> String) {
        let all = self.values.values_mut().flatten();
        for (_, value) in all.filter(|(name, _)| self.catalogue.is::<Input>(name)) {
            value.text = change(&value.text);
        }
    }

    /// Resolves against `base` each relative directory that was given in place of a URL.
    pub fn anchor_directories(&mut self, base: &Path) {
        for (name, value) in self.values.values_mut().flatten() {
            if is_directory_for_url(name, &value.text) {
                let path = base.join(value.text.trim());
                value.text = std::path::absolute(&path)
                    .unwrap_or(path)
                    .to_string_lossy()
                    .into_owned();
            }
        }
    }

    /// Returns a finding for each setting whose planned value differs from that of a running
    /// process. `running` returns the process's value of a setting.
    pub fn unapplied(&self, role: Role, running: impl Fn(&str) -> Option<String>) -> Vec<Finding> {
        self.of(role)
            .iter()
            .filter(|(name, value)| running(name).as_ref() != Some(&value.text))
            .map(|(name, value)| finding(&self.catalogue, name, value, Problem::Running { role }))
            .collect()
    }

    /// Reports a setting of a role, if it was given.
    fn report(&mut self, role: Role, name: &str, problem: Problem) {
        let found = self
            .of(role)
            .get(name)
            .map(|value| finding(&self.catalogue, name, value, problem));
        self.findings.extend(found);
    }

    /// Removes `NODE_ENV` from the registry's settings, and reports its entries that no node reads.
    /// The other entries are already among the nodes' settings.
    fn check_node_env(&mut self) {
        let catalogue = &self.catalogue;
        let Some(list) = self
            .values
            .get_mut(&Role::Registry)
            .and_then(|values| values.remove("NODE_ENV"))
        else {
            return;
        };
        let Some(entries) = node_env::parse(&list.text) else {
            let why = "it is not a list of KEY=VALUE, so it is taken for Node.js's variable";
            self.findings.push(finding(
                catalogue,
                "NODE_ENV",
                &list,
                Problem::NoEffect { why },
            ));
            return;
        };

        for (name, text) in entries {
            let roles = catalogue.roles(&name);
            let problem = if roles.contains(&Role::Node) {
                if !is_per_node(catalogue, &name) {
                    continue;
                }
                Problem::NoEffect {
                    why: SET_BY_REGISTRY,
                }
            } else if roles.is_empty() {
                // Libraries read variables too, which are not settings.
                if name.starts_with("RUST_") {
                    continue;
                }
                unknown(catalogue, &name)
            } else {
                Problem::OtherRole { roles }
            };

            let source = Source::NodeEnv;
            self.findings.push(finding(
                catalogue,
                &name,
                &Value::new(text, source),
                problem,
            ));
        }
    }

    /// Removes what the launcher cannot apply, and reports each value that then reaches no role.
    fn drop_inapplicable(&mut self, sources: &Sources, launcher: Launcher) {
        let catalogue = &sources.catalogue;
        let other_than_nodes = self
            .values
            .iter_mut()
            .filter(|(role, _)| **role != Role::Node);
        for (role, values) in other_than_nodes {
            values.retain(|name, _| launcher.why_unused(catalogue, *role, name).is_none());
        }

        let mut reported = BTreeSet::new();
        for role in [Role::Registry, Role::Gateway, Role::Launcher, Role::Node] {
            for (name, value) in sources.of(role) {
                let is_applied = if value.source.is_for_one_role() {
                    self.of(role).contains_key(&name)
                } else {
                    self.values
                        .values()
                        .any(|values| values.contains_key(&name))
                };
                let is_foreign = value.source == Source::Variable && catalogue.is::<Foreign>(&name);
                if is_applied || is_foreign || name == "NODE_ENV" || !reported.insert(name.clone())
                {
                    continue;
                }

                let why = match role {
                    Role::Node if is_per_node(catalogue, &name) => SET_BY_REGISTRY,
                    Role::Node => "to give it to all nodes, put it under [node] or into NODE_ENV",
                    _ => launcher
                        .why_unused(catalogue, role, &name)
                        .unwrap_or_default(),
                };
                self.findings
                    .push(finding(catalogue, &name, &value, Problem::NoEffect { why }));
            }
        }
    }

    /// Reports paths that are not expanded, and input files that are pipes.
    fn check_paths(&mut self, launcher: Launcher) {
        let mut found = BTreeMap::new();
        let service_settings = Role::SERVICES.into_iter().flat_map(|role| {
            self.of(role)
                .iter()
                .map(move |(name, value)| (role, name, value))
        });
        for (role, name, value) in service_settings {
            // The launcher reads its own settings, such as the genesis template, itself and once.
            if self.catalogue.has(Role::Launcher, name) {
                continue;
            }

            found.extend(value.finding(name).map(|finding| (name.clone(), finding)));
            if self.catalogue.is::<Input>(name) && is_pipe(value.text.as_ref()) {
                let why = "is a pipe, which only one process can read, and none after a restart; save it to a file";
                let is_fatal =
                    role == Role::Node || launcher == Launcher::Compose || found.contains_key(name);
                found.insert(
                    name.clone(),
                    Finding {
                        is_fatal,
                        ..finding(&self.catalogue, name, value, Problem::Partial { why })
                    },
                );
            }
        }
        self.findings.extend(found.into_values());
    }

    /// Reports settings that reach their role, but do less than the user would expect in
    /// combination with the other settings or the launcher.
    fn check_combinations(&mut self, launcher: Launcher) {
        let has = |plan: &Self, role, name| plan.of(role).contains_key(name);

        let has_node_token = has(self, Role::Node, "RPC_TOKEN_FILE");
        let has_gateway_credential = GATEWAY_CREDENTIALS
            .into_iter()
            .any(|name| has(self, Role::Gateway, name));
        if !has_node_token {
            let why =
                "protects the gateway, but each node's own port stays open; set RPC_TOKEN_FILE too";
            for name in GATEWAY_CREDENTIALS.into_iter().chain(["GATEWAY_METHODS"]) {
                self.report(Role::Gateway, name, Problem::Partial { why });
            }

            let why = "the gateway cannot call such nodes; set RPC_TOKEN_FILE too";
            for name in ["RPC_JWT_SECRET_FILE", "RPC_JWT_PUBLIC_KEY_FILE"] {
                self.report(Role::Node, name, Problem::NoEffect { why });
            }

            let why = "the gateway sends it to nodes that ask for none; set it for all roles";
            self.report(Role::Gateway, "RPC_TOKEN_FILE", Problem::NoEffect { why });
        } else if !has_gateway_credential {
            let why = "protects the nodes, but the gateway lets everybody through; set GATEWAY_TOKEN_FILE too";
            self.report(Role::Node, "RPC_TOKEN_FILE", Problem::Partial { why });
        }

        let is_local = self
            .text(Role::Registry, "BIND_ADDR")
            .is_none_or(|address| address.starts_with("127.") || address == "::1");
        if launcher == Launcher::Processes && !is_local && !has(self, Role::Node, "TLS_CERT_FILE") {
            let why = "is the gateway's certificate; the nodes' own ports on BIND_ADDR serve plain HTTP, so firewall them";
            self.report(Role::Gateway, "TLS_CERT_FILE", Problem::Partial { why });
        }

        if launcher == Launcher::Compose {
            let why = "limits the nodes that the registry starts, but not node1 to node4 of the Compose file";
            self.report(Role::Registry, "NODE_CPUS", Problem::Partial { why });
        }

        if has(self, Role::Registry, "GENESIS_TEMPLATE_FILE") {
            let why = "a genesis template has its own, in axolotl.timing";
            for name in ["EMPTY_BLOCK_INTERVAL", "MIN_BLOCK_INTERVAL"] {
                self.report(Role::Registry, name, Problem::NoEffect { why });
            }
        }

        if !has(self, Role::Node, "KEY_PASSWORD_FILE") {
            let why = "encrypts the authority key only; for the nodes' keys, set it under [node] or in NODE_ENV";
            self.report(
                Role::Registry,
                "KEY_PASSWORD_FILE",
                Problem::Partial { why },
            );
        }
    }

    /// Returns the plan as variables of the Compose file, which has one value for each name. Adds a
    /// finding for each setting that such variables cannot express.
    pub fn flatten(&mut self) -> BTreeMap<String, String> {
        let mut flat = BTreeMap::new();
        for role in [Role::Gateway, Role::Registry, Role::Launcher] {
            let given = self
                .of(role)
                .iter()
                .filter(|(_, value)| !matches!(value.source, Source::Implied(_)));
            flat.extend(given.map(|(name, value)| (name.clone(), value.text.clone())));
        }

        let mut node_env_pairs = Vec::new();
        for (name, value) in self.of(Role::Node) {
            // Keep input files out of NODE_ENV unless the user put them there: Compose mounts only
            // the files that its own variables name.
            let belongs_in_node_env = value.source == Source::NodeEnv
                || (value.source.is_for_one_role() && !self.catalogue.is::<Input>(name));
            if belongs_in_node_env {
                node_env_pairs.push((name.as_str(), value.text.as_str()));
            } else if nodes_inherit(&self.catalogue, name) {
                flat.entry(name.clone())
                    .or_insert_with(|| value.text.clone());
            }
        }
        if !node_env_pairs.is_empty() {
            flat.insert("NODE_ENV".to_owned(), node_env::join(node_env_pairs));
        }

        // Plan again from the variables alone, and report each value that did not survive.
        let sources = Sources::new(
            self.catalogue.clone(),
            flat.iter().map(|(name, text)| (name.into(), text.into())),
        );
        let replanned = Self::new(&sources, Launcher::Compose);
        for role in Role::SERVICES {
            let lost = self.unapplied(role, |name| replanned.text(role, name).map(str::to_owned));
            let why =
                "with --docker, roles share one value of it; nodes cannot have files of their own";
            self.findings.extend(lost.into_iter().map(|lost| Finding {
                problem: Problem::NoEffect { why },
                ..lost
            }));
        }
        flat
    }
}

const SET_BY_REGISTRY: &str = "the registry sets it for each node";

/// Returns a finding. It is fatal if a security setting, even a misspelt one, has no effect at all.
fn finding(catalogue: &Catalogue, name: &str, value: &Value, problem: Problem) -> Finding {
    let intended_name = match &problem {
        Problem::Unknown {
            nearest: Some(nearest),
        } => nearest,
        _ => name,
    };
    Finding {
        name: name.to_owned(),
        source: value.source.clone(),
        is_fatal: catalogue.is::<Security>(intended_name)
            && !matches!(problem, Problem::Partial { .. }),
        problem,
    }
}
