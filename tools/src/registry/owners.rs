//! The operator's commands that propose changes to the owners: the organisations that decide which
//! nodes may take their seats in the validator set.

use axolotl_client::output;
use axolotl_common::{
    FaultModel, PublicKey, QuorumRule,
    owners::{FoundingOwner, OwnerName},
    registry_api::OwnerChange,
};
use axolotl_settings::{SettingSources, value};
use clap::Subcommand;
use serde_json::json;

use super::flags::OperatorArgs;
use crate::operate::{post_command, proposals};

/// Changes of the owners.
#[derive(Debug, Subcommand)]
pub enum OwnersCommand {
    /// Give the seats of a running chain their first owners. This cannot be undone.
    Init {
        /// An owner: its name, its owner key, and the key of each of its validators; or a file with these. Repeat for each.
        #[arg(long = "owner", required = true, value_name = "NAME,KEY,VALIDATOR")]
        #[arg(value_parser = axolotl_genesis::read_founder)]
        owners: Vec<FoundingOwner>,
        /// What validators enforce in a quorum recovery [default: byzantine]. Under crash the registry's operator could fork the chain.
        #[arg(long, value_name = "MODEL", value_parser = value::choice(FaultModel::NAMES))]
        fault_model: Option<FaultModel>,
        #[command(flatten)]
        operator: OperatorArgs,
    },
    /// Add an owner. Its seats are vacant until it has endorsed nodes for them.
    Add {
        /// Name of the owner.
        name: OwnerName,
        /// Its public owner key.
        key: PublicKey,
        /// Number of its seats.
        #[arg(long, default_value_t = 1, value_name = "COUNT")]
        seats: u8,
        #[command(flatten)]
        operator: OperatorArgs,
    },
    /// Remove an owner and its seats.
    Remove {
        /// Name of the owner.
        name: OwnerName,
        #[command(flatten)]
        operator: OperatorArgs,
    },
    /// Replace an owner's key. Its validators stay; it must endorse its nodes again.
    SetKey {
        /// Name of the owner.
        name: OwnerName,
        /// The new public owner key.
        key: PublicKey,
        #[command(flatten)]
        operator: OperatorArgs,
    },
    /// Change the number of an owner's seats.
    SetSeats {
        /// Name of the owner.
        name: OwnerName,
        /// Number of its seats afterwards.
        seats: u8,
        #[command(flatten)]
        operator: OperatorArgs,
    },
    /// Move one seat from one owner to another.
    Move {
        /// The owner who loses the seat.
        from: OwnerName,
        /// The owner who gains it.
        to: OwnerName,
        #[command(flatten)]
        operator: OperatorArgs,
    },
    /// Choose the fault model that validators enforce. On a chain of an earlier release this adopts the charter, which also lets the
    /// owners appoint a registry.
    SetFaultModel {
        /// crash, or byzantine: the registry's operator cannot fork the chain, but few validator sets recover a quorum automatically.
        #[arg(value_parser = value::choice(FaultModel::NAMES))]
        model: FaultModel,
        #[command(flatten)]
        operator: OperatorArgs,
    },
    /// Withdraw the open proposal, whether it is about owners, parameters or a fork.
    Withdraw(OperatorArgs),
}

impl OwnersCommand {
    /// Returns the change, and the registry that is to propose it.
    pub fn into_parts(self) -> (OwnerChange, OperatorArgs) {
        match self {
            Self::Init {
                owners,
                fault_model,
                operator,
            } => (
                OwnerChange::Init {
                    owners,
                    fault_model,
                },
                operator,
            ),
            Self::Add {
                name,
                key,
                seats,
                operator,
            } => (OwnerChange::Add { name, key, seats }, operator),
            Self::Remove { name, operator } => (OwnerChange::Remove { name }, operator),
            Self::SetKey {
                name,
                key,
                operator,
            } => (OwnerChange::SetKey { name, key }, operator),
            Self::SetSeats {
                name,
                seats,
                operator,
            } => (OwnerChange::SetSeats { name, seats }, operator),
            Self::Move { from, to, operator } => (OwnerChange::Move { from, to }, operator),
            Self::SetFaultModel { model, operator } => {
                (OwnerChange::SetFaultModel { model }, operator)
            }
            Self::Withdraw(operator) => (OwnerChange::Withdraw, operator),
        }
    }
}

/// Runs a command, and returns the text to print.
pub(super) async fn run(
    command: OwnersCommand,
    sources: &SettingSources,
) -> anyhow::Result<String> {
    let (change, operator) = command.into_parts();
    let registry = operator.connect(sources)?;
    let decision = post_command(&registry, "/owners", Some(json!(change))).await?;
    let (mut text, status) = proposals::report(&registry, &decision).await?;

    // The status gives only the size of the quorum, so infer the rule from that size.
    let validator_count = status.target_validators;
    let rules = [QuorumRule::Byzantine, QuorumRule::Majority];
    if let OwnerChange::SetFaultModel { model } = change
        && let Some(rule) = rules
            .into_iter()
            .find(|rule| rule.quorum(validator_count) == status.quorum)
        && let Some(warning) = model.warning(rule, validator_count)
    {
        output::note(&format!("warning: {warning}"));
    }

    if change != OwnerChange::Withdraw {
        text.push_str(
            "This takes effect once the owners of more than two thirds of the seats approve it: `axolotl owner changes`\n",
        );
    }
    if matches!(change, OwnerChange::Init { .. }) {
        text.push_str(
            "If the chain has offline keys, their holders must approve it too: `axolotl authority changes`\n",
        );
    }
    Ok(text)
}
