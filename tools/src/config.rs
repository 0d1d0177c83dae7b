//! `axolotl config`: the settings that a chain would run with, and what is wrong with them.

mod stage;

use std::{collections::BTreeMap, process::ExitCode};

use axolotl_client::{options::OutputArgs, output, table};
use axolotl_settings::{
    Launcher, Role, SettingFinding, Values, file_modes::ExposedCredentialFile, plan,
};
use clap::{Args, Subcommand};
use serde_json::json;

pub use self::stage::StageArgs;
use crate::{
    local::SiteArgs,
    settings::{ProcessSettings, SettingsValidation, report},
    up,
};

/// What can be done with settings.
#[derive(Subcommand, Clone, Debug)]
pub enum ConfigCommand {
    /// Show the effective settings and their sources. Secrets are hidden.
    #[command(after_help = "Examples:
  axolotl config show                       # what `axolotl up` would run with
  axolotl config show --role node --all --config node.toml")]
    Show {
        /// Whose settings.
        #[command(flatten)]
        scope: ScopeArgs,
        /// Include the settings that have their default.
        #[arg(long)]
        all: bool,
    },
    /// Check the settings without starting anything; exits 2 if a start would be refused.
    #[command(after_help = "Example:
  axolotl config check --config chain.toml --docker")]
    Check(ScopeArgs),
    /// Check the settings of the Compose file, and copy the files that they name into its volumes.
    #[command(hide = true)]
    Stage(StageArgs),
}

/// Whose settings are meant.
#[derive(Args, Clone, Debug)]
pub struct ScopeArgs {
    /// One service that you start yourself, instead of the chain of `axolotl up`.
    #[arg(long, conflicts_with = "docker")]
    role: Option<Role>,
    #[command(flatten)]
    site: SiteArgs,
    #[command(flatten)]
    output: OutputArgs,
}

impl ConfigCommand {
    /// Returns the chain whose remembered settings apply, or `None` if the command is not about a
    /// chain of `axolotl up`.
    pub fn site(&self) -> Option<&SiteArgs> {
        match self {
            Self::Show { scope, .. } | Self::Check(scope) => {
                scope.role.is_none().then_some(&scope.site)
            }
            Self::Stage(_) => None,
        }
    }
}

/// The values of each role, and the findings about settings that do not reach their service.
type ResolvedSettings = (BTreeMap<Role, Values>, Vec<SettingFinding>);

impl ScopeArgs {
    fn resolve(&self, settings: &ProcessSettings) -> anyhow::Result<ResolvedSettings> {
        let sources = &settings.sources;
        let Some(role) = self.role else {
            let mut plan = self.site.plan(settings)?;
            if self.site.launcher() == Launcher::Compose {
                plan.flatten();
            }
            let roles = [Role::Launcher].into_iter().chain(Role::SERVICES);
            let values = roles.map(|role| (role, plan.of(role).clone())).collect();
            return Ok((values, plan.findings));
        };

        let values = plan::of_service(sources, role);
        let (findings, _) = settings.check_other_settings(role, &values);
        Ok(([(role, values)].into(), findings))
    }
}

/// Runs a command on settings.
///
/// # Errors
/// When a start would be refused.
pub fn run(command: &ConfigCommand, settings: &ProcessSettings) -> anyhow::Result<ExitCode> {
    match command {
        ConfigCommand::Show { scope, all } => show(scope, *all, settings)?,
        ConfigCommand::Check(scope) => check(scope, settings)?,
        ConfigCommand::Stage(args) => stage::run(args, settings)?,
    }
    Ok(ExitCode::SUCCESS)
}

