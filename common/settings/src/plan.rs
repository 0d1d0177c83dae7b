//! What each role gets when one launcher starts a whole chain from one set of settings.
//!
//! Every setting that was given either arrives or yields a [`Finding`].

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    catalogue::{Catalogue, OF_COMPOSE, Role, is_input_file, is_security},
    finding::{Finding, Problem},
    node_env,
    sources::{Source, Sources, Value, Values, unknown},
};

/// What starts a chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Launcher {
    /// `axolotl up`, with processes.
    Processes,
    /// The Compose file, also through `axolotl up --docker`.
    Compose,
}

/// Settings that the registry chooses for each of its nodes.
const PER_NODE: [&str; 13] = [
    "ADVERTISE_ADDR",
    "BIND_ADDR",
    "DATA_DIR",
    "DISK_FULL_EXIT_CODE",
    "END_MESSAGE_FILE",
    "HTTP_PORT",
    "IS_LEADER",
    "JOIN_TOKEN_FILE",
    "NODE_ID",
    "PORT",
    "REGISTRY_URL",
    "ROLE",
    "RPC_PORT",
];
/// Settings that nodes get only from `[node]` or `NODE_ENV`. Given to all, a certificate is the gateway's, a password the
/// authority key's, and the others describe one machine.
const NODES_ON_REQUEST: [&str; 6] = [
    "BOOTSTRAP_PEERS",
    "GENESIS_FILE",
    "KEY_PASSWORD_FILE",
    "TLS_CERT_FILE",
    "TLS_KEY_FILE",
    "ZONE",
];
/// Settings of the registry's Docker runtime, besides `DOCKER_*`.
const OF_DOCKER: [&str; 3] = ["GENESIS_TIMEOUT", "PORT_START", "RPC_PORT_START"];
/// Settings of its process runtime.
const OF_PROCESSES: [&str; 4] = [
    "HTTP_PORT_BASE",
    "P2P_PORT_BASE",
    "PROCESS_NODE_MEMORY",
    "RPC_PORT_BASE",
];
/// Variables that are usually meant for Docker's own client.
pub const OF_DOCKER_CLIENT: [&str; 2] = ["DOCKER_CERT_PATH", "DOCKER_HOST"];

/// Whether nodes that a registry starts get a setting that was given to all roles.
pub fn nodes_inherit(name: &str) -> bool {
    !PER_NODE.contains(&name) && !NODES_ON_REQUEST.contains(&name)
}

impl Launcher {
    /// Whether the launcher chooses the value of a role's setting, or has no use for it.
    pub fn decides(self, role: Role, name: &str) -> bool {
        match role {
            Role::Node => PER_NODE.contains(&name),
            _ => self.obstacle(role, name).is_some(),
        }
    }

    /// Returns why a role cannot be given a setting.
    fn obstacle(self, role: Role, name: &str) -> Option<&'static str> {
        let is_of_docker =
            name.starts_with("DOCKER_") || OF_DOCKER.contains(&name) || OF_COMPOSE.contains(&name);
        Some(match (self, role, name) {
            (_, Role::Registry, "PORT") => "the registry's port is REGISTRY_PORT",
            (_, Role::Registry, "RUNTIME") => {
                "`axolotl up` runs processes, and `axolotl up --docker` containers"
            }
            (_, _, "DATA_DIR" | "NODES_DIR" | "GATEWAY_DATA_DIR") => {
                "the chain lives in AXOLOTL_HOME, or in volumes"
            }
            (_, _, "NODE_BINARY" | "REGISTRY_URL" | "GATEWAY_NODES")
            | (Self::Processes, _, "NODE_REGISTRY_URL") => "the chain uses its own",
            _ if name.starts_with("STORE_") || name == "REPLICA_URL" => {
                "replicas run on several machines, with `axolotl registry serve` or Helm"
            }
            _ if name.starts_with("KUBERNETES_") => "it applies on Kubernetes only",
            (Self::Processes, _, "GENESIS_NODES") => "use --nodes",
            (Self::Processes, ..) if is_of_docker => "it applies with --docker only",
            (Self::Compose, ..) if OF_PROCESSES.contains(&name) => "it applies to processes only",
            (Self::Compose, _, "BIND_ADDR" | "INSECURE_HTTP" | "TLS_PORT" | "TLS_BIND_ADDR") => {
                "the Compose file publishes its ports on 127.0.0.1; change that in an override file"
            }
            (
                Self::Compose,
                _,
                "AUTHORITY_COMMAND"
                | "AUTHORITY_PUBLIC_KEY"
                | "DOCKER_CERT_PATH"
                | "DOCKER_HOST"
                | "DOCKER_HOSTS"
                | "DOCKER_JOIN_VOLUME"
                | "DOCKER_NAME_PREFIX"
                | "JOIN_TOKEN_FILE"
                | "NODE_REGISTRY_URL",
            ) => {
                "the Compose file does not pass it on; set it for the registry in an override file"
            }
            _ => return None,
        })
    }
}

