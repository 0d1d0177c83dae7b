//! A peer that passes on the state that an honest node serves, and changes it on the way or falls silent.

use std::{
    collections::BTreeMap,
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use alloy_primitives::Bytes;
use anyhow::{Context, ensure};
use axolotl_common::{Epoch, Height, KeyPair, PublicKey, genesis::GenesisDocument};
use axolotl_network::{Network, NetworkConfig, NetworkEvent, NetworkEvents, PeerStatus};
use tokio::task::JoinSet;

use crate::wait;

/// Timeout for the honest node to let the peer in.
const CONNECTED: Duration = Duration::from_secs(30);
/// First byte of a request for a part of the state, and of the answer.
const PART: u8 = 2;
/// Place of a byte within the key of the first account in a part.
const KEY: usize = 20;

/// What it does with the parts of the state. All else it passes on as it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Deceit {
    /// It changes a key.
    Lies,
    /// It gives no answer.
    Stalls,
}

/// The peer, until it is dropped.
pub struct Middleman {
    /// Its key.
    pub key: PublicKey,
    /// Its address, with its key.
    pub address: String,
    _tasks: JoinSet<()>,
}

impl Middleman {
    /// Connects to an honest node that admits this key, and waits for `victim`. It claims the height that a chain has.
    ///
    /// # Errors
    /// When the honest node does not let it in.
    pub async fn start(
        key: KeyPair,
        (genesis, height): (&GenesisDocument, Height),
        (honest, address): (PublicKey, String),
        victim: PublicKey,
        deceit: Deceit,
    ) -> anyhow::Result<Self> {
        let chain = genesis.chain();
        let status = move |_: &PublicKey| PeerStatus {
            chain,
            height,
            oldest: Height(1),
            head: chain.genesis,
            epoch: Epoch(0),
            sealed: None,
            unfit: false,
            version: "middleman".to_owned(),
            highest_vote_of_you: None,
            seal_of_you: None,
        };
        let config = NetworkConfig {
            key: key.clone(),
            chain,
            listen: SocketAddr::from((Ipv4Addr::LOCALHOST, 0)),
            advertise: Vec::new(),
            max_block_bytes: usize::try_from(genesis.axolotl().max_block_bytes)?,
            book: None,
            agent: "middleman".to_owned(),
        };
        let mut metrics = prometheus_client::registry::Registry::default();
        let (network, events, task) =
            Network::start(config, Arc::new(status), &mut metrics).await?;
        let mut tasks = JoinSet::new();
        tasks.spawn(async move {
            let _ = task.await;
        });
        let admitted = BTreeMap::from([(honest, vec![address]), (victim, Vec::new())]);
        network.set_allowed(admitted).await;
        let addresses = network.local_addresses();
        let address = addresses.into_iter().next().context("no address")?;
        let passes_on = network.clone();
        tasks.spawn(serve(passes_on, events, honest, deceit));
        wait::until("the honest node", CONNECTED, async || {
            ensure!(network.connected().contains(&honest), "not connected");
            Ok(())
        })
        .await?;
        Ok(Self {
            key: key.public(),
            address,
            _tasks: tasks,
        })
    }
}

/// Passes requests on until the network ends.
async fn serve(network: Network, mut events: NetworkEvents, honest: PublicKey, deceit: Deceit) {
    // The peer would notice an answer that is dropped.
    let mut unanswered = Vec::new();
    while let Some(event) = events.recv().await {
        match event {
            NetworkEvent::ReceiptsWanted {
                first,
                count,
                reply,
            } => {
                let receipts = network.request_receipts(honest, first, count).await;
                reply.send_items(receipts.unwrap_or_default());
            }
            NetworkEvent::SnapshotWanted { request, reply } => {
                let is_part = request.first() == Some(&PART);
                if is_part && deceit == Deceit::Stalls {
                    unanswered.push(reply);
                    continue;
                }
                let answer = network.request_snapshot(honest, request).await;
                let answer = answer.ok().flatten();
                reply.send_items(match is_part {
                    true => answer.map(|part| changed(&part)),
                    false => answer,
                });
            }
            _ => {}
        }
    }
}

/// Changes the key of an account in a part of the state.
fn changed(part: &[u8]) -> Bytes {
    let mut part = part.to_vec();
    if let Some(byte) = part.get_mut(KEY) {
        *byte ^= 1;
    }
    part.into()
}