fn show(
    scope: &ScopeArgs,
    include_defaults: bool,
    settings: &ProcessSettings,
) -> anyhow::Result<()> {
    let (values, findings) = scope.resolve(settings)?;
    let catalogue = &settings.sources.catalogue;

    let mut rows = Vec::new();
    for (role, values) in &values {
        for (name, default) in catalogue.settings_of(*role) {
            let (value, source) = match values.get(name) {
                Some(value) => (
                    Some(catalogue.redacted(name, &value.text)),
                    value.source.to_string(),
                ),
                None if !include_defaults => continue,
                None if scope.role.is_none()
                    && scope
                        .site
                        .launcher()
                        .overrides_setting(catalogue, *role, name) =>
                {
                    (None, "set by up".to_owned())
                }
                None => (default.map(str::to_owned), "default".to_owned()),
            };
            rows.push((role.name(), name, value, source));
        }
    }

    if scope.output.json {
        let entries: Vec<_> = rows
            .into_iter()
            .map(|(role, name, value, source)| {
                json!({ "role": role, "name": name, "value": value, "source": source })
            })
            .collect();
        output::print_json(&json!({ "settings": entries }))?;
    } else if rows.is_empty() {
        output::print("Every setting has its default; --all lists them.\n")?;
    } else {
        let cells = |(role, name, value, source): (&str, &str, Option<String>, String)| {
            [
                role.to_owned(),
                name.to_owned(),
                value.unwrap_or("-".to_owned()),
                source,
            ]
            .map(table::plain)
        };
        let rows: Vec<_> = rows.into_iter().map(cells).collect();
        output::print(&table::render(
            ["ROLE", "SETTING", "VALUE", "SOURCE"],
            &rows,
            false,
        ))?;
    }

    report(&findings, Vec::new())
}

fn check(scope: &ScopeArgs, settings: &ProcessSettings) -> anyhow::Result<()> {
    let (values, mut findings) = scope.resolve(settings)?;
    if let Some(registry_values) = values.get(&Role::Registry) {
        findings.extend(crate::backup::stored::missing_credentials_warning(
            registry_values,
            &settings.sources,
        ));
    }

    let SettingsValidation {
        mut faults,
        mut warnings,
        exposed_secret_files: exposed_files,
        missing_choices,
    } = match scope.role {
        Some(role) => {
            let mut validation = (settings.validate_role)(role, &values[&role], &settings.sources);
            let (_, surrounding_faults) = settings.check_other_settings(role, &values[&role]);
            validation.faults.extend(surrounding_faults);
            validation
        }
        None => {
            let plan = scope.site.plan(settings)?;
            let mut faults = up::check::faults(settings, &scope.site, &plan, None)?;
            let template = up::check::template(settings, &scope.site, &plan);
            faults.extend(
                template
                    .err()
                    .map(|why| format!("GENESIS_TEMPLATE_FILE: {why:#}")),
            );

            // No warning is needed here: the plan's findings already report a gateway that is more
            // open than its nodes.
            let warnings = Vec::new();
            SettingsValidation {
                faults,
                missing_choices: up::check::missing_choices(settings, &scope.site, &plan)?,
                warnings,
                exposed_secret_files: values
                    .values()
                    .flat_map(ExposedCredentialFile::among)
                    .collect(),
            }
        }
    };
    faults.extend(missing_choices);

    // A service refuses to start with a file that others can write.
    for file in exposed_files {
        if file.is_writable_by_others {
            faults.push(file.to_string());
        } else {
            warnings.push(file.to_string());
        }
    }

    if scope.output.json {
        let texts = |is_fatal| {
            findings
                .iter()
                .filter(move |finding| finding.is_fatal == is_fatal)
                .map(ToString::to_string)
        };
        let errors: Vec<String> = faults.iter().cloned().chain(texts(true)).collect();
        let warnings: Vec<String> = warnings.iter().cloned().chain(texts(false)).collect();
        output::print_json(
            &json!({ "valid": errors.is_empty(), "errors": errors, "warnings": warnings }),
        )?;
    }

    for warning in &warnings {
        output::note(&format!("warning: {warning}"));
    }
    report(&findings, faults)?;
    if !scope.output.json {
        output::print("The settings are valid.\n")?;
    }
    Ok(())
}
