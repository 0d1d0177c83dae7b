//! The settings that a command was given, and their faults.

pub(crate) mod entries;

use std::{collections::BTreeSet, path::Path};

use anyhow::bail;
use axolotl_client::output::{self, Usage};
use axolotl_registry_server::config::NodeSettings;
use axolotl_settings::{
    Finding, Role, Service, Source, Sources, Value, Values, file_modes::ExposedFile, marks::Input,
    path::is_pipe, plan,
};

/// The settings of this process, and what only the whole program knows about them.
#[derive(Clone, Debug)]
pub struct Settings {
    /// What was given.
    pub sources: Sources,
    /// Returns what a role would find in these values at its start.
    pub validate: fn(Role, &Values, &Sources) -> Validation,
}

/// What a role finds in its values, one line each.
#[derive(Debug, Default)]
pub struct Validation {
    /// What stops its start.
    pub faults: Vec<String>,
    /// What it logs, if it starts.
    pub warnings: Vec<String>,
    /// Its secret files that other users can read or write.
    pub exposed_files: BTreeSet<ExposedFile>,
}

impl Validation {
    /// Reads the values as the start of this service does.
    pub fn of<S: Service>(values: &Values, sources: &Sources) -> Self {
        match S::read(values, sources) {
            Ok(config) => Self {
                faults: Vec::new(),
                warnings: S::warnings(&config),
                exposed_files: S::exposed_files(&config, values),
            },
            Err(faults) => Self {
                faults: faults.lines,
                warnings: Vec::new(),
                exposed_files: ExposedFile::among(values).collect(),
            },
        }
    }
}

impl Settings {
    /// Checks what a service that is started by itself was given besides its own values. Returns the settings that it cannot use,
    /// and the faults of those that it passes to its nodes.
    pub fn surroundings(&self, role: Role, values: &Values) -> (Vec<Finding>, Vec<String>) {
        let (sources, catalogue) = (&self.sources, &self.sources.catalogue);
        let starts_nodes = values
            .get("RUNTIME")
            .is_some_and(|runtime| !runtime.text.trim().eq_ignore_ascii_case("none"));
        let mut of_nodes = NodeSettings::values(sources);
        // Nodes may run another release, or see other files, which is what NODE_ENV is for.
        of_nodes.retain(|name, value| {
            starts_nodes
                && value.source != Source::NodeEnv
                && (values.get(name) != Some(value) || name == "OTEL_TRACES_SAMPLER_ARG")
        });
        let mut findings = sources.unknown_keys();
        findings.extend(
            values
                .iter()
                .chain(&of_nodes)
                .filter_map(|(name, value)| value.finding(name)),
        );
        findings.extend(entries::ineffective(&[values, &of_nodes]));
        if !sources.is_in_compose {
            findings.extend(sources.misspelt());
            findings.extend(sources.strays(|name| {
                catalogue.has(role, name) || (starts_nodes && plan::nodes_inherit(catalogue, name))
            }));
        }
        let faults = starts_nodes.then(|| self.launched_faults(Role::Node, &of_nodes));
        (findings, faults.unwrap_or_default())
    }

    /// Returns the faults of a role that a launcher starts, under the role's name.
    pub fn launched_faults(&self, role: Role, values: &Values) -> Vec<String> {
        let mut values = values.clone();
        // The registry creates some files, NODE_ENV may name one that only a node can see, and a pipe must stay unread.
        values.retain(|name, value| {
            let (input, path) = (
                self.sources.catalogue.mark::<Input>(name),
                Path::new(&value.text),
            );
            let is_elsewhere = input == Some(Input::OrCreated) || value.source == Source::NodeEnv;
            input.is_none() || !(is_pipe(path) || is_elsewhere && !path.exists())
        });
        if role == Role::Node {
            values.insert(
                "REGISTRY_URL".to_owned(),
                Value::new("http://registry", Source::Implied("the launcher")),
            );
        }
        let faults = (self.validate)(role, &values, &self.sources)
            .faults
            .into_iter();
        faults.map(|fault| format!("{role}: {fault}")).collect()
    }
}

/// Prints findings that are warnings.
///
/// # Errors
/// Lists the other findings, and these faults.
pub fn report(findings: &[Finding], mut faults: Vec<String>) -> anyhow::Result<()> {
    for finding in findings {
        match finding.is_fatal {
            true => faults.push(finding.to_string()),
            false => output::note(&format!("warning: {finding}")),
        }
    }
    if !faults.is_empty() {
        bail!(Usage(format!(
            "invalid settings:\n  {}",
            faults.join("\n  ")
        )));
    }
    Ok(())
}
