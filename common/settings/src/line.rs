//! The command line as a source of settings.
//!
//! The command line is read twice. The first pass takes the values as plain text, because the
//! command line names the settings file and takes precedence over that file. The second pass uses
//! the declared parsers.

use std::{
    collections::BTreeMap,
    ffi::{OsStr, OsString},
    path::PathBuf,
};

use clap::{
    Arg, ArgMatches, Command,
    builder::{OsStringValueParser, Resettable, TypedValueParser},
    error::{ContextKind, ContextValue, ErrorKind},
    parser::ValueSource,
};

use crate::{
    catalogue::{Role, is_path, variable_of},
    faults::ConfigurationFaults,
    finding::SettingFinding,
    marks::AcceptsStdinMark,
    service::{refusal, valid_items, with_default},
    sources::{SettingSource, SettingSources},
};

/// A command line whose values are not parsed yet.
#[derive(Clone, Debug, Default)]
pub struct RawCommandLine {
    /// The subcommands, outermost first.
    pub subcommands: Vec<String>,
    /// The flags that are settings, by the names of their variables.
    pub setting_flags: BTreeMap<String, OsString>,
    /// One message for each flag that the service does not have.
    pub unknown_flag_messages: Vec<String>,
    /// The values of the path arguments that are not settings.
    path_arguments: Vec<String>,
    /// The settings that the command has.
    setting_names: Vec<String>,
}

impl RawCommandLine {
    /// Reads as much as possible of a client's command line, and ignores its errors. clap reports
    /// them later, when it parses with the command that [`Self::resolve`] returns.
    ///
    /// # Errors
    /// When the command line asks for help or the version.
    pub fn of_client(command: &Command, arguments: &[OsString]) -> Result<Self, clap::Error> {
        let matches = untyped(command.clone())
            .ignore_errors(true)
            .try_get_matches_from(arguments)?;
        let mut line = Self::default();
        line.record(command, &matches);
        Ok(line)
    }

    /// Reads the flags of a service. Unknown flags are collected, to be reported together with
    /// invalid values.
    ///
    /// # Errors
    /// When the command line asks for help, or has a fault other than an unknown flag.
    pub fn of_service(
        command: &Command,
        mut arguments: Vec<OsString>,
    ) -> Result<Self, clap::Error> {
        let mut line = Self::default();
        loop {
            match untyped(command.clone()).try_get_matches_from(&arguments) {
                Ok(matches) => {
                    line.record(command, &matches);
                    return Ok(line);
                }
                // clap stops at the first unknown flag, so remove that flag and parse again.
                Err(error) => {
                    let message = remove_unknown(&mut arguments, &error).ok_or(error)?;
                    line.unknown_flag_messages.push(message);
                }
            }
        }
    }

    /// Records the settings, flags and paths of a command and of its chosen subcommands.
    fn record(&mut self, command: &Command, matches: &ArgMatches) {
        let arguments_with_values = command
            .get_arguments()
            .filter(|argument| argument.get_action().takes_values());
        for argument in arguments_with_values {
            let id = argument.get_id().as_str();
            let variable = variable_of(argument);
            self.setting_names.extend(variable.map(str::to_owned));
            if matches.value_source(id) != Some(ValueSource::CommandLine) {
                continue;
            }

            let values: Vec<&OsStr> = matches.get_raw(id).into_iter().flatten().collect();
            if let Some(name) = variable {
                self.setting_flags
                    .insert(name.to_owned(), values.join(",".as_ref()));
            } else if is_path(argument) {
                self.path_arguments.extend(
                    values
                        .iter()
                        .filter_map(|path| Some(path.to_str()?.to_owned())),
                );
            }
        }

        if let Some((name, matches)) = matches.subcommand()
            && let Some(inner) = command.find_subcommand(name)
        {
            self.subcommands.push(name.to_owned());
            self.record(inner, matches);
        }
    }

    /// Returns a finding for each of the command's paths that is not expanded.
    pub fn findings(&self, sources: &SettingSources, role: Role) -> Vec<SettingFinding> {
        let flag_findings = self.path_arguments.iter().filter_map(|path| {
            let (_, problem) = sources.expand(path);
            Some(SettingFinding::of_path(path, SettingSource::Flag, problem?))
        });
        let setting_findings = self
            .setting_names
            .iter()
            .filter_map(|name| sources.get(role, name)?.finding(name));
        flag_findings.chain(setting_findings).collect()
    }

