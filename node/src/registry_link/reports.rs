//! Reports to the registry: heartbeats, changes, and missing blocks.

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use anyhow::Context;
use axolotl_common::{
    CommitCertificate, Epoch, FrontierProofs, Hash, Height, PublicKey,
    registry_api::{ConsensusFailure, DiscoverResponse, Heartbeat, PeerEntry, StateHistoryReport},
};

use axolotl_storage::DataDir;
use tokio::{
    sync::{Notify, mpsc, watch},
    task::block_in_place,
};
use tokio_util::sync::CancellationToken;

use super::{
    Presence, PresenceUpdate, RegistryClient, RegistryLink,
    control::{self, DirectiveContext, LastDirective},
    directives::{DIRECTIVE_RECORD, Servant},
    full_disk,
    peers::PeerList,
    readers,
};
use crate::{node::Node, resources::is_disk_full, tasks::Tasks, ticks};

/// Updates and directives that may wait; further updates are dropped, further directives wait in the
/// stream.
const QUEUE: usize = 64;
/// Interval at which the registry is asked for addresses while a peer is missing, in addition to the signed
/// list on the control stream.
const DISCOVER_INTERVAL: Duration = Duration::from_secs(5);
/// Shortest pause between two checks for changes.
const CHANGES_PAUSE: Duration = Duration::from_millis(20);
/// Interval at which missing votes are checked.
const SILENCE_LOOK: Duration = Duration::from_millis(500);
/// Interval at which missing blocks are checked.
const WATCH_INTERVAL: Duration = Duration::from_millis(500);
/// Interval at which a lasting failure is reported again.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);

/// Parts of the node that reporting needs.
pub(crate) struct Report {
    pub(crate) node: Arc<Node>,
    /// The nodes that the registry admitted.
    pub(crate) peers: Arc<PeerList>,
    /// Data for checking directives; `None` where the chain has no authority.
    pub(crate) orders: Option<DirectiveContext>,
    pub(crate) consensus_timeout: Duration,
    /// Stores the number of the last accepted directive.
    pub(crate) data: Arc<DataDir>,
    /// Asks the whole node to stop.
    pub(crate) shutdown: CancellationToken,
}

impl RegistryLink {
    /// Stays registered, reports, and executes directives, until `shutdown`.
    pub(crate) async fn report(self, report: Report) -> anyhow::Result<()> {
        let this = Arc::new(self);
        let mut tasks = Tasks::default();
        let (updates, received) = mpsc::channel(QUEUE);
        let (node, registry) = (Arc::clone(&report.node), Arc::clone(&this));
        let (ends, epoch_ends) = watch::channel(Vec::new());
        let prompt = Arc::clone(&node.prompt);
        let label = node.label.clone();
        let (admitted, mut admission) = watch::channel(false);
        tasks.spawn(watch_changes(Arc::clone(&node), Arc::clone(&prompt)));
        let authority = report
            .orders
            .as_ref()
            .map(|orders| orders.authority.clone());
        let presence = Presence {
            client: this.client.clone(),
            authority,
            request: {
                let node = Arc::clone(&node);
                move || registry.request_with(node.label(), &node.chain)
            },
            heartbeat: move |seq| {
                let ends = epoch_ends.borrow().clone();
                heartbeat(&node, seq, ends)
            },
            updates,
            interval: Some(this.settings.heartbeat_interval),
            label,
            prompt: Arc::clone(&prompt),
            admitted,
        };
        let (registry, shutdown) = (Arc::clone(&this), report.shutdown.clone());
        tasks.spawn(async move {
            let outcome = presence.run(shutdown).await;
            outcome.with_context(|| registry.not_taken())
        });
        tasks.spawn(listen(
            received,
            this.client.clone(),
            Arc::clone(&report.node),
            Arc::clone(&report.peers),
            ends,
            Arc::clone(&prompt),
        ));
        let peers = report.peers;
        if this.settings.auto_discover {
            tasks.spawn(discover(
                this.client.clone(),
                Arc::clone(&report.node),
                Arc::clone(&peers),
            ));
        }
        tasks.spawn(watch_blocks(
            this.client.clone(),
            Arc::clone(&report.node),
            report.consensus_timeout,
        ));
        if let Some(context) = report.orders {
            let (orders, received) = mpsc::channel(QUEUE);
            let (client, data, shutdown) =
                (this.client.clone(), report.data, report.shutdown.clone());
            let authority = context.authority.clone();
            tasks.spawn(async move {
                // A second process with this key, which the registry refuses, must not take the stream
                // from the first one.
                if admission.wait_for(|admitted| *admitted).await.is_err() {
                    return Ok(());
                }
                let persist = move |last: LastDirective| {
                    let bytes = borsh::to_vec(&last)?;
                    // Votes do not wait for the disk.
                    block_in_place(|| data.write_record(DIRECTIVE_RECORD, &bytes))
                        .map_err(std::io::Error::other)
                };
                control::run(client, context, persist, orders, shutdown)
                    .await
                    .context("the control stream failed")
            });
            let servant = Servant {
                client: this.client.clone(),
                authority,
                node: Arc::clone(&report.node),
                peers,
                prompt,
                shutdown: report.shutdown,
                refused: None,
            };
            tasks.spawn(servant.obey(received));
        }
        while let Some(ended) = tasks.join_next().await {
            if let Err(error) = ended? {
                // Returning ends the heartbeats, so the last one has to be sent first.
                if is_disk_full(&error, report.node.data.path()) {
                    full_disk::send_last_heartbeat(&report.node).await;
                }
                return Err(error);
            }
        }
        Ok(())
    }
}

