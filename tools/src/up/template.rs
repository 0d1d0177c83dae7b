//! Checks the template that `up` was given before anything starts, so that its faults and warnings reach the terminal.

use std::{fs, path::Path, time::Duration};

use anyhow::ensure;
use axolotl_common::genesis::{Difference, GenesisDocument};
use axolotl_genesis::{read_template, warn_of, warn_of_deployer};
use axolotl_ledger::{findings_in, standard_contracts};
use axolotl_settings::Role;
use axolotl_storage::genesis_file::is_large;

use super::UpArgs;

/// Bytes of a large template that registry and validators read and store in a second, on two shared cores and with a margin.
const BYTES_PER_SECOND: u64 = 256 << 10;

/// Returns the time that a start may take longer because of the template's size.
pub(super) fn loading_time(file: Option<&Path>) -> Duration {
    let found = file
        .filter(|file| is_large(file))
        .and_then(|file| fs::metadata(file).ok());
    Duration::from_secs(found.map_or(0, |found| found.len() / BYTES_PER_SECOND))
}

/// Checks the template, if there is one, against the existing chain or for a new one.
///
/// # Errors
/// When the chain was made from another template, or no chain may be made from this one.
pub(super) fn check(
    args: &UpArgs,
    file: Option<&Path>,
    chain: Option<&GenesisDocument>,
) -> anyhow::Result<()> {
    let contracts = args.plan.text(Role::Registry, "STANDARD_CONTRACTS");
    let wants_contracts =
        contracts.is_some_and(|wanted| wanted.trim().eq_ignore_ascii_case("true"));
    if wants_contracts && chain.is_none() {
        warn_of_deployer();
    }
    ensure!(
        !wants_contracts
            || !chain.is_some_and(|chain| standard_contracts::are_missing_in(chain.value())),
        "the chain here was created without the standard contracts; omit --standard-contracts, or delete the chain with \
         `axolotl down --wipe`"
    );
    if let Some(file) = file {
        if is_large(file) {
            args.note(&format!("Checking the accounts of {} …", file.display()));
        }
        let template = read_template(file)?;
        let Some(chain) = chain else {
            let warnings = template.for_new_chain();
            warn_of(&warnings.map_err(|error| anyhow::anyhow!("{}: {error}", file.display()))?);
            return Ok(());
        };
        let differences = template.differences(chain);
        ensure!(
            differences.is_empty(),
            "{}: the chain here was created from a different genesis ({}); omit --genesis, or choose \
             another --home, --port and --registry-port for a second chain",
            file.display(),
            Difference::summary(&differences)
        );
    }
    if let Some(chain) = chain {
        warn_of(&findings_in(chain.value()));
    }
    Ok(())
}
