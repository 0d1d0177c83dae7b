//! Checks the template that `up` was given before anything starts, so that its faults and warnings reach the terminal.

use std::path::Path;

use anyhow::ensure;
use axolotl_common::genesis::{Difference, GenesisDocument};
use axolotl_ledger::findings_in;

use crate::genesis::{read_template, warn_of};

/// Checks the template, if there is one, against the existing chain or for a new one.
///
/// # Errors
/// When the chain was made from another template, or no chain may be made from this one.
pub(super) fn check(file: Option<&Path>, chain: Option<&GenesisDocument>) -> anyhow::Result<()> {
    if let Some(file) = file {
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
