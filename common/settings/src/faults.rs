//! Faults in settings, which are all reported at once.

use std::{collections::BTreeSet, fmt::Display, path::Path, str::FromStr};

/// All faults of a configuration, one line each.
#[derive(Clone, Debug, Default, PartialEq, Eq, thiserror::Error)]
#[error("{}", lines.join("\n"))]
pub struct Faults {
    /// The messages.
    pub lines: Vec<String>,
    /// Settings whose values were refused. Their defaults stand in, so that the remaining checks can run.
    refused: BTreeSet<String>,
    /// Number of faults that may pass by themselves.
    transient: usize,
}

impl Faults {
    /// Returns one fault.
    pub fn one(fault: impl Display) -> Self {
        let mut faults = Self::default();
        faults.add(fault);
        faults
    }

    /// Runs checks.
    ///
    /// # Errors
    /// The faults that they added.
    pub fn collect<T>(checks: impl FnOnce(&mut Self) -> Option<T>) -> Result<T, Self> {
        let mut faults = Self::default();
        checks(&mut faults)
            .filter(|_| faults.lines.is_empty())
            .ok_or(faults)
    }

    /// Adds a fault whose text names the setting.
    pub fn add(&mut self, fault: impl Display) {
        self.lines.push(fault.to_string());
    }

    /// Adds the fault of a value.
    pub fn invalid(&mut self, name: &str, value: impl Display, why: impl Display) {
        self.add(format!("{name}={value}: {why}"));
        self.refused.insert(name.to_owned());
    }

    /// Adds a fault of several settings together, unless one of them was refused by itself.
    pub fn conflict(&mut self, names: &[&str], fault: impl Display) {
        if names.iter().all(|name| !self.refused.contains(*name)) {
            self.add(fault);
        }
    }

    /// Adds a fault for each pair of settings that name the same port.
    pub fn distinct_ports(&mut self, ports: &[(&str, u16)]) {
        for (index, (name, port)) in ports.iter().enumerate() {
            for (other, _) in ports[..index]
                .iter()
                .filter(|(_, taken)| taken == port && *port != 0)
            {
                self.conflict(
                    &[other, name],
                    format!("{other} and {name} must differ; both are {port}"),
                );
            }
        }
    }

    /// Returns the value of a result, or adds its error under these names.
    pub fn check<T>(&mut self, names: &str, result: Result<T, impl Display>) -> Option<T> {
        result
            .map_err(|why| self.add(format!("{names}: {why}")))
            .ok()
    }

    /// As [`Self::check`], for files that another service may still write.
    pub fn check_transient<T>(
        &mut self,
        names: &str,
        result: Result<T, impl Display>,
    ) -> Option<T> {
        self.transient += usize::from(result.is_err());
        self.check(names, result)
    }

    /// Whether a later start may succeed with the same settings.
    pub fn is_transient(&self) -> bool {
        self.transient == self.lines.len()
    }

    /// Loads the file that a setting names, if it names one.
    pub fn load<T, E: Display>(
        &mut self,
        name: &str,
        file: Option<&Path>,
        load: impl FnOnce(&Path) -> Result<T, E>,
    ) -> Option<T> {
        let file = file?;
        load(file)
            .map_err(|why| self.invalid(name, file.display(), why))
            .ok()
    }

    /// Parses the content of such a file.
    pub fn content<T: FromStr<Err: Display>>(
        &mut self,
        name: &str,
        file: Option<&Path>,
    ) -> Option<T> {
        let text = self.load(name, file, axolotl_userfile::read)?;
        self.load(name, file, |_| text.parse::<T>())
    }
}
