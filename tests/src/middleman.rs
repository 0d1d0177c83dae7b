//! A peer that passes on the state and the blocks that an honest node serves, and changes them on the way or falls silent.

use std::{
    collections::BTreeMap,
    net::{Ipv4Addr, SocketAddr},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use alloy_primitives::Bytes;
use anyhow::{Context, ensure};
use axolotl_client::accounts::SigningAccount;
use axolotl_common::{
    Epoch, FinalityProof, Height, KeyPair, PublicKey,
    genesis::{DEV_CHAIN_ID, GenesisDocument},
};
use axolotl_ledger::{Block, Transaction};
use axolotl_network::{Network, NetworkConfig, NetworkEvent, NetworkEvents, PeerStatus, SyncBlock};
use axolotl_storage::block_log::{decode_receipts, encode_receipts};
use tokio::task::JoinSet;

use crate::wait;

/// Timeout for the honest node to let the peer in.
const CONNECTED: Duration = Duration::from_secs(30);
/// First byte of a request for a part of the state, and of the answer.
const PART: u8 = 2;
/// Place of a byte within the key of the first account in a part.
const KEY: usize = 20;

/// The old block that is forged.
pub const FORGED_BLOCK: Height = Height(700);

/// What it does with the parts of the state, or with [`FORGED_BLOCK`]. All else it passes on as it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Deceit {
    /// It changes a key.
    Lies,
    /// It gives no answer.
    Stalls,
    /// Nothing.
    Honest,
    /// It drops a transaction of the block.
    ForgesBody,
    /// It signs a transaction of the block with another key.
    ForgesSender,
    /// It changes the gas price in a receipt, which no root covers.
    ForgesReceipt,
    /// It changes a signature of the certificate.
    ForgesCertificate,
}

/// The peer, until it is dropped.
pub struct Middleman {
    pub key: PublicKey,
    /// Its address, with its key.
    pub address: String,
    forged: Arc<AtomicBool>,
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
            oldest_held_height: Height(1),
            head_hash: chain.genesis_hash,
            epoch: Epoch(0),
            sealed_epoch: None,
            is_unfit_to_vote: false,
            software_version: "middleman".to_owned(),
            receiver_highest_vote: None,
            receiver_sealed_note: None,
        };
        let config = NetworkConfig {
            key: key.clone(),
            chain,
            listen_address: SocketAddr::from((Ipv4Addr::LOCALHOST, 0)),
            advertised_addresses: Vec::new(),
            max_block_bytes: usize::try_from(genesis.initial_params().max_block_bytes)?,
            peer_book_path: None,
            agent_version: "middleman".to_owned(),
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
        let forged = Arc::default();
        tasks.spawn(serve(
            passes_on,
            events,
            honest,
            deceit,
            Arc::clone(&forged),
        ));
        wait::until("the honest node", CONNECTED, async || {
            ensure!(network.connected().contains(&honest), "not connected");
            Ok(())
        })
        .await?;
        Ok(Self {
            key: key.public(),
            address,
            forged,
            _tasks: tasks,
        })
    }

    /// Whether it has sent a forgery of [`FORGED_BLOCK`].
    pub fn has_forged(&self) -> bool {
        self.forged.load(Ordering::Relaxed)
    }
}

/// Passes requests on until the network ends.
async fn serve(
    network: Network,
    mut events: NetworkEvents,
    honest: PublicKey,
    deceit: Deceit,
    forged: Arc<AtomicBool>,
) {
    let is_about_state = matches!(deceit, Deceit::Lies | Deceit::Stalls);
    let place = |first: Height| {
        FORGED_BLOCK
            .0
            .checked_sub(first.0)
            .map_or(usize::MAX, |place| place as usize)
    };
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
                let mut receipts = receipts.unwrap_or_default();
                if let Some(own) = receipts
                    .get_mut(place(first))
                    .filter(|_| deceit == Deceit::ForgesReceipt)
                {
                    forged.store(forge_receipts(own).is_ok(), Ordering::Relaxed);
                }
                reply.send_items(receipts);
            }
            NetworkEvent::BlocksWanted {
                first,
                count,
                reply,
                ..
            } if !is_about_state => {
                let mut blocks = network
                    .request_blocks(honest, first, count)
                    .await
                    .unwrap_or_default();
                if let Some(own) = blocks
                    .get_mut(place(first))
                    .filter(|_| !matches!(deceit, Deceit::ForgesReceipt | Deceit::Honest))
                {
                    forged.store(forge_block(own, deceit).is_ok(), Ordering::Relaxed);
                }
                reply.send(blocks);
            }
            NetworkEvent::SnapshotWanted { request, reply, .. } => {
                let is_part = is_about_state && request.first() == Some(&PART);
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

fn forge_receipts(encoded: &mut Bytes) -> anyhow::Result<()> {
    let mut receipts = decode_receipts(encoded)?;
    receipts
        .first_mut()
        .context("no receipt")?
        .effective_gas_price += 1;
    *encoded = encode_receipts(&receipts).into();
    Ok(())
}

fn forge_block(sent: &mut SyncBlock, deceit: Deceit) -> anyhow::Result<()> {
    if let (Deceit::ForgesCertificate, FinalityProof::Certificate(certificate)) =
        (deceit, &mut sent.finality_proof)
    {
        certificate.signatures[0].1.0[7] ^= 1;
        return Ok(());
    }
    let block = Block::decode(&sent.encoded_block, DEV_CHAIN_ID.into(), &|_| None)?;
    let mut transactions = block.transactions.clone();
    let last = transactions.pop().context("an empty block")?;
    if deceit == Deceit::ForgesSender {
        let unsigned = last
            .envelope()
            .as_eip1559()
            .context("another type")?
            .tx()
            .clone();
        let signed = SigningAccount::random().sign(unsigned);
        transactions.push(Transaction::decode(&signed.raw, DEV_CHAIN_ID.into())?.into());
    }
    sent.encoded_block = Block::new(block.header, transactions, block.requests)
        .encode()
        .into();
    Ok(())
}
