//! Inspects a node's data directory, whether the node is running or stopped.

use std::path::Path;

use anyhow::{Context, ensure};
use axolotl_chain::HeldBlocks;
use axolotl_client::registry::RegistryClient;
use axolotl_common::{Appointment, Epoch, Height, Origin, authority::OfflineKeys};
use axolotl_consensus::{LossEvidence, SignedVote, agent::UnfitToVoteReason, highest_votes};
use axolotl_files::At;
use axolotl_large_genesis::staged::GENESIS_FILE;
use axolotl_service::control_socket::{self, HOLDINGS};
use axolotl_storage::{DataDir, data_dir::VolumeIdentity};
use serde::{Deserialize, Serialize};

use super::{StoppedNode, outline::GenesisOutline};
use crate::keys::KeyPasswordArgs;

/// What a node's data directory holds.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct DiskState {
    pub(crate) identity: VolumeIdentity,
    #[serde(rename = "holdings")]
    pub(crate) held_blocks: HeldBlocks,
    #[serde(rename = "origin", default, skip_serializing_if = "Origin::is_zero")]
    pub(crate) genesis_height: Origin,
    pub(crate) is_running: bool,
    /// Whether the node would vote, judging only by its own data.
    #[serde(rename = "has_votes")]
    pub(crate) considers_itself_fit_to_vote: bool,
    /// Set only for a stopped node. A running node has already compared its log with the evidence
    /// of its peers and the registry.
    #[serde(rename = "log", default)]
    pub(crate) consensus_log: Option<ConsensusLogSummary>,
    #[serde(default)]
    pub(crate) offline_keys: Option<OfflineKeys>,
    /// The appointment of the authority that signed the node's newest epoch record. Set only for a
    /// stopped node.
    #[serde(default)]
    pub(crate) appointment: Option<Box<Appointment>>,
}

/// What a consensus log shows.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ConsensusLogSummary {
    /// The highest block that the node once had.
    #[serde(rename = "reached")]
    pub(crate) highest_block_ever_held: Height,
    /// The node's own last vote.
    #[serde(rename = "own")]
    pub(crate) last_own_vote: Option<SignedVote>,
    /// Whether the log has lost its tail. The node then votes only after every validator has said
    /// which of the node's votes it holds.
    #[serde(rename = "is_short")]
    pub(crate) has_lost_tail: bool,
    /// Whether the node has stopped because a proof contradicts its blocks.
    #[serde(default)]
    pub(crate) has_conflict: bool,
    /// The last votes of all validators.
    #[serde(rename = "seen")]
    pub(crate) last_votes_of_validators: Vec<SignedVote>,
}

/// A running node's answer to a [`HOLDINGS`] request on its control socket.
#[derive(Deserialize)]
struct HoldingsResponse {
    #[serde(flatten)]
    holdings: HeldBlocks,
    #[serde(default)]
    is_unfit: bool,
}

/// Returns what a data directory holds. Asks the node if it is running, and reads its files if not.
pub(crate) async fn inspect(path: &Path, password: &KeyPasswordArgs) -> anyhow::Result<DiskState> {
    path.read_dir().at("list", path)?;
    ensure!(
        DataDir::has_chain_in(path),
        "it is not the data directory of a node with a chain"
    );
    ensure!(
        DataDir::has_genesis_in(path),
        "it has blocks, but no genesis.json; copy that from another node"
    );

    if let Ok(socket) = control_socket::find(path) {
        let response = RegistryClient::on_socket(socket)?.read(HOLDINGS).await.ok();
        let HoldingsResponse { holdings, is_unfit } = response.context(
            "its node runs, and does not say which blocks it has; stop it (`axolotl down` with its chain's --home)",
        )?;
        let genesis = GenesisOutline::read(&path.join(GENESIS_FILE))?;
        return Ok(DiskState {
            identity: DataDir::identity(path)?,
            held_blocks: holdings,
            genesis_height: genesis.genesis_height,
            is_running: true,
            considers_itself_fit_to_vote: !is_unfit,
            consensus_log: None,
            offline_keys: genesis.offline_keys,
            appointment: None,
        });
    }

    let StoppedNode {
        data_dir: directory,
        chain,
        previous_run: previous,
        startup_decision: startup,
    } = StoppedNode::open(path, password)?;
    let head = chain.head();
    let lost_votes_evidence = startup.log_losses.lost_votes.map(|lost| lost.evidence);

    // Ignore a damaged epoch record, so that the disk's blocks are still reported. The operator can
    // supply the record's appointment with `--appointment`.
    let last_change = chain
        .epochs()
        .successor(Epoch(
            head.next_block_validators.epoch().0.saturating_sub(1),
        ))
        .unwrap_or_default();
    let head_precommits = head
        .certificate
        .iter()
        .flat_map(|certificate| certificate.precommits());

    Ok(DiskState {
        identity: VolumeIdentity {
            volume_id: directory.volume_id(),
            public_key: directory.key().public(),
        },
        held_blocks: HeldBlocks::of(&chain)?,
        genesis_height: chain.origin(),
        is_running: false,
        considers_itself_fit_to_vote: previous.volume_unfit_reason.is_none()
            && lost_votes_evidence <= Some(LossEvidence::ShortLog)
            && startup.log_losses.lost_seal_epoch < Some(head.next_block_validators.epoch())
            && has_readable_records(&directory),
        offline_keys: chain.spec().authorities.offline_keys.clone(),
        appointment: last_change.and_then(|change| change.signed_record.authority_appointment),
        consensus_log: Some(ConsensusLogSummary {
            highest_block_ever_held: startup.highest_block_ever_held,
            last_own_vote: startup.logged_own_votes.highest_own_vote,
            has_lost_tail: lost_votes_evidence.is_some(),
            has_conflict: matches!(
                previous.volume_unfit_reason,
                Some(UnfitToVoteReason::Conflict { .. })
            ),
            last_votes_of_validators: highest_votes(&previous.disk_state.log_records)
                .into_values()
                .chain(head_precommits)
                .filter(|vote| vote.verify(&chain.spec().chain))
                .collect(),
        }),
    })
}

/// Returns whether the small record files that a node needs in order to start are readable.
fn has_readable_records(directory: &DataDir) -> bool {
    ["promises", "directive"]
        .iter()
        .all(|name| directory.record(name).is_ok())
}
