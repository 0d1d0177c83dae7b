//! What a genesis formed by this registry is made from.

use std::{
    ffi::OsString,
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, ensure};
use axolotl_common::genesis::{
    Difference, GenesisDocument, GenesisTemplate, MAX_IDLE_INTERVAL_MS, MAX_TEMPLATE_BYTES, Timing,
};
use axolotl_ledger::{TemplateError, TemplateFile, findings_in};
use axolotl_service::user_file;
use clap::Args;

use super::Faults;
use crate::service::wall_ms;

/// Arguments about the genesis, as they were written.
#[derive(Debug, Args)]
pub struct GenesisArgs {
    /// Genesis template of a custom chain: geth's JSON without validators, as `axolotl genesis template` writes it. If unset or
    /// an empty file, a new chain is a development chain, with ten accounts whose keys are public.
    #[arg(long, env = "GENESIS_TEMPLATE_FILE", value_name = "FILE")]
    pub genesis_template_file: Option<OsString>,
    /// Interval between empty blocks of a new development chain; a template has its own.
    #[arg(long, env = "EMPTY_BLOCK_INTERVAL", default_value = "5s")]
    pub empty_block_interval: String,
    /// Minimum interval between blocks of a new development chain; a template has its own. Fewer, larger blocks cost less
    /// CPU and disk.
    #[arg(long, env = "MIN_BLOCK_INTERVAL", default_value = "0s")]
    pub min_block_interval: String,
}

/// Settings of the genesis.
#[derive(Clone, Debug)]
pub struct GenesisConfig {
    /// What a genesis formed here is made from.
    pub template: GenesisTemplate,
    /// File of the template and its content, if one was named.
    pub file: Option<(PathBuf, TemplateFile)>,
}

/// Why a file holds no template.
#[derive(Debug, thiserror::Error)]
enum TemplateFault {
    #[error(
        "{0}; `axolotl genesis template` writes one, which the registry's user must be able to read"
    )]
    Unreadable(#[from] io::Error),
    #[error(
        "larger than {MAX_TEMPLATE_BYTES} bytes; create the full document with `axolotl genesis make`, give it to \
         each node as GENESIS_FILE, and to the registry with `axolotl registry adopt`"
    )]
    TooLarge,
    #[error(transparent)]
    Content(#[from] TemplateError),
}

impl GenesisConfig {
    /// Reads and checks the settings; `None` when one is wrong.
    pub(super) fn read(
        args: &GenesisArgs,
        timer_divisor: u32,
        faults: &mut Faults,
    ) -> Option<Self> {
        let timing = timing(args, timer_divisor, faults);
        let file = args.genesis_template_file.as_ref();
        let file = file.filter(|name| !name.is_empty()).map(PathBuf::from);
        let template = match file.as_deref().map(read_template) {
            None | Some(Ok(None)) => GenesisTemplate::development(&timing?),
            Some(Ok(Some(read))) => {
                let template = read.template.clone();
                let file = file.map(|path| (path, read));
                return Some(Self { template, file });
            }
            Some(Err(fault)) => {
                let name = file.unwrap_or_default();
                faults.add(format!("GENESIS_TEMPLATE_FILE={}: {fault}", name.display()));
                return None;
            }
        };
        Some(Self {
            template,
            file: None,
        })
    }

    /// Checks the template against the chain in the store, or for a new one, and logs the fields that have no effect.
    ///
    /// # Errors
    /// When the chain was made from another template, or no chain may be made from this one.
    pub fn check(&self, chain: Option<&GenesisDocument>) -> anyhow::Result<()> {
        let findings = match (&self.file, chain) {
            (None, None) => Vec::new(),
            (None, Some(chain)) => findings_in(chain.value()),
            (Some((path, file)), None) => {
                let name = || format!("GENESIS_TEMPLATE_FILE={}", path.display());
                file.for_new_chain().with_context(name)?
            }
            (Some((path, file)), Some(chain)) => {
                let differences = file.differences(chain);
                ensure!(
                    differences.is_empty(),
                    "GENESIS_TEMPLATE_FILE={}: the chain in DATA_DIR was created from a different genesis \
                     ({}); specify its original template or none, or start a new chain in another \
                     directory",
                    path.display(),
                    Difference::summary(&differences)
                );
                findings_in(chain.value())
            }
        };
        for finding in findings {
            tracing::warn!("{finding}");
        }
        Ok(())
    }
}

