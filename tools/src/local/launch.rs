//! Starts a background process of a chain.

use std::{
    collections::HashMap,
    ffi::{OsStr, OsString},
    os::unix::{ffi::OsStrExt, process::CommandExt},
    path::{Path, PathBuf},
    process::Stdio,
};

use anyhow::Context;
use axolotl_registry_server::config::ServeArgs;
use axolotl_service::log_files;
use axolotl_settings::{
    Role, SettingSources, SettingsCatalogue, SettingsFile, catalogue::command_of,
};
use tokio::process::Command;

/// The executable of this process. It can be executed even after its file was deleted.
const OWN_IMAGE: &str = "/proc/self/exe";

/// Environment variables.
pub type Environment = HashMap<OsString, OsString>;

/// Everything that it takes to start a process, or to restart it as it was.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ProcessSpec {
    pub(crate) program: PathBuf,
    pub(crate) arguments: Vec<String>,
    pub(crate) environment: Environment,
    pub(crate) working_dir: PathBuf,
}

/// Returns the path that a program was started from, without the suffix that Linux appends once the
/// file is replaced or removed.
pub(crate) fn installed_path(exe: &Path) -> PathBuf {
    let path = exe.as_os_str().as_bytes();
    OsStr::from_bytes(path.strip_suffix(b" (deleted)").unwrap_or(path)).into()
}

/// Prevents the chain's processes from inheriting the caller's file descriptors, such as the lock
/// of `flock`. A descriptor that a setting names, as in `/dev/fd/5`, stays open.
pub(crate) fn withhold_descriptors<'a>(settings: impl Iterator<Item = &'a str>) {
    let descriptor_in = |path: &str| {
        ["/dev/fd/", "/proc/self/fd/"]
            .iter()
            .find_map(|directory| path.strip_prefix(directory)?.parse().ok())
    };
    let kept_descriptors: Vec<_> = settings.filter_map(descriptor_in).collect();

    // Descriptors 0 to 2 are the standard streams.
    close_fds::set_fds_cloexec_threadsafe(3, &kept_descriptors);
}

impl ProcessSpec {
    /// Describes a subcommand of this program.
    pub(crate) fn of_subcommand(
        arguments: &[&str],
        environment: Environment,
        directory: &Path,
    ) -> anyhow::Result<Self> {
        let exe = std::env::current_exe().context("the path of this program")?;
        Ok(Self {
            program: installed_path(&exe),
            arguments: arguments.iter().map(ToString::to_string).collect(),
            environment,
            working_dir: directory.to_owned(),
        })
    }

    /// Sets an environment variable.
    pub(crate) fn set_variable(&mut self, name: &str, value: impl Into<OsString>) {
        self.environment.insert(name.into(), value.into());
    }

    /// Removes an environment variable.
    pub(crate) fn unset_variable(&mut self, name: &str) {
        self.environment.remove(OsStr::new(name));
    }

    /// Returns an option's value from its flag, or else its variable, or else the settings file.
    pub(crate) fn option(&self, flag: &str, variable: &str) -> Option<OsString> {
        self.flag_or_variable(flag, variable)
            .or_else(|| self.value_in_settings_file(variable))
    }

    fn value_in_settings_file(&self, variable: &str) -> Option<OsString> {
        let file = self
            .working_dir
            .join(self.flag_or_variable("--config", "AXOLOTL_CONFIG")?);
        let subcommand = self.arguments.first()?;
        let role = Role::SERVICES
            .into_iter()
            .find(|role| subcommand == role.name())?;

        let catalogue = SettingsCatalogue::new(&[(Role::Registry, &command_of::<ServeArgs>())]);
        let mut sources = SettingSources::new(catalogue, self.environment.clone());
        // Read only a regular file, because reading a pipe would block.
        sources.config_file = file.is_file().then(|| SettingsFile::read(&file).ok())?;
        Some(sources.get(role, variable)?.text.into())
    }

    /// Returns an option's value as a path, resolved against the process's working directory.
    pub(crate) fn path(&self, flag: &str, variable: &str) -> Option<PathBuf> {
        Some(self.working_dir.join(self.option(flag, variable)?))
    }

    fn flag_or_variable(&self, flag: &str, variable: &str) -> Option<OsString> {
        let mut arguments = self.arguments.iter();
        while let Some(argument) = arguments.next() {
            match argument.split_once('=') {
                Some((name, value)) if name == flag => return Some(value.into()),
                None if argument == flag => return arguments.next().map(Into::into),
                _ => {}
            }
        }

        let value = self.environment.get(OsStr::new(variable))?;
        (!value.is_empty()).then(|| value.clone())
    }

    /// Returns a command that runs the currently installed program, or this process's executable if
    /// the program's file has been removed.
    pub(crate) fn command(&self) -> Command {
        let is_program_missing = !self.program.exists();
        let executable = if is_program_missing {
            Path::new(OWN_IMAGE)
        } else {
            self.program.as_path()
        };

        let mut command = Command::new(executable);
        command.as_std_mut().arg0(&self.program);
        command
            .args(&self.arguments)
            .env_clear()
            .envs(&self.environment)
            .current_dir(&self.working_dir)
            .stdin(Stdio::null());

        // A registry that starts its nodes from the missing file needs the same substitute.
        if is_program_missing
            && self
                .option("--node-binary", "NODE_BINARY")
                .is_some_and(|node| node == self.program)
        {
            command.env("NODE_BINARY", OWN_IMAGE);
        }
        command
    }

    /// Returns a command that appends its output to `log`. It runs in a process group of its own,
    /// so that Ctrl-C in this terminal does not reach it.
    pub(crate) fn background_command(&self, log: &Path) -> anyhow::Result<Command> {
        let file = log_files::open(log).with_context(|| log.display().to_string())?;
        let mut command = self.command();
        command
            .stdout(file.try_clone()?)
            .stderr(file)
            .process_group(0);
        Ok(command)
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_launch_adds_a_newline_to_a_log_that_ends_in_the_middle_of_a_line() {
        let directory = tempfile::tempdir().unwrap();
        let log = directory.path().join("log");
        let launch = ProcessSpec::of_subcommand(&[], Environment::new(), directory.path()).unwrap();
        for (before, after) in [("", ""), ("cut", "cut\n"), ("whole\n", "whole\n")] {
            fs::write(&log, before).unwrap();
            launch.background_command(&log).unwrap();
            assert_eq!(fs::read_to_string(&log).unwrap(), after);
        }
    }
}
