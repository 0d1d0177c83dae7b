//! The command line as a source of settings.
//!
//! It is read twice: first as plain text, because it names the settings file and outranks it, then with the declared parsers.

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
    faults::Faults,
    finding::Finding,
    marks::Stdin,
    service::{refusal, valid_items, with_default},
    sources::{Source, Sources},
};

/// A command line whose values are not parsed yet.
#[derive(Clone, Debug, Default)]
pub struct Line {
    /// The subcommands, outermost first.
    pub commands: Vec<String>,
    /// The flags that are settings, by the names of their variables.
    pub flags: BTreeMap<String, OsString>,
    /// Flags of a service that do not exist, one message each.
    pub unknown_flags: Vec<String>,
    /// The other arguments that are paths.
    paths: Vec<String>,
    /// The settings that the command has.
    settings: Vec<String>,
}

impl Line {
    /// Reads as much as possible of a client's command line; [`Self::resolve`] leaves its faults to clap.
    ///
    /// # Errors
    /// When it asks for help or the version.
    pub fn of_client(command: &Command, arguments: &[OsString]) -> Result<Self, clap::Error> {
        let matches = untyped(command.clone())
            .ignore_errors(true)
            .try_get_matches_from(arguments)?;
        let mut line = Self::default();
        line.record(command, &matches);
        Ok(line)
    }

    /// Reads the flags of a service. Unknown ones are collected, to be reported together with invalid values.
    ///
    /// # Errors
    /// When it asks for help, or has another fault.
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
                Err(error) => line
                    .unknown_flags
                    .push(remove_unknown(&mut arguments, &error).ok_or(error)?),
            }
        }
    }

    fn record(&mut self, command: &Command, matches: &ArgMatches) {
        for argument in command
            .get_arguments()
            .filter(|argument| argument.get_action().takes_values())
        {
            let (id, variable) = (argument.get_id().as_str(), variable_of(argument));
            self.settings.extend(variable.map(str::to_owned));
            if matches.value_source(id) != Some(ValueSource::CommandLine) {
                continue;
            }
            let values: Vec<&OsStr> = matches.get_raw(id).into_iter().flatten().collect();
            if let Some(name) = variable {
                self.flags
                    .insert(name.to_owned(), values.join(",".as_ref()));
            } else if is_path(argument) {
                self.paths.extend(
                    values
                        .iter()
                        .filter_map(|path| Some(path.to_str()?.to_owned())),
                );
            }
        }
        if let Some((name, matches)) = matches.subcommand()
            && let Some(inner) = command.find_subcommand(name)
        {
            self.commands.push(name.to_owned());
            self.record(inner, matches);
        }
    }

    /// Returns the command's paths that are not expanded.
    pub fn findings(&self, sources: &Sources, role: Role) -> Vec<Finding> {
        let of_flags = self.paths.iter().filter_map(|path| {
            Some(Finding::of_path(
                path,
                Source::Flag,
                sources.expand(path).1?,
            ))
        });
        let of_settings = self
            .settings
            .iter()
            .filter_map(|name| sources.get(role, name)?.finding(name));
        of_flags.chain(of_settings).collect()
    }

    /// Returns a client's command with the effective settings in place of its variables, and adds the faults of those.
    pub fn resolve(
        &self,
        command: Command,
        sources: &Sources,
        role: Role,
        faults: &mut Faults,
    ) -> Command {
        along(command, &self.commands, &mut |argument| {
            let argument = with_setting(argument, sources, role, faults);
            if is_path(&argument) {
                return expanding(argument, sources.clone());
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

/// Changes the arguments of a command and of these nested subcommands.
fn along(command: Command, names: &[String], change: &mut dyn FnMut(Arg) -> Arg) -> Command {
    let command = command.mut_args(&mut *change);
    match names.split_first() {
        Some((name, rest)) => command.mut_subcommand(name, |inner| along(inner, rest, change)),
        None => command,
    }
}

fn with_setting(argument: Arg, sources: &Sources, role: Role, faults: &mut Faults) -> Arg {
    let Some(name) = variable_of(&argument) else {
        return argument;
    };
    let variable = sources.raw_variable(name);
    match sources.get(role, name) {
        Some(value) if value.source == Source::Flag => argument,
        Some(value) => match valid_items(&argument, &value, sources, faults) {
            // Unlike a default, a variable counts for clap's `requires`.
            items if items.iter().eq(variable) && variable.is_some() => argument,
            items => with_default(argument.env(None), items),
        },
        // Where there is a default, an empty variable is a slip in a script, and must not select another chain or directory.
        None if variable.is_some_and(|text| text.is_empty())
            && !argument.get_default_values().is_empty()
            && !sources.is_in_compose =>
        {
            argument
        }
        None => argument.env(None),
    }
}

fn expanding(argument: Arg, sources: Sources) -> Arg {
    let declared = argument.clone();
    argument.value_parser(OsStringValueParser::new().try_map(move |path| {
        match (refusal(&declared, &path), path.to_str()) {
            (Some(_), Some("")) => Err("the path is empty".to_owned()),
            (Some(why), _) => Err(why),
            (None, Some("-")) if declared.get::<Stdin>().is_none() => Err(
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
    let place = arguments
        .iter()
        .rposition(|argument| argument.to_string_lossy().split('=').next() == Some(flag))?;
    let has_value = arguments.remove(place).to_string_lossy().contains('=');
    if !has_value
        && arguments
            .get(place)
            .is_some_and(|next| !next.to_string_lossy().starts_with('-'))
    {
        arguments.remove(place);
    }
    Some(match error.get(ContextKind::SuggestedArg) {
        Some(similar) => format!("{flag}: there is no such flag; did you mean {similar}?"),
        None => format!("{flag}: there is no such flag"),
    })
}

#[cfg(test)]
mod tests;