fn timing(args: &GenesisArgs, timer_divisor: u32, faults: &mut Faults) -> Option<Timing> {
    let least = Duration::from_millis(10);
    let before = faults.0.len();
    let mut timing = Timing::default();
    let (empty, next) = (&args.empty_block_interval, &args.min_block_interval);
    if let Some(empty) = faults.duration("EMPTY_BLOCK_INTERVAL", empty, least) {
        timing.empty_block_interval_ms = empty.as_millis() as u64;
        if timing.empty_block_interval_ms > MAX_IDLE_INTERVAL_MS {
            faults.add(format!(
                "EMPTY_BLOCK_INTERVAL={}: at most {} s; a longer interval needs a genesis template",
                args.empty_block_interval,
                MAX_IDLE_INTERVAL_MS / 1_000
            ));
        }
    }
    if let Some(next) = faults.duration("MIN_BLOCK_INTERVAL", next, Duration::ZERO) {
        timing.min_block_interval_ms = next.as_millis() as u64;
        if timing.min_block_interval_ms > timing.empty_block_interval_ms {
            faults.add(format!(
                "MIN_BLOCK_INTERVAL={}: at most EMPTY_BLOCK_INTERVAL ({})",
                args.min_block_interval, args.empty_block_interval
            ));
        }
    }
    for time in [
        &mut timing.seal_veto_ms,
        &mut timing.empty_block_interval_ms,
        &mut timing.min_block_interval_ms,
    ] {
        *time /= u64::from(timer_divisor);
    }
    (faults.0.len() == before).then_some(timing)
}

/// Reads a template and checks that nodes accept what is formed from it; `None` for an empty file.
fn read_template(path: &Path) -> Result<Option<TemplateFile>, TemplateFault> {
    let text = match user_file::read_up_to(path, MAX_TEMPLATE_BYTES as u64) {
        Err(error) if error.kind() == io::ErrorKind::FileTooLarge => {
            return Err(TemplateFault::TooLarge);
        }
        text => text?,
    };
    // The Compose file of release c010081 mounts /dev/null where no template is named.
    if text.is_empty() {
        return Ok(None);
    }
    Ok(Some(TemplateFile::read(&text, wall_ms() / 1_000)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn templates_are_checked_as_nodes_do() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("chain.json");
        let fault = |text: &str| {
            std::fs::write(&path, text).unwrap();
            read_template(&path).err().map(|fault| fault.to_string())
        };
        assert_eq!(fault(""), None);
        assert!(read_template(&path).unwrap().is_none());
        assert_eq!(fault(r#"{"config": {"chainId": 5}, "alloc": {}}"#), None);
        for (text, named) in [
            ("{", "not JSON"),
            (r#"{"config": {"chainId": 5}}"#, "alloc"),
            (
                r#"{"config": {"chainId": 5}, "alloc": {"0x12": {"balance": "1"}}}"#,
                "alloc.0x12",
            ),
            (
                r#"{"config": {"chainId": 5, "laterTime": 1}, "alloc": {}}"#,
                "config.laterTime",
            ),
            (
                &" ".repeat(MAX_TEMPLATE_BYTES + 1),
                "axolotl registry adopt",
            ),
        ] {
            let found = fault(text).unwrap_or_default();
            assert!(found.contains(named), "no {named} in {found:?}");
        }
        let gone = read_template(&directory.path().join("gone")).unwrap_err();
        assert!(gone.to_string().contains("No such file"), "{gone}");
    }
}
