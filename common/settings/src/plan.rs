//! What each role gets when one launcher starts a whole chain from one set of settings.
//!
//! Every setting that was given either reaches a role or yields a [`SettingFinding`].

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use crate::{
    catalogue::{Role, SettingsCatalogue},
    finding::{SettingFinding, SettingProblem},
    marks::{
        ForeignVariableMark, InputFileMark, ManagedNodeMark, SecurityMark, UnusedByLauncherMark,
    },
    node_env,
    path::{is_directory_for_url, is_pipe},
    sources::{SettingSource, SettingSources, SettingValue, Values, unknown},
    without::is_protective,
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
    pub fn overrides_setting(self, catalogue: &SettingsCatalogue, role: Role, name: &str) -> bool {
        match role {
            Role::Node => is_per_node(catalogue, name),
            _ => self.why_unused(catalogue, role, name).is_some(),
        }
    }

    /// Returns why this launcher cannot give a setting to a role, or `None` if nothing prevents it.
    fn why_unused(
        self,
        catalogue: &SettingsCatalogue,
        role: Role,
        name: &str,
    ) -> Option<&'static str> {
        let unused = catalogue.get(role, name)?.get::<UnusedByLauncherMark>()?;
        match self {
            Self::Processes => unused.reason_with_processes,
            Self::Compose => unused.reason_with_compose,
        }
    }
}

fn is_per_node(catalogue: &SettingsCatalogue, name: &str) -> bool {
    catalogue.mark(name) == Some(ManagedNodeMark::PerNode)
}

/// Returns whether nodes that a registry starts get a setting that was given to all roles.
pub fn nodes_inherit(catalogue: &SettingsCatalogue, name: &str) -> bool {
    catalogue.has(Role::Node, name) && !catalogue.has_mark::<ManagedNodeMark>(name)
}

/// Returns the entries of `NODE_ENV`.
fn node_env_entries(sources: &SettingSources) -> impl Iterator<Item = (String, SettingValue)> {
    let entries = sources
        .get(Role::Registry, "NODE_ENV")
        .and_then(|list| node_env::parse(&list.text))
        .into_iter()
        .flatten();
    entries.map(|(name, text)| {
        let value = sources.value(&name, &text, SettingSource::NodeEnv);
        (name, value)
    })
}