/// Returns the settings of the nodes that a registry starts.
pub fn of_nodes(catalogue: &Catalogue, sources: &Sources) -> Values {
    let mut values = Values::new();
    for (name, _) in catalogue
        .of(Role::Node)
        .filter(|(name, _)| !PER_NODE.contains(name))
    {
        let value = match nodes_inherit(name) {
            true => sources.get(Role::Node, name),
            false => sources.in_table(Role::Node, name),
        };
        values.extend(value.map(|value| (name.to_owned(), value)));
    }
    let entries = sources
        .get(Role::Registry, "NODE_ENV")
        .and_then(|list| node_env::parse(&list.text));
    for (name, text) in entries
        .into_iter()
        .flatten()
        .filter(|(name, _)| !PER_NODE.contains(&name.as_str()))
    {
        let source = Source::NodeEnv;
        values.insert(name, Value { text, source });
    }
    values
}

/// Returns the settings of a gateway whose nodes are configured by the same sources. A token for the whole chain protects the
/// gateway too, or it would let everybody through to the nodes.
pub fn of_gateway(catalogue: &Catalogue, sources: &Sources) -> Values {
    const TOKEN: &str = "RPC_TOKEN_FILE";
    const READ_TOKEN: &str = "READ_TOKEN_FILE";
    let mut values = sources.of(catalogue, Role::Gateway);
    // Without it the gateway could not ask the registry for the nodes.
    if let Some(Value { text, .. }) = sources.in_table(Role::Registry, READ_TOKEN) {
        let source = Source::Implied(READ_TOKEN);
        let implied = Value { text, source };
        values.entry(READ_TOKEN.to_owned()).or_insert(implied);
    }
    let Some(token) = of_nodes(catalogue, sources).remove(TOKEN) else {
        return values;
    };
    let has_own = ["GATEWAY_TOKEN_FILE", "GATEWAY_JWT_SECRET_FILE"]
        .iter()
        .any(|name| values.contains_key(*name));
    if !has_own && !token.source.is_for_one_role() {
        let (text, source) = (token.text.clone(), Source::Implied(TOKEN));
        values.insert("GATEWAY_TOKEN_FILE".to_owned(), Value { text, source });
    }
    values.entry(TOKEN.to_owned()).or_insert(token);
    values
}

/// Returns the settings of a service that is started by itself. Its variables are its own, and its settings file the chain's.
pub fn of_service(catalogue: &Catalogue, sources: &Sources, role: Role) -> Values {
    match role {
        Role::Gateway if !sources.is_variable("RPC_TOKEN_FILE") => of_gateway(catalogue, sources),
        role => sources.of(catalogue, role),
    }
}

/// The settings of each role of a chain.
#[derive(Clone, Debug, Default)]
pub struct Plan {
    values: BTreeMap<Role, Values>,
    /// What does not arrive.
    pub findings: Vec<Finding>,
}

