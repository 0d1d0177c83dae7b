//! Validates the settings that a command was given, and reports their faults.

pub(crate) mod entries;

use std::{collections::BTreeSet, path::Path};

use anyhow::bail;
use axolotl_client::output::{self, UsageError};
use axolotl_registry_server::config::NodeSettings;
use axolotl_settings::{
    Role, Service, SettingFinding, SettingSource, SettingSources, SettingValue, Values,
    file_modes::ExposedCredentialFile, marks::InputFileMark, path::is_pipe, plan,
};

/// The settings of this process, with a validation function that only the main program can supply,
/// because it knows every role.
#[derive(Clone, Debug)]
pub struct ProcessSettings {
    /// The flags, variables and files that the process was given.
    pub sources: SettingSources,
    /// Returns the faults and warnings that a role would report if it started with these values.
    pub validate_role: fn(Role, &Values, &SettingSources) -> SettingsValidation,
}

/// The result of validating a role's settings. Each fault or warning is one line.
#[derive(Debug, Default)]
pub struct SettingsValidation {
    /// The faults that keep the role from starting.
    pub faults: Vec<String>,
    /// What the operator has yet to choose. The role starts all the same.
    pub missing_choices: Vec<String>,
    /// The warnings that the role logs if it starts.
    pub warnings: Vec<String>,
    /// The role's secret files that other users can read or write.
    pub exposed_secret_files: BTreeSet<ExposedCredentialFile>,
}

impl SettingsValidation {
    /// Validates the values as the service `S` does when it starts.
    pub fn of<S: Service>(values: &Values, sources: &SettingSources) -> Self {
        match S::read(values, sources) {
            Ok(config) => Self {
                faults: Vec::new(),
                missing_choices: S::missing_choices(&config),
                warnings: S::warnings(&config),
                exposed_secret_files: S::exposed_files(&config, values),
            },
            Err(faults) => Self {
                faults: faults.lines,
                missing_choices: Vec::new(),
                warnings: Vec::new(),
                exposed_secret_files: ExposedCredentialFile::among(values).collect(),
            },
        }
    }
}

impl ProcessSettings {
    /// Checks the settings that a directly started service was given, beyond the values that it
    /// validates itself.
    ///
    /// Returns findings about the settings that the service cannot use, and the faults in the
    /// settings that it passes to its nodes.
    pub fn check_other_settings(
        &self,
        role: Role,
        values: &Values,
    ) -> (Vec<SettingFinding>, Vec<String>) {
        let sources = &self.sources;
        let catalogue = &sources.catalogue;
        let starts_nodes = values
            .get("RUNTIME")
            .is_some_and(|runtime| !runtime.text.trim().eq_ignore_ascii_case("none"));

        // Skip what `NODE_ENV` sets: it is meant for nodes that run another release or see other
        // files, which this process cannot check.
        let mut node_values = NodeSettings::values(sources);
        node_values.retain(|name, value| {
            starts_nodes
                && value.source != SettingSource::NodeEnv
                && (values.get(name) != Some(value) || name == "OTEL_TRACES_SAMPLER_ARG")
        });

        let mut findings = sources.unknown_keys();
        findings.extend(
            values
                .iter()
                .chain(&node_values)
                .filter_map(|(name, value)| value.finding(name)),
        );
        findings.extend(entries::ineffective(&[values, &node_values]));
        if !sources.is_in_compose {
            findings.extend(sources.misspelt());
            findings.extend(sources.other_role_findings(|name| {
                catalogue.has(role, name) || (starts_nodes && plan::nodes_inherit(catalogue, name))
            }));
        }

        let faults = starts_nodes.then(|| self.launched_faults(Role::Node, &node_values));
        (findings, faults.unwrap_or_default())
    }

    /// Returns the faults in the settings of a role that a launcher starts, each prefixed with the
    /// role's name.
    pub fn launched_faults(&self, role: Role, values: &Values) -> Vec<String> {
        let mut values = values.clone();

        // Skip the input files that cannot be checked here: the registry creates some later,
        // `NODE_ENV` may name a file that only a node can see, and a pipe can be read only once.
        values.retain(|name, value| {
            let Some(input) = self.sources.catalogue.mark::<InputFileMark>(name) else {
                return true;
            };

            let path = Path::new(&value.text);
            let may_be_absent =
                input == InputFileMark::OrCreated || value.source == SettingSource::NodeEnv;
            let is_uncheckable = is_pipe(path) || (may_be_absent && !path.exists());
            !is_uncheckable
        });

        // The launcher gives each node the registry's URL, so a placeholder stands in for it.
        if role == Role::Node {
            values.insert(
                "REGISTRY_URL".to_owned(),
                SettingValue::new("http://registry", SettingSource::Implied("the launcher")),
            );
        }

        let validation = (self.validate_role)(role, &values, &self.sources);
        validation
            .faults
            .into_iter()
            .map(|fault| format!("{role}: {fault}"))
            .collect()
    }
}

/// Prints the findings that are not fatal as warnings.
///
/// # Errors
/// When there are `faults` or fatal findings. The error lists them all.
pub fn report(findings: &[SettingFinding], mut faults: Vec<String>) -> anyhow::Result<()> {
    for finding in findings {
        if finding.is_fatal {
            faults.push(finding.to_string());
        } else {
            output::note(&format!("warning: {finding}"));
        }
    }

    if !faults.is_empty() {
        bail!(UsageError(format!(
            "invalid settings:\n  {}",
            faults.join("\n  ")
        )));
    }
    Ok(())
}
