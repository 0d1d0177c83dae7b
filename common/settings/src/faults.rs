//! Faults in settings, which are all reported at once.

use std::{collections::BTreeSet, fmt::Display, path::Path, str::FromStr};

/// All faults of a configuration, one line each.
#[derive(Clone, Debug, Default, PartialEq, Eq, thiserror::Error)]
#[error("{}", lines.join("\n"))]
pub struct ConfigurationFaults {
    pub lines: Vec<String>,
    /// Settings whose values were refused. Their defaults are used instead, so that the remaining
    /// checks can run.
    refused_settings: BTreeSet<String>,
    /// The number of faults that may go away without a change of the settings.
    transient_count: usize,
}

impl ConfigurationFaults {
    /// Returns one fault.
    pub fn one(fault: impl Display) -> Self {
        let mut faults = Self::default();
        faults.add(fault);
        faults
    }

    /// Runs `checks`, and returns their result if they added no fault.
    ///
    /// # Errors
    /// The faults that the checks added.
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

    /// Adds a fault for a setting's invalid value, and marks the setting as refused.
    pub fn invalid(&mut self, name: &str, value: impl Display, why: impl Display) {
        self.add(format!("{name}={value}: {why}"));
        self.refused_settings.insert(name.to_owned());
    }

    /// Adds a fault for settings that contradict each other. Does nothing if one of their values
    /// was already refused, because the check then saw the default instead.
    pub fn conflict(&mut self, names: &[&str], fault: impl Display) {
        if names
            .iter()
            .all(|name| !self.refused_settings.contains(*name))
        {
            self.add(fault);
        }
    }

    /// Adds a fault for each pair of settings that name the same port.
    pub fn distinct_ports(&mut self, ports: &[(&str, u16)]) {
        for (index, (name, port)) in ports.iter().enumerate() {
            // Port 0 never conflicts: the system chooses a free port.
            let earlier_uses = ports[..index]
                .iter()
                .filter(|(_, taken)| taken == port && *port != 0);
            for (other, _) in earlier_uses {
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

    /// Works like [`Self::check`], but counts an error as transient. Use it for files that another
    /// service may not have written yet.
    pub fn check_transient<T>(
        &mut self,
        names: &str,
        result: Result<T, impl Display>,
    ) -> Option<T> {
        self.transient_count += usize::from(result.is_err());
        self.check(names, result)
    }

    /// Returns whether a later start may succeed with the same settings.
    pub fn is_transient(&self) -> bool {
        self.transient_count == self.lines.len()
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

    /// Reads and parses the file that a setting names, if it names one.
    pub fn content<T: FromStr<Err: Display>>(
        &mut self,
        name: &str,
        file: Option<&Path>,
    ) -> Option<T> {
        let text = self.load(name, file, axolotl_userfile::read)?;
        self.load(name, file, |_| text.parse::<T>())
    }
}
