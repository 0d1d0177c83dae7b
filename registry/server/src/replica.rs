//! A registry that shares its store in etcd with others, and is either the active one or a standby.
//!
//! ```text
//!  start ──> standby ── wins the leader key ──> term (a new start of the registry on the store)
//!               ^                                 │
//!               └── lease lost, or a write fails ─┘
//! ```
//! Safety never depends on time. It rests on the guards of each write, and on the witness: the
//! replica's own record of what it last saw in etcd ([`axolotl_registry_core::kernel::failover`]).
//! See docs/decisions/0041-registry-replicas.md.

mod files;
mod standby;
mod term;

use std::{fs, sync::Arc, time::Duration};

use anyhow::{Context, ensure};
use axolotl_common::{PublicKey, registry_api::ChainHalt};
use axolotl_registry::{
    authority::read_bearer_token,
    ca::AuthorityDerivedKeys,
    etcd::Etcd,
    replica::{
        Leadership, alerts,
        election::{Announcement, LEASE_TTL},
        lookout::HaltLookout,
        metrics::ReplicaMetrics,
        witness::WitnessFile,
    },
    store::{self, Store},
};
use axolotl_service::{
    rpc_access::{TokenFile, TokenFormat},
    watchdog::SystemdWatchdog,
};
use sha2::{Digest, Sha256};
use tokio::{sync::watch, time::sleep};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use crate::{
    app::{AccessTokens, authority_key, create_data_dir},
    config::{Config, ReplicaConfig, RuntimeKind},
};

/// After losing a term, a replica waits this long before campaigning, so that healthier ones win.
const REJOIN_DELAY: Duration = Duration::from_secs(1);
/// Identifies this machine until it reboots, also inside containers.
const BOOT_ID_FILE: &str = "/proc/sys/kernel/random/boot_id";

/// What a replica keeps from one role to the next.
struct Replica {
    config: Config,
    etcd: Etcd,
    witness_file: WitnessFile,
    announcement: Announcement,
    authority_public_key: PublicKey,
    /// The CA and the token key, which are derived from the authority key.
    derived_keys: AuthorityDerivedKeys,
    access_tokens: AccessTokens,
    leadership: watch::Sender<Leadership>,
    chain_halt: watch::Sender<Option<ChainHalt>>,
    metrics: ReplicaMetrics,
}

/// Runs a replica until `stop` is cancelled.
///
/// # Errors
/// When its settings do not fit the store, the store was rolled back, or the registry fails for a reason other than etcd.
pub(crate) async fn serve(
    config: Config,
    settings: ReplicaConfig,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    // Use a probe that always passes: the replica itself ends a term that hangs, without a restart.
    let _watchdog = SystemdWatchdog::start(|| async {});
    let replica = Arc::new(Replica::open(config, &settings).await?);

    let _alerts = replica.config.alerts.clone().map(|settings| {
        let alerting = alerts::run(
            settings,
            replica.leadership.subscribe(),
            replica.chain_halt.subscribe(),
        );
        AbortOnDropHandle::new(tokio::spawn(alerting))
    });
    let lookout = HaltLookout {
        http: standby::client(&replica)?,
        own_url: settings.advertised_url.clone(),
        read_token: replica.access_tokens.read.clone(),
        node_cache_file: replica.config.data_dir.join("known_nodes.json"),
        leadership: replica.leadership.subscribe(),
        detected_chain_halt: replica.chain_halt.clone(),
    };
    let _lookout = AbortOnDropHandle::new(tokio::spawn(lookout.run()));

    let mut min_campaign_delay = Duration::ZERO;
    while let Some((candidacy, since)) = standby::run(&replica, min_campaign_delay, &stop).await? {
        let outcome = term::run(&replica, &candidacy, since, &stop).await;

        replica.publish(Leadership::Vacant);
        let resigned = tokio::spawn(candidacy.resign());
        if outcome.is_err() || stop.is_cancelled() {
            // Finish resigning before the process exits, so that another replica takes over at once
            // instead of when the lease expires.
            tokio::select! {
                _ = resigned => {}
                () = sleep(LEASE_TTL) => {}
            }
            return outcome;
        }
        min_campaign_delay = REJOIN_DELAY;
    }
    Ok(())
}