/// Returns the settings that were given for all nodes of a chain.
pub fn of_nodes(sources: &SettingSources) -> Values {
    let catalogue = &sources.catalogue;
    let given = catalogue.settings_of(Role::Node).filter_map(|(name, _)| {
        let value = sources.get(Role::Node, name);
        // A flag belongs to the registry or gateway that was started with it.
        let inherited = value
            .filter(|value| nodes_inherit(catalogue, name) && value.source != SettingSource::Flag);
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
pub fn of_managed_nodes(sources: &SettingSources) -> Values {
    let catalogue = &sources.catalogue;
    let mut values = of_nodes(sources);

    let inherited_settings = catalogue
        .settings_of(Role::Registry)
        .filter(|(name, _)| nodes_inherit(catalogue, name));
    for (name, default) in inherited_settings {
        let is_set_for_nodes = values
            .get(name)
            .is_some_and(|value| value.source.is_for_one_role());
        if is_set_for_nodes {
            continue;
        }

        let default =
            default.map(|text| SettingValue::new(text, SettingSource::Implied("the registry")));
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
pub fn of_gateway(sources: &SettingSources) -> Values {
    const TOKEN: &str = "RPC_TOKEN_FILE";
    const READ_TOKEN: &str = "READ_TOKEN_FILE";
    let mut values = sources.values_for(Role::Gateway);

    // Without the registry's read token, the gateway could not ask the registry for the nodes.
    if let Some(SettingValue { text, .. }) = sources.in_table(Role::Registry, READ_TOKEN) {
        let implied = SettingValue::new(text, SettingSource::Implied(READ_TOKEN));
        values.entry(READ_TOKEN.to_owned()).or_insert(implied);
    }

    let Some(token) = of_nodes(sources).remove(TOKEN) else {
        return values;
    };
    let has_own_credential = GATEWAY_CREDENTIALS
        .iter()
        .any(|name| values.contains_key(*name));
    if !has_own_credential && !token.source.is_for_one_role() {
        let implied = SettingValue::new(token.text.clone(), SettingSource::Implied(TOKEN));
        values.insert("GATEWAY_TOKEN_FILE".to_owned(), implied);
    }

    values.entry(TOKEN.to_owned()).or_insert(token);
    values
}

/// Returns what a whole chain's sources give a role, whether or not a launcher can apply it.
pub fn values_given_to(sources: &SettingSources, role: Role) -> Values {
    match role {
        Role::Gateway => of_gateway(sources),
        Role::Node => {
            let mut values = sources.values_for(Role::Registry);
            values.retain(|name, _| nodes_inherit(&sources.catalogue, name));
            values.extend(of_nodes(sources));
            values
        }
        role => sources.values_for(role),
    }
}

/// Returns the settings of a service that is started on its own. The variables are meant for this
/// service alone, while the settings file describes the whole chain.
pub fn of_service(sources: &SettingSources, role: Role) -> Values {
    let mut values = match role {
        Role::Gateway if sources.is_in_compose || !sources.is_variable("RPC_TOKEN_FILE") => {
            of_gateway(sources)
        }
        role => sources.values_for(role),
    };

    if sources.is_in_compose && role == Role::Node {
        for (name, value) in of_nodes(sources) {
            let is_set_by_flag = values
                .get(&name)
                .is_some_and(|own| own.source == SettingSource::Flag);
            if !is_set_by_flag {
                values.insert(name, value);
            }
        }
    }

    // An empty variable for a setting with a default is usually a mistake in a template. Keep the
    // empty value, so that the setting's parser reports it.
    for (name, default) in sources.catalogue.settings_of(role) {
        if default.is_some() && sources.raw_variable(name).is_some() && !sources.is_in_compose {
            values
                .entry(name.to_owned())
                .or_insert_with(|| SettingValue::new("", SettingSource::Variable));
        }
    }
    values
}

/// The settings of each role of a chain.
#[derive(Clone, Debug, Default)]
pub struct SettingsPlan {
    catalogue: SettingsCatalogue,
    values_by_role: BTreeMap<Role, Values>,
    /// The given settings that reach no role, or do not take full effect.
    pub findings: Vec<SettingFinding>,
}

impl SettingsPlan {
    /// Distributes the settings among the roles, and collects the findings.
    pub fn new(sources: &SettingSources, launcher: Launcher) -> Self {
        let mut plan = Self {
            catalogue: sources.catalogue.clone(),
            values_by_role: BTreeMap::from([
                (Role::Registry, sources.values_for(Role::Registry)),
                (Role::Gateway, of_gateway(sources)),
                (Role::Node, of_nodes(sources)),
                (Role::Launcher, sources.values_for(Role::Launcher)),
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
    pub fn catalogue(&self) -> &SettingsCatalogue {
        &self.catalogue
    }

    /// Returns the settings of a role.
    pub fn of(&self, role: Role) -> &Values {
        static NONE: Values = Values::new();
        self.values_by_role.get(&role).unwrap_or(&NONE)
    }

    /// Returns the value of a role's setting.
    pub fn text(&self, role: Role, name: &str) -> Option<&str> {
        self.of(role).get(name).map(|value| value.text.as_str())
    }

    /// Returns the names of the security and protective settings that were given and reach a role.
    pub fn protective_setting_names(&self) -> BTreeSet<&str> {
        self.values_by_role
            .values()
            .flatten()
            .filter(|(name, value)| {
                (self.catalogue.has_mark::<SecurityMark>(name) || is_protective(name))
                    && !matches!(value.source, SettingSource::Implied(_))
            })
            .map(|(name, _)| name.as_str())
            .collect()
    }

    /// Changes the value of each setting that names a file.
    pub fn map_files(&mut self, change: impl Fn(&str) -> String) {
        let all = self.values_by_role.values_mut().flatten();
        for (_, value) in all.filter(|(name, _)| self.catalogue.has_mark::<InputFileMark>(name)) {
            value.text = change(&value.text);
        }
    }

    /// Resolves against `base` each relative directory that was given in place of a URL.
    pub fn anchor_directories(&mut self, base: &Path) {
        for (name, value) in self.values_by_role.values_mut().flatten() {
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
    pub fn unapplied(
        &self,
        role: Role,
        running: impl Fn(&str) -> Option<String>,
    ) -> Vec<SettingFinding> {
        self.of(role)
            .iter()
            .filter(|(name, value)| running(name).as_ref() != Some(&value.text))
            .map(|(name, value)| {
                finding(
                    &self.catalogue,
                    name,
                    value,
                    SettingProblem::Running { role },
                )
            })
            .collect()
    }

    /// Reports a setting of a role, if it was given.
    fn report(&mut self, role: Role, name: &str, problem: SettingProblem) {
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
            .values_by_role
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
                SettingProblem::NoEffect { why },
            ));
            return;
        };

        for (name, text) in entries {
            let roles = catalogue.roles(&name);
            let problem = if roles.contains(&Role::Node) {
                if !is_per_node(catalogue, &name) {
                    continue;
                }
                SettingProblem::NoEffect {
                    why: SET_BY_REGISTRY,
                }
            } else if roles.is_empty() {
                // Libraries read variables too, which are not settings.
                if name.starts_with("RUST_") {
                    continue;
                }
                unknown(catalogue, &name)
            } else {
                SettingProblem::OtherRole { roles }
            };

            let source = SettingSource::NodeEnv;
            self.findings.push(finding(
                catalogue,
                &name,
                &SettingValue::new(text, source),
                problem,
            ));
        }
    }

    /// Removes what the launcher cannot apply, and reports each value that then reaches no role.
    fn drop_inapplicable(&mut self, sources: &SettingSources, launcher: Launcher) {
        let catalogue = &sources.catalogue;
        let other_than_nodes = self
            .values_by_role
            .iter_mut()
            .filter(|(role, _)| **role != Role::Node);
        for (role, values) in other_than_nodes {
            values.retain(|name, _| launcher.why_unused(catalogue, *role, name).is_none());
        }

        let mut reported = BTreeSet::new();
        for role in [Role::Registry, Role::Gateway, Role::Launcher, Role::Node] {
            for (name, value) in sources.values_for(role) {
                let is_applied = if value.source.is_for_one_role() {
                    self.of(role).contains_key(&name)
                } else {
                    self.values_by_role
                        .values()
                        .any(|values| values.contains_key(&name))
                };
                let is_foreign = value.source == SettingSource::Variable
                    && catalogue.has_mark::<ForeignVariableMark>(&name);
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
                self.findings.push(finding(
                    catalogue,
                    &name,
                    &value,
                    SettingProblem::NoEffect { why },
                ));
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
            if self.catalogue.has_mark::<InputFileMark>(name) && is_pipe(value.text.as_ref()) {
                let why = "is a pipe, which only one process can read, and none after a restart; save it to a file";
                let is_fatal =
                    role == Role::Node || launcher == Launcher::Compose || found.contains_key(name);
                found.insert(
                    name.clone(),
                    SettingFinding {
                        is_fatal,
                        ..finding(
                            &self.catalogue,
                            name,
                            value,
                            SettingProblem::Partial { why },
                        )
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
                self.report(Role::Gateway, name, SettingProblem::Partial { why });
            }

            let why = "the gateway cannot call such nodes; set RPC_TOKEN_FILE too";
            for name in ["RPC_JWT_SECRET_FILE", "RPC_JWT_PUBLIC_KEY_FILE"] {
                self.report(Role::Node, name, SettingProblem::NoEffect { why });
            }

            let why = "the gateway sends it to nodes that ask for none; set it for all roles";
            self.report(
                Role::Gateway,
                "RPC_TOKEN_FILE",
                SettingProblem::NoEffect { why },
            );
        } else if !has_gateway_credential {
            let why = "protects the nodes, but the gateway lets everybody through; set GATEWAY_TOKEN_FILE too";
            self.report(
                Role::Node,
                "RPC_TOKEN_FILE",
                SettingProblem::Partial { why },
            );
        }

        let is_local = self
            .text(Role::Registry, "BIND_ADDR")
            .is_none_or(|address| address.starts_with("127.") || address == "::1");
        if launcher == Launcher::Processes && !is_local && !has(self, Role::Node, "TLS_CERT_FILE") {
            let why = "is the gateway's certificate; the nodes' own ports on BIND_ADDR serve plain HTTP, so firewall them";
            self.report(
                Role::Gateway,
                "TLS_CERT_FILE",
                SettingProblem::Partial { why },
            );
        }

        if launcher == Launcher::Compose {
            let why = "limits the nodes that the registry starts, but not node1 to node4 of the Compose file";
            self.report(Role::Registry, "NODE_CPUS", SettingProblem::Partial { why });
        }

        if has(self, Role::Registry, "GENESIS_TEMPLATE_FILE") {
            let why = "a genesis template has its own, in axolotl.timing";
            for name in ["EMPTY_BLOCK_INTERVAL", "MIN_BLOCK_INTERVAL"] {
                self.report(Role::Registry, name, SettingProblem::NoEffect { why });
            }
        }

        if !has(self, Role::Node, "KEY_PASSWORD_FILE") {
            let why = "encrypts the authority key only; for the nodes' keys, set it under [node] or in NODE_ENV";
            self.report(
                Role::Registry,
                "KEY_PASSWORD_FILE",
                SettingProblem::Partial { why },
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
                .filter(|(_, value)| !matches!(value.source, SettingSource::Implied(_)));
            flat.extend(given.map(|(name, value)| (name.clone(), value.text.clone())));
        }

        let mut node_env_pairs = Vec::new();
        for (name, value) in self.of(Role::Node) {
            // Keep input files out of NODE_ENV unless the user put them there: Compose mounts only
            // the files that its own variables name.
            let belongs_in_node_env = value.source == SettingSource::NodeEnv
                || (value.source.is_for_one_role()
                    && !self.catalogue.has_mark::<InputFileMark>(name));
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
        let sources = SettingSources::new(
            self.catalogue.clone(),
            flat.iter().map(|(name, text)| (name.into(), text.into())),
        );
        let replanned = Self::new(&sources, Launcher::Compose);
        for role in Role::SERVICES {
            let lost = self.unapplied(role, |name| replanned.text(role, name).map(str::to_owned));
            let why =
                "with --docker, roles share one value of it; nodes cannot have files of their own";
            self.findings
                .extend(lost.into_iter().map(|lost| SettingFinding {
                    problem: SettingProblem::NoEffect { why },
                    ..lost
                }));
        }
        flat
    }
}

const SET_BY_REGISTRY: &str = "the registry sets it for each node";

/// Returns a finding. It is fatal if a security setting, even a misspelt one, has no effect at all.
fn finding(
    catalogue: &SettingsCatalogue,
    name: &str,
    value: &SettingValue,
    problem: SettingProblem,
) -> SettingFinding {
    let intended_name = match &problem {
        SettingProblem::Unknown {
            nearest: Some(nearest),
        } => nearest,
        _ => name,
    };
    SettingFinding {
        setting_name: name.to_owned(),
        source: value.source.clone(),
        is_fatal: catalogue.has_mark::<SecurityMark>(intended_name)
            && !matches!(problem, SettingProblem::Partial { .. }),
        problem,
    }
}
