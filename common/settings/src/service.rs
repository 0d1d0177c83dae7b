//! Turns the values of a role into its configuration. Starting a service and
//! `axolotl config check` both use this code.

use std::{
    collections::BTreeSet,
    error::Error,
    ffi::{OsStr, OsString},
    path::Path,
};

use axolotl_userfile::value::list;
use clap::{Arg, Args, Command};

use crate::{
    catalogue::{Role, SettingsCatalogue, command_of, is_path, variable_of},
    faults::ConfigurationFaults,
    file_modes::ExposedCredentialFile,
    line::RawCommandLine,
    marks::{NonEmptyMark, SecurityMark},
    plan,
    sources::{SettingSource, SettingSources, SettingValue, Values},
};

/// The declared settings of a role.
pub trait Service: Args {
    const ROLE: Role;
    /// What the role runs with.
    type Config;

    /// Checks how the values fit together, and reads the files that they name. Returns `None` only
    /// after adding a fault.
    fn validate(
        self,
        sources: &SettingSources,
        faults: &mut ConfigurationFaults,
    ) -> Option<Self::Config>;

    /// Returns what is unsafe about a valid configuration, for `config check` and the log.
    fn warnings(_config: &Self::Config) -> Vec<String> {
        Vec::new()
    }

    /// Returns what the operator has yet to choose. That fails `config check`, but no start.
    fn missing_choices(_config: &Self::Config) -> Vec<String> {
        Vec::new()
    }

    /// Returns the secret files that the role reads by default, each with the setting that could
    /// name it.
    fn default_secret_files(_config: &Self::Config) -> Vec<(&'static str, &Path)> {
        Vec::new()
    }

    /// Returns the secret files of a valid configuration that other users can read or write.
    fn exposed_files(config: &Self::Config, values: &Values) -> BTreeSet<ExposedCredentialFile> {
        let by_default = Self::default_secret_files(config)
            .into_iter()
            .filter(|(setting, _)| !values.contains_key(*setting))
            .filter_map(|(setting, path)| ExposedCredentialFile::find(setting, path));
        ExposedCredentialFile::among(values)
            .chain(by_default)
            .collect()
    }

    /// Returns the configuration for exactly these values.
    ///
    /// # Errors
    /// Lists every fault.
    fn read(
        values: &Values,
        sources: &SettingSources,
    ) -> Result<Self::Config, ConfigurationFaults> {
        ConfigurationFaults::collect(|faults| {
            let command = with_values(command_of::<Self>(), values, sources, faults);
            let args = command
                .try_get_matches_from(["axolotl"])
                .and_then(|matches| Self::from_arg_matches(&matches));
            faults
                .check(Self::ROLE.name(), args)?
                .validate(sources, faults)
        })
    }

    /// Returns the configuration for these flags alone, for a service inside another program.
    ///
    /// # Errors
    /// Lists every fault.
    fn from_flags(flags: &[&str]) -> Result<Self::Config, ConfigurationFaults> {
        let command = command_of::<Self>();
        let arguments = ["axolotl"].iter().chain(flags).map(OsString::from);
        let line = RawCommandLine::of_service(&command, arguments.collect())
            .map_err(ConfigurationFaults::one)?;
        if !line.unknown_flag_messages.is_empty() {
            return Err(ConfigurationFaults::one(
                line.unknown_flag_messages.join("\n"),
            ));
        }

        let sources = SettingSources::new(SettingsCatalogue::new(&[(Self::ROLE, &command)]), [])
            .with_flags(line.setting_flags);
        Self::read(&plan::of_service(&sources, Self::ROLE), &sources)
    }
}

/// Makes each valid value the default of its argument, and adds the faults of the others.
fn with_values(
    command: Command,
    values: &Values,
    sources: &SettingSources,
    faults: &mut ConfigurationFaults,
) -> Command {
    command.mut_args(|argument| {
        let value = variable_of(&argument).and_then(|name| values.get(name));
        let items = value.map(|value| valid_items(&argument, value, sources, faults));
        with_default(argument.env(None), items.unwrap_or_default())
    })
}

/// Makes `items` the default of an argument, so that its flag still overrides them. Does nothing if
/// there are no items.
pub(crate) fn with_default(argument: Arg, items: Vec<OsString>) -> Arg {
    if items.is_empty() {
        return argument;
    }

    // clap needs `'static` values. The leak is harmless, because a process reads its settings a few
    // times at most.
    let items = items
        .into_iter()
        .map(|item| &*Box::leak(item.into_boxed_os_str()));
    argument
        .default_values(items)
        .hide_default_value(true)
        .required(false)
}

/// Splits a value into items if the argument takes a list, and returns the items that the
/// argument's parser accepts. Adds a fault for each other item.
pub(crate) fn valid_items(
    argument: &Arg,
    value: &SettingValue,
    sources: &SettingSources,
    faults: &mut ConfigurationFaults,
) -> Vec<OsString> {
    let name = variable_of(argument).unwrap_or_default();
    let text = value.text.as_str();
    let is_optional = argument.get_default_values().is_empty();

    let is_empty_flag = text.is_empty() && value.source == SettingSource::Flag;
    if is_empty_flag && argument.get::<NonEmptyMark>().is_some() {
        faults.invalid(name, text, "it is empty; name a file, or omit the flag");
    }

    // A value of only whitespace counts as unset, except for a security setting.
    let is_blank = text.trim().is_empty() && argument.get::<SecurityMark>().is_none();
    let mut items: Vec<OsString> = match argument.get_value_delimiter() {
        Some(_) => list(text).map(Into::into).collect(),
        None if is_optional && (text.is_empty() || is_blank) => Vec::new(),
        None if is_path(argument) => vec![sources.original_bytes(name, text)],
        None => vec![text.trim().into()],
    };

    items.retain(|item| {
        let Some(why) = refusal(argument, item) else {
            return true;
        };

        let item = item.to_string_lossy();
        let shown = sources.catalogue.redacted(name, &item);
        if text.is_empty() {
            faults.invalid(name, shown, "it is empty; omit it to use the default");
        } else if shown == item {
            faults.invalid(name, shown, why);
        } else {
            // The value is secret, and the parser's error may quote it. Hide the parts that can
            // hold credentials.
            let parts = list(&item).filter(|part| part.contains('@'));
            faults.invalid(
                name,
                &shown,
                parts.fold(why, |why, part| why.replace(part, &shown)),
            );
        }
        false
    });
    items
}

/// Returns why the parser of an argument refuses a value, or `None` if it accepts the value.
pub(crate) fn refusal(argument: &Arg, value: &OsStr) -> Option<String> {
    // clap runs a parser only as part of a command, so build a command with just this parser.
    let sole_argument = Arg::new("value")
        .value_parser(argument.get_value_parser().clone())
        .ignore_case(true);
    let parsed = Command::new("axolotl")
        .arg(sole_argument)
        .try_get_matches_from(["axolotl".as_ref(), "--".as_ref(), value]);

    let error = parsed.err()?;
    Some(
        error
            .source()
            .map_or_else(|| error.kind().to_string(), ToString::to_string),
    )
}
