//! State that is used without the lock, and the way in which effects reach it.

use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::{
        OnceLock,
        atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering},
    },
    time::Instant,
};

use axolotl_common::{
    PublicKey,
    registry_api::NodeState,
    tokens::{TokenDerivationKey, TokenId},
};
use axolotl_large_genesis::staged;
use axolotl_registry_core::check_access;
use axolotl_registry_core::{ClockReadings, Core, Effect, MetricEvent, Now, stored::StoreWrite};
use axolotl_service::rpc_access::TokenFile;
use tokio::sync::{Notify, Semaphore, watch};
use tokio_util::sync::CancellationToken;

use super::{
    KeyStanding, Setup, audit_trail::OpenEntries, signing::SIGNATURES_AT_ONCE, story, wall_ms,
};
use crate::{
    authority::SecretError,
    join_token,
    metrics::Metrics,
    signing::SigningCommand,
    store::{Store, StoreError},
};

/// State that is used without the lock.
pub(super) struct Outside {
    pub(super) token_key: TokenDerivationKey,
    /// Names the token of the readers that this process starts. No node may register with it, since no store knows it.
    pub(super) reader_token: TokenId,
    /// What signs for the authority, if its key is not in this process.
    pub(super) signing: Option<SigningCommand>,
    /// Places of signatures for directives.
    pub(super) signing_places: Semaphore,
    /// Whether the last attempt to have something signed failed.
    pub(super) signing_fails: AtomicBool,
    pub(super) join_token_file: PathBuf,
    shared_token_file: Option<PathBuf>,
    pub(super) admin_token: TokenFile,
    pub(super) read_token: Option<TokenFile>,
    pub(super) authority: PublicKey,
    /// Process ID of the supervised archiver, or 0.
    pub(super) archiver: AtomicU32,
    pub(super) started: Instant,
    pub(super) started_ms: u64,
    pub(super) metrics: Metrics,
    pub(super) replan: Notify,
    pub(super) recover: Notify,
    /// Whether the last input was a step of the recovery that had nothing to do, with all nodes healthy.
    pub(super) is_recovery_idle: AtomicBool,
    pub(super) all_healthy: AtomicBool,
    pub(super) wake_at: watch::Sender<Option<Now>>,
    pub(super) newest_event: watch::Sender<u64>,
    pub(super) streams: watch::Sender<u64>,
    /// Counts the effects after which the list of nodes may be another one.
    pub(super) revision: AtomicU64,
    pub(super) key_standings: watch::Sender<BTreeMap<PublicKey, KeyStanding>>,
    pub(super) open_entries: OpenEntries,
    pub(super) ending: CancellationToken,
    pub(super) fatal: OnceLock<String>,
}

impl Outside {
    pub(super) fn new(setup: &Setup) -> Self {
        Self {
            token_key: setup.token_key.clone(),
            signing: setup.signing.clone(),
            signing_places: Semaphore::new(SIGNATURES_AT_ONCE),
            signing_fails: AtomicBool::new(false),
            join_token_file: setup.join_token_file.clone(),
            shared_token_file: setup.shared_token_file.clone(),
            admin_token: setup.admin_token.clone(),
            read_token: setup.read_token.clone(),
            authority: setup.core.authority.public(),
            reader_token: TokenId::generate(),
            archiver: AtomicU32::new(0),
            started: Instant::now(),
            started_ms: wall_ms(),
            metrics: Metrics::new(),
            replan: Notify::new(),
            recover: Notify::new(),
            is_recovery_idle: AtomicBool::new(false),
            all_healthy: AtomicBool::new(false),
            wake_at: watch::Sender::new(None),
            newest_event: watch::Sender::new(0),
            streams: watch::Sender::new(0),
            revision: AtomicU64::new(0),
            key_standings: watch::Sender::default(),
            open_entries: OpenEntries::default(),
            ending: CancellationToken::new(),
            fatal: OnceLock::new(),
        }
    }

    /// Returns both clocks now.
    pub(super) fn at(&self) -> ClockReadings {
        ClockReadings {
            now: self.started.elapsed(),
            wall_ms: wall_ms(),
        }
    }

    /// Performs effects in their order.
    pub(super) fn perform(
        &self,
        store: &mut Store,
        effects: Vec<Effect>,
    ) -> Result<(), StoreError> {
        self.is_recovery_idle.store(false, Ordering::Relaxed);
        let mut previous = None;
        for effect in effects {
            if matches!(
                effect,
                Effect::Persist(_)
                    | Effect::Event(_)
                    | Effect::PublishNodeCounts(_)
                    | Effect::NotifyStreams
            ) {
                self.revision.fetch_add(1, Ordering::Relaxed);
            }
            match effect {
                Effect::Persist(write) => {
                    store.write(&write)?;
                    if let StoreWrite::Genesis(genesis) = &write
                        && let Ok(genesis) = genesis.read()
                    {
                        staged::complete(&self.join_token_file.with_file_name("."), &genesis)?;
                    }
                }
                Effect::Event(event) => {
                    story::log(&event, previous.as_ref());
                    self.metrics.event(&event);
                    // `AuditedCall` stores the events that have an actor.
                    if event.actor.is_none() {
                        store.put_event(&event)?;
                    }
                    self.newest_event.send_replace(event.id);
                    previous = Some(event);
                }
                Effect::NotifyStreams => self.streams.send_modify(|version| *version += 1),
                Effect::Replan => self.replan.notify_one(),
                Effect::Recover => self.recover.notify_one(),
                Effect::WakeAt(at) => {
                    self.wake_at.send_replace(at);
                }
                Effect::PublishNodeCounts(counts) => {
                    let all_healthy = counts.keys().all(|state| *state == NodeState::Healthy);
                    self.all_healthy.store(all_healthy, Ordering::Relaxed);
                    self.metrics.nodes(&counts);
                }
                Effect::RecordMetric(MetricEvent::Heartbeat) => self.metrics.heartbeat(),
                Effect::RecordMetric(MetricEvent::Restart) => self.metrics.restart(),
                Effect::RecordMetric(MetricEvent::Replacement(took)) => {
                    self.metrics.replacement(took);
                }
                Effect::RecordMetric(MetricEvent::Recovery(took)) => self.metrics.recovery(took),
            }
        }
        Ok(())
    }

    /// Writes the join token into the file from which an operator copies it to other machines.
    pub(super) fn publish_join_token(&self, core: &Core) -> Result<(), SecretError> {
        match core.state().tokens.join_token().cloned() {
            Some(id) => join_token::publish(
                &self.token_key.token(id),
                &self.join_token_file,
                self.shared_token_file.as_deref(),
            ),
            None => Ok(()),
        }
    }

    /// Makes new keys visible to [`Registry::knows`] and [`Registry::trusts`].
    pub(super) fn publish_keys(&self, core: &Core) {
        let state = core.state();
        self.key_standings.send_if_modified(|standings| {
            // A node that is no longer on record stays registered.
            let mut current = standings.clone();
            for standing in current.values_mut() {
                *standing = KeyStanding::Registered;
            }

            for record in state.nodes.all().values().map(|node| &node.record) {
                let key = record.public_key;
                match (check_access(state, record), state.is_trusted(record)) {
                    (Ok(()), true) => current.insert(key, KeyStanding::Trusted),
                    (Ok(()), false) => current.insert(key, KeyStanding::Registered),
                    (Err(_), _) => current.remove(&key),
                };
            }
            let previous = std::mem::replace(standings, current);
            previous != *standings
        });
    }
}