    /// Returns a client's command with the effective settings in place of its variables. Adds a
    /// fault for each invalid setting.
    pub fn resolve(
        &self,
        command: Command,
        sources: &SettingSources,
        role: Role,
        faults: &mut ConfigurationFaults,
    ) -> Command {
        map_args_along(command, &self.subcommands, &mut |argument| {
            let argument = with_setting(argument, sources, role, faults);
            if is_path(&argument) {
                return with_path_expansion(argument, sources.clone());
            }
            let takes_values = argument.get_action().takes_values();
            argument.ignore_case(takes_values)
        })
    }
}

/// Returns the command with arguments that take any text, and no variable.
fn untyped(command: Command) -> Command {
    let relax = |argument: Arg| {
        if !argument.get_action().takes_values() {
            return argument;
        }
        argument
            .value_parser(OsStringValueParser::new())
            .env(None)
            .requires(Resettable::Reset)
    };
    command.mut_args(relax).mut_subcommands(untyped)
}

/// Applies `change` to the arguments of a command and of the nested subcommands in `names`.
fn map_args_along(
    command: Command,
    names: &[String],
    change: &mut dyn FnMut(Arg) -> Arg,
) -> Command {
    let command = command.mut_args(&mut *change);
    match names.split_first() {
        Some((name, rest)) => {
            command.mut_subcommand(name, |inner| map_args_along(inner, rest, change))
        }
        None => command,
    }
}

/// Makes an argument use the effective value of its setting, whichever source that comes from.
fn with_setting(
    argument: Arg,
    sources: &SettingSources,
    role: Role,
    faults: &mut ConfigurationFaults,
) -> Arg {
    let Some(name) = variable_of(&argument) else {
        return argument;
    };
    let variable = sources.raw_variable(name);

    match sources.get(role, name) {
        Some(value) if value.source == SettingSource::Flag => argument,
        Some(value) => match valid_items(&argument, &value, sources, faults) {
            // If the variable already holds the value, let clap read it: unlike a default, a
            // variable counts for clap's `requires`.
            items if items.iter().eq(variable) && variable.is_some() => argument,
            items => with_default(argument.env(None), items),
        },
        // An empty variable for an argument with a default is a mistake in a script. Let clap see
        // the empty value, because the default could select another chain or directory.
        None if variable.is_some_and(|text| text.is_empty())
            && !argument.get_default_values().is_empty()
            && !sources.is_in_compose =>
        {
            argument
        }
        None => argument.env(None),
    }
}

/// Gives a path argument a parser that runs the declared one, and then expands `~` and `$NAME`.
fn with_path_expansion(argument: Arg, sources: SettingSources) -> Arg {
    let declared = argument.clone();
    argument.value_parser(OsStringValueParser::new().try_map(move |path| {
        match (refusal(&declared, &path), path.to_str()) {
            (Some(_), Some("")) => Err("the path is empty".to_owned()),
            (Some(why), _) => Err(why),
            (None, Some("-")) if declared.get::<AcceptsStdinMark>().is_none() => Err(
                "this cannot be standard input or output; specify a path, or ./- if that is its name".to_owned(),
            ),
            (None, Some(text)) => Ok(PathBuf::from(sources.expand(text).0)),
            (None, None) => Ok(path.into()),
        }
    }))
}

/// Removes the unknown flag that an error names, with its value. Returns the message for it.
fn remove_unknown(arguments: &mut Vec<OsString>, error: &clap::Error) -> Option<String> {
    let (ErrorKind::UnknownArgument, ContextValue::String(flag)) =
        (error.kind(), error.get(ContextKind::InvalidArg)?)
    else {
        return None;
    };

    let position = arguments
        .iter()
        .rposition(|argument| argument.to_string_lossy().split('=').next() == Some(flag))?;
    let has_inline_value = arguments.remove(position).to_string_lossy().contains('=');
    let has_separate_value = !has_inline_value
        && arguments
            .get(position)
            .is_some_and(|next| !next.to_string_lossy().starts_with('-'));
    if has_separate_value {
        arguments.remove(position);
    }

    Some(match error.get(ContextKind::SuggestedArg) {
        Some(similar) => format!("{flag}: there is no such flag; did you mean {similar}?"),
        None => format!("{flag}: there is no such flag"),
    })
}

#[cfg(test)]
mod tests;