impl Replica {
    async fn open(config: Config, settings: &ReplicaConfig) -> anyhow::Result<Self> {
        create_data_dir(&config.data_dir)?;
        let witness = WitnessFile::open(&config.data_dir)?;

        let local_store_dir = store::directory(&config.data_dir);
        if local_store_dir.is_dir() {
            let local = Store::open_any(&local_store_dir)?;
            ensure!(
                local.is_vacant()? || local.is_moved()?,
                "STORE_URL is set, but DATA_DIR {} holds the store of a chain; move it with `axolotl registry store move --to etcd`",
                config.data_dir.display()
            );
        }

        // Unlike a single registry, a replica creates no secrets: all replicas need the same ones.
        let missing_file = |setting: &str, path: &std::path::Path| {
            format!(
                "{setting} {}: no such file; every replica needs a copy of the same one, which `axolotl registry store init` \
                 creates for a new chain",
                path.display()
            )
        };
        let key_file = &config.authority_key_file;
        ensure!(
            config.authority_signing_command.is_some() || key_file.exists(),
            missing_file("AUTHORITY_KEY_FILE", key_file)
        );
        let authority = authority_key(&config, None)?;

        let token = |setting, path, format| {
            read_bearer_token(path, format)?.context(missing_file(setting, path))
        };
        let admin_token = token(
            "ADMIN_TOKEN_FILE",
            &config.admin_token_file,
            TokenFormat::Admin,
        )?;
        let read_token = config
            .read_token_file
            .as_deref()
            .map(|path| token("READ_TOKEN_FILE", path, TokenFormat::Plain))
            .transpose()?;

        let machine = fs::read_to_string(BOOT_ID_FILE).context(BOOT_ID_FILE)?;
        let machine = machine.trim().to_owned();

        // Announce a digest of the tokens, by which other replicas notice that theirs differ.
        let mut tokens_digest = Sha256::new().chain_update(authority.public().0);
        for secret in std::iter::once(&admin_token)
            .chain(&read_token)
            .flat_map(TokenFile::secrets)
        {
            tokens_digest.update(secret.reveal());
        }
        let announcement = Announcement {
            url: settings.advertised_url.to_string(),
            node_runtime_name: describe_runtime(&config, &machine),
            machine_id: machine,
            access_tokens_digest: hex::encode(&tokens_digest.finalize()[..8]),
        };

        let derived_keys = authority.derive().await?;
        let access_tokens = AccessTokens::follow(admin_token, read_token)
            .or_default_read_token(&config, &derived_keys.token_key);

        Ok(Self {
            etcd: Etcd::new(&settings.etcd)?,
            witness_file: witness,
            announcement,
            authority_public_key: authority.public(),
            derived_keys,
            access_tokens,
            leadership: watch::Sender::new(Leadership::Vacant),
            chain_halt: watch::Sender::default(),
            metrics: ReplicaMetrics::default(),
            config,
        })
    }

    /// Fails unless this replica's key and settings belong to the store.
    fn check_store(&self, store: &Store) -> anyhow::Result<()> {
        store.check_usable()?;

        let etcd = &self.etcd;
        let own = self.authority_public_key;
        if let Some(found) = store.authority()? {
            ensure!(
                found == own,
                "the store {etcd} belongs to authority {found}, but this replica has the key of {own}; check the prefix in \
                 STORE_URL, or copy the authority key from another replica"
            );
        }
        Ok(())
    }

    /// Records who is active, for the standby's routes, metrics and alerts.
    fn publish(&self, leadership: Leadership) {
        self.metrics.set(&leadership);
        self.leadership.send_if_modified(|known| {
            match (&*known, &leadership) {
                (known, now) if known == now => return false,
                (Leadership::Unknown(_), Leadership::Unknown(_)) | (_, Leadership::Vacant) => {}
                (_, Leadership::Own) => tracing::info!("this replica is the active registry"),
                (_, Leadership::Other(url, _)) => tracing::info!("standing by for {url}"),
                (_, Leadership::Unknown(cause)) => {
                    tracing::error!("this replica cannot heal the chain: {cause}");
                }
            }
            *known = leadership;
            true
        });
    }
}

/// Returns what replicas must agree on to manage the same nodes.
fn describe_runtime(config: &Config, machine: &str) -> String {
    let docker = &config.docker;
    match config.runtime {
        RuntimeKind::None => "none".to_owned(),
        RuntimeKind::Kubernetes => "kubernetes".to_owned(),
        RuntimeKind::Process => {
            let directory = config.process_runtime.nodes_dir.display();
            format!("process, with NODES_DIR {directory} on machine {machine}")
        }
        RuntimeKind::Docker
            if docker.engines.is_empty() && docker.engine_address.starts_with("unix:") =>
        {
            format!("docker, with the engine of machine {machine}")
        }
        RuntimeKind::Docker => "docker, with remote engines".to_owned(),
    }
}