impl Plan {
    /// Distributes the settings.
    pub fn new(catalogue: &Catalogue, sources: &Sources, launcher: Launcher) -> Self {
        let mut plan = Self {
            values: BTreeMap::from([
                (Role::Registry, sources.of(catalogue, Role::Registry)),
                (Role::Gateway, of_gateway(catalogue, sources)),
                (Role::Node, of_nodes(catalogue, sources)),
                (Role::Launcher, sources.of(catalogue, Role::Launcher)),
            ]),
            findings: [sources.unknown_keys(catalogue), sources.misspelt(catalogue)].concat(),
        };
        plan.check_node_env(catalogue);
        plan.drop_inapplicable(catalogue, sources, launcher);
        plan.check_combinations(launcher);
        plan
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

    /// Returns the names of the security settings that were given and arrive.
    pub fn protection(&self) -> BTreeSet<&str> {
        let all = self.values.values().flatten();
        all.filter(|(name, value)| is_security(name) && !matches!(value.source, Source::Implied(_)))
            .map(|(name, _)| name.as_str())
            .collect()
    }

    /// Changes the value of each setting that names a file.
    pub fn map_files(&mut self, change: impl Fn(&str) -> String) {
        let all = self.values.values_mut().flatten();
        for (_, value) in all.filter(|(name, _)| is_input_file(name)) {
            value.text = change(&value.text);
        }
    }

    /// Returns the settings that a process which runs already lacks; `running` returns its values.
    pub fn unapplied(&self, role: Role, running: impl Fn(&str) -> Option<String>) -> Vec<Finding> {
        let differing = self
            .of(role)
            .iter()
            .filter(|(name, value)| running(name).as_ref() != Some(&value.text));
        differing
            .map(|(name, value)| finding(name, value, Problem::Running { role }))
            .collect()
    }

    /// Reports a setting of a role, if it was given.
    fn report(&mut self, role: Role, name: &str, problem: Problem) {
        let found = self
            .of(role)
            .get(name)
            .map(|value| finding(name, value, problem));
        self.findings.extend(found);
    }

    /// Names the entries of `NODE_ENV` that no node reads. The others are among the nodes' settings.
    fn check_node_env(&mut self, catalogue: &Catalogue) {
        let Some(list) = self
            .values
            .get_mut(&Role::Registry)
            .and_then(|values| values.remove("NODE_ENV"))
        else {
            return;
        };
        let Some(entries) = node_env::parse(&list.text) else {
            let why = "it is not a list of KEY=VALUE, so it is taken for Node.js's variable";
            self.findings
                .push(finding("NODE_ENV", &list, Problem::NoEffect { why }));
            return;
        };
        for (name, text) in entries {
            let roles = catalogue.roles(&name);
            let problem = match roles.contains(&Role::Node) {
                true if PER_NODE.contains(&name.as_str()) => Problem::NoEffect {
                    why: SET_BY_REGISTRY,
                },
                true => continue,
                // Libraries have variables too.
                false if roles.is_empty() && name.starts_with("RUST_") => continue,
                false if roles.is_empty() => unknown(catalogue, &name),
                false => Problem::OtherRole { roles },
            };
            let source = Source::NodeEnv;
            self.findings
                .push(finding(&name, &Value { text, source }, problem));
        }
    }

    /// Removes what the launcher cannot apply, and reports each value that then reaches no role.
    fn drop_inapplicable(&mut self, catalogue: &Catalogue, sources: &Sources, launcher: Launcher) {
        for (role, values) in self
            .values
            .iter_mut()
            .filter(|(role, _)| **role != Role::Node)
        {
            values.retain(|name, _| launcher.obstacle(*role, name).is_none());
        }
        let mut reported = BTreeSet::new();
        for role in [Role::Registry, Role::Gateway, Role::Launcher, Role::Node] {
            for (name, value) in sources.of(catalogue, role) {
                let arrives = match value.source.is_for_one_role() {
                    true => self.of(role).contains_key(&name),
                    false => self
                        .values
                        .values()
                        .any(|values| values.contains_key(&name)),
                };
                let is_foreign =
                    value.source == Source::Variable && OF_DOCKER_CLIENT.contains(&name.as_str());
                if arrives || is_foreign || name == "NODE_ENV" || !reported.insert(name.clone()) {
                    continue;
                }
                let why = match role {
                    Role::Node if PER_NODE.contains(&name.as_str()) => SET_BY_REGISTRY,
                    Role::Node => "to give it to all nodes, put it under [node] or into NODE_ENV",
                    _ => launcher.obstacle(role, &name).unwrap_or_default(),
                };
                self.findings
                    .push(finding(&name, &value, Problem::NoEffect { why }));
            }
        }
    }

    /// Reports settings that arrive, and still do less than they say.
    fn check_combinations(&mut self, launcher: Launcher) {
        let has = |plan: &Self, role, name| plan.of(role).contains_key(name);
        let has_node_token = has(self, Role::Node, "RPC_TOKEN_FILE");
        if !has_node_token {
            let why =
                "protects the gateway, but each node's own port stays open; set RPC_TOKEN_FILE too";
            for name in [
                "GATEWAY_TOKEN_FILE",
                "GATEWAY_JWT_SECRET_FILE",
                "GATEWAY_METHODS",
            ] {
                self.report(Role::Gateway, name, Problem::Partial { why });
            }
            let why = "the gateway cannot call such nodes; set RPC_TOKEN_FILE too";
            self.report(Role::Node, "RPC_JWT_SECRET_FILE", Problem::NoEffect { why });
            let why = "the gateway sends it to nodes that ask for none; set it for all roles";
            self.report(Role::Gateway, "RPC_TOKEN_FILE", Problem::NoEffect { why });
        } else if !has(self, Role::Gateway, "GATEWAY_TOKEN_FILE")
            && !has(self, Role::Gateway, "GATEWAY_JWT_SECRET_FILE")
        {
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
        if self
            .of(Role::Registry)
            .contains_key("GENESIS_TEMPLATE_FILE")
        {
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

    /// Returns the plan as variables of the Compose file, which has one value for each name. What cannot be expressed in them is
    /// added to the findings.
    pub fn flatten(&mut self, catalogue: &Catalogue) -> BTreeMap<String, String> {
        let mut flat = BTreeMap::new();
        for role in [Role::Gateway, Role::Registry, Role::Launcher] {
            let given = self
                .of(role)
                .iter()
                .filter(|(_, value)| !matches!(value.source, Source::Implied(_)));
            flat.extend(given.map(|(name, value)| (name.clone(), value.text.clone())));
        }
        let mut listed = Vec::new();
        for (name, value) in self.of(Role::Node) {
            // Compose mounts only the files that its own variables name.
            let is_listed = value.source == Source::NodeEnv
                || (value.source.is_for_one_role() && !is_input_file(name));
            if is_listed {
                listed.push((name.as_str(), value.text.as_str()));
            } else if nodes_inherit(name) {
                flat.entry(name.clone())
                    .or_insert_with(|| value.text.clone());
            }
        }
        if !listed.is_empty() {
            flat.insert("NODE_ENV".to_owned(), node_env::join(listed));
        }
        let sources = Sources::new(flat.iter().map(|(name, text)| (name.into(), text.into())));
        let arrived = Self::new(catalogue, &sources, Launcher::Compose);
        for role in Role::SERVICES {
            let lost = self.unapplied(role, |name| arrived.text(role, name).map(str::to_owned));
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

fn finding(name: &str, value: &Value, problem: Problem) -> Finding {
    let like = match &problem {
        Problem::Unknown {
            nearest: Some(nearest),
        } => nearest,
        _ => name,
    };
    Finding {
        name: name.to_owned(),
        source: value.source.clone(),
        is_fatal: is_security(like) && !matches!(problem, Problem::Partial { .. }),
        problem,
    }
}