/// A node that is at most so many blocks behind counts as caught up: under load every node is
/// occasionally a block behind its peers.
const CAUGHT_UP_BLOCKS: u64 = 5;

/// Returns whether the node has no state yet, has lost blocks, or is catching up by more than the usual block or two.
fn is_behind(node: &Node, syncing: bool, height: Height) -> bool {
    node.chain.lacks_state()
        || node.lost_block().is_some()
        || (syncing && node.highest_known().0 > height.0 + CAUGHT_UP_BLOCKS)
}

fn heartbeat(node: &Node, seq: u64, epoch_ends: Vec<CommitCertificate>) -> Heartbeat {
    let (status, head) = (node.status(), node.chain.head());
    let engine = node.engine.status();
    let evidence = engine
        .borrow()
        .equivocation_evidence
        .values()
        .cloned()
        .collect();
    let past_halt = node.progress.borrow().past_halt.clone();
    let expiry = node.certificate.due(SystemTime::now());
    let pool = node.txpool.stats();
    let pool_epoch = node.pool_epoch.borrow().unwrap_or_default();
    let history = node.history.report(status.damaged_blocks > 0);
    let first = node.chain.spec().genesis_params().into();
    let params = node.chain.params().ok().filter(|params| *params != first);
    Heartbeat {
        params: params.map(Box::new),
        pending_governance_proposal: node.proposal().map(Box::new),
        base_fee: head.header.base_fee_per_gas,
        head_certificate: head.certificate.clone().map(Box::new),
        head_timestamp: Some(head.header.timestamp),
        block_damage: node.damage(),
        epoch_end_certificates: epoch_ends,
        recently_ended_halt: past_halt,
        tls_expires_unix_s: expiry
            .and_then(|end| Some(end.duration_since(SystemTime::UNIX_EPOCH).ok()?.as_secs())),
        txpools_copied_up_to_epoch: Some(pool_epoch),
        state_history: Some(StateHistoryReport {
            oldest_readable_state: status.oldest_state_height,
            initial_state_height: node.chain.first_state(),
        }),
        node_id: node.label(),
        incarnation: node.incarnation,
        sequence_number: seq,
        height: status.height,
        oldest_block: node.chain.oldest_block(),
        configured_oldest_block: Some(node.floor()),
        // Read after `oldest`: backfill marks blocks before it counts them as held.
        damaged_block_ranges: node.gaps(),
        epoch: head.validators.epoch(),
        epoch_record_hash: Some(head.validators.record_hash()),
        leader: status.leader,
        tx_pool_size: pool.count,
        tx_pool_queued: pool.count - pool.executable,
        is_data_directory_lost: node.data.has_vanished(),
        is_archive_node: node.keeps_all_state
            && status
                .genesis_height
                .is_history_complete(status.oldest_state_height),
        block_retention: history,
        peer_count: status.peer_count,
        reachable_peers: status.reachable_peers,
        syncing: is_behind(node, status.syncing, status.height),
        catch_up_progress: node.catching_up(),
        resources: node.resources.read(),
        last_commit_age_ms: status.last_commit_age_ms,
        commit_stats: Some(node.commits.take_report(std::time::Instant::now())),
        voting: status.voting,
        unfit_reason: status.unfit_reason,
        sealed_epoch: status.sealed_epoch,
        received_votes: status.received_votes,
        block_proposal_faults: status.block_proposal_faults,
        equivocation_evidence: evidence,
    }
}

/// The facts whose changes are reported at once.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Reported {
    pool_epoch: Option<Epoch>,
    epoch: Epoch,
    voting: bool,
    unfit: bool,
    is_damaged: bool,
    lacks_history: bool,
    is_halted: bool,
    sealed: Option<Epoch>,
    syncing: bool,
    reachable: Vec<PublicKey>,
    /// Validators whose votes do not arrive at this node.
    silent: Vec<PublicKey>,
    /// Validators that contradicted themselves.
    misbehaving: Vec<PublicKey>,
    /// The proposal, its number of approvals, and the code of what it waits for.
    proposal: Option<(Hash, usize, Option<String>)>,
}

impl Reported {
    fn of(node: &Node) -> Self {
        let status = node.status();
        let pool_epoch = *node.pool_epoch.borrow();
        Self {
            pool_epoch,
            epoch: status.epoch,
            voting: status.voting,
            unfit: status.unfit_reason.is_some(),
            is_damaged: status.damaged_blocks > 0,
            lacks_history: node.lacks_history(),
            is_halted: status.chain_halt.is_some(),
            sealed: status.sealed_epoch,
            syncing: is_behind(node, status.syncing, status.height),
            reachable: status.reachable_peers,
            silent: status
                .received_votes
                .iter()
                .filter(|report| report.is_silent(status.height))
                .map(|report| report.validator)
                .collect(),
            misbehaving: status.equivocators,
            proposal: node.proposal().map(|report| {
                (
                    report.record_hash,
                    report.approvals.len(),
                    report.waits_for.map(|why| why.code),
                )
            }),
        }
    }
}

/// Triggers a heartbeat whenever a fact changes on which the registry acts.
async fn watch_changes(node: Arc<Node>, prompt: Arc<Notify>) -> anyhow::Result<()> {
    let (mut engine, mut sync) = (node.engine.status(), node.sync.status());
    let mut peers = node.network.watch_peers();
    let mut pool = node.pool_epoch.subscribe();
    let mut reported = Reported::of(&node);
    // Missing votes do not trigger the channels above.
    let mut look = ticks::every(SILENCE_LOOK);
    let mut checked = tokio::time::Instant::now();
    loop {
        tokio::select! {
            _ = look.tick() => {}
            changed = engine.changed() => changed.context("the engine stopped")?,
            changed = sync.changed() => changed.context("sync stopped")?,
            changed = pool.changed() => changed.context("the node stopped")?,
            changed = peers.changed() => changed.context("the network stopped")?,
        }
        // The engine's status changes with every round and height: the pause limits the checks.
        if let Some(pause) = CHANGES_PAUSE.checked_sub(checked.elapsed()) {
            tokio::time::sleep(pause).await;
        }
        checked = tokio::time::Instant::now();
        engine.borrow_and_update();
        sync.borrow_and_update();
        peers.borrow_and_update();
        let now = Reported::of(&node);
        if now != reported {
            reported = now;
            prompt.notify_one();
        }
    }
}

/// Passes the registry's answers on, and looks up the certificates that it wants with the next heartbeat.
async fn listen(
    mut received: mpsc::Receiver<PresenceUpdate>,
    client: RegistryClient,
    node: Arc<Node>,
    peers: Arc<PeerList>,
    ends: watch::Sender<Vec<CommitCertificate>>,
    prompt: Arc<Notify>,
) -> anyhow::Result<()> {
    let mut looked_up = Vec::new();
    while let Some(update) = received.recv().await {
        match update {
            PresenceUpdate::Registered(response) => {
                node.trust.note_registry_epoch(response.epoch);
                tracing::debug!(role = ?response.role, "registered");
                node.engine.deliver_frontier_proofs(
                    response
                        .frontier_proofs
                        .with_highest(response.highest_certificate),
                );
            }
            PresenceUpdate::NewerEpoch(epoch) => {
                node.trust.note_registry_epoch(epoch);
                tracing::info!(%epoch, "the registry reports a newer epoch; sync will fetch it");
            }
            PresenceUpdate::Answered(health) => {
                node.engine.deliver_frontier_proofs(
                    health
                        .frontier_proofs
                        .with_highest(health.highest_certificate),
                );
                node.sources
                    .set_stored_history(readers::offers(&client, health.old_block_offers));
                peers.note_joining(&health.state_sync_priority_nodes);
                if !health.is_still_ordered_not_to_vote {
                    node.engine.release_hold();
                }
                if health.epochs_lacking_end_certificate != looked_up {
                    looked_up.clone_from(&health.epochs_lacking_end_certificate);
                    let (chain, wanted) = (
                        node.chain.clone(),
                        health
                            .epochs_lacking_end_certificate
                            .into_iter()
                            .take(FrontierProofs::MAX),
                    );
                    let found: Vec<_> = tokio::task::spawn_blocking(move || {
                        wanted
                            .filter_map(|epoch| chain.epochs().last_certificate(epoch))
                            .collect()
                    })
                    .await?;
                    let has_news = !found.is_empty();
                    ends.send_replace(found);
                    if has_news {
                        prompt.notify_one();
                    }
                }
            }
            PresenceUpdate::Frontier(frontier) => {
                node.engine.deliver_frontier_proofs(
                    frontier
                        .frontier_proofs
                        .with_highest(frontier.highest_certificate),
                );
                if !frontier.is_still_ordered_not_to_vote {
                    node.engine.release_hold();
                }
            }
            PresenceUpdate::Refused(error) => tracing::debug!(%error, "refused"),
        }
    }
    Ok(())
}

/// Requests addresses of nodes. The answer is not signed: it admits no key.
async fn discover(
    client: RegistryClient,
    node: Arc<Node>,
    peers: Arc<PeerList>,
) -> anyhow::Result<()> {
    let mut tick = tokio::time::interval(DISCOVER_INTERVAL);
    loop {
        tick.tick().await;
        // Addresses are needed only to dial. The list is empty until the first peers are admitted.
        let admitted = node.network.peers();
        if !admitted.is_empty() && admitted.iter().all(|peer| peer.connected) {
            continue;
        }
        match client.discover().await {
            Ok(found) => peers.hint(&entries(found)),
            Err(error) => tracing::debug!(%error, "discovery failed"),
        }
    }
}

fn entries(found: DiscoverResponse) -> Vec<PeerEntry> {
    let entry = |node: axolotl_common::registry_api::DiscoveredNode| {
        let public_key = PublicKey::from_peer_id(&node.peer_id).ok()?;
        Some(PeerEntry {
            public_key,
            multiaddrs: node.multiaddrs,
        })
    };
    found.nodes.into_iter().filter_map(entry).collect()
}

/// Reports when no block comes although there is work.
async fn watch_blocks(
    client: RegistryClient,
    node: Arc<Node>,
    limit: Duration,
) -> anyhow::Result<()> {
    let mut reported: Option<tokio::time::Instant> = None;
    let mut tick = ticks::every(WATCH_INTERVAL);
    loop {
        tick.tick().await;
        let engine = node.engine.status().borrow().clone();
        // A round that slow executions extend, in each of its three steps, is no failure, nor is the pause between blocks.
        let limit = limit + 3 * engine.timeout_after_slow_execution + node.block_pause();
        let stalled = engine
            .work_pending_since
            .map(|since| since.elapsed())
            .filter(|age| *age >= limit);
        let Some(age) = stalled else {
            reported = None;
            continue;
        };
        if reported.is_some_and(|at| at.elapsed() < REPORT_INTERVAL) {
            continue;
        }
        reported = Some(tokio::time::Instant::now());
        let report = ConsensusFailure {
            node_id: Some(node.label()),
            reason: format!(
                "no block for {:.1} s despite pending work",
                age.as_secs_f64()
            ),
            epoch: engine.epoch,
            undecided_height: engine.height,
            round: engine.round,
            last_commit_age_ms: engine
                .last_decided_at
                .map_or(age, |at| at.elapsed())
                .as_millis() as u64,
            reachable_peers: node.network.connected(),
        };
        tracing::warn!(height = %report.undecided_height, round = %report.round, reachable = report.reachable_peers.len(), "{}", report.reason);
        match client.report_failure(&report).await {
            Ok(answer) => tracing::info!("the registry: {answer}"),
            Err(error) => tracing::warn!(%error, "the failure could not be reported"),
        }
    }
}
