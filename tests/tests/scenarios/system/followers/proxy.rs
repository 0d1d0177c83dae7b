//! An upstream in front of a real node, which decodes the node's answers to followers and alters them.

use std::{convert::Infallible, sync::Arc};

use anyhow::{Context, ensure};
use axolotl_chain::{ServedBlock, SnapshotAnswer, SnapshotRequest};
use axolotl_client::json_rpc::JsonRpcClient;
use axolotl_common::{
    ChainId, Epoch, FinalityProof, Height, KeyPair, SignedRecord, genesis::DEV_CHAIN_ID,
    membership::RecordKind,
};
use axolotl_ledger::{Block, snapshot::Part};
use axolotl_rpc::followers::protocol::{
    Announcement, GenesisPart, METHOD, SyncRequest, decode, encode,
};
use axolotl_tests::{cluster::START, wait};
use axum::{
    Json, Router,
    body::{Body, Bytes},
    extract::State,
    http::{StatusCode, header},
    response::{IntoResponse, Response},
    routing::post,
};
use futures::{StreamExt, stream};
use serde_json::Value;
use tokio::{net::TcpListener, sync::watch, task::JoinSet};

/// A piece of an answer without end: valid Base64.
static FILLER: [u8; 64 << 10] = [b'A'; 64 << 10];

/// What a proxy does to its follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lie {
    /// Blocks have another state root.
    Header,
    /// Blocks keep their header and certificate, and lose their transactions.
    Transactions,
    /// The signatures of certificates are wrong.
    Certificate,
    /// Parts of the state are wrong. Blocks are withheld, so that they are no way around.
    State,
    /// Epoch records name a stranger as a validator.
    Record,
    /// Announcements show a forced record below the follower's head that nobody has signed.
    Timeline,
    /// The genesis has another digit.
    Genesis,
    /// Announcements claim the greatest height, and no blocks follow.
    Height,
    /// Nothing but the genesis is ever answered.
    Stall,
    /// Every answer but the genesis goes on for ever.
    Endless,
    /// Every answer but the genesis is correct, and padded with white space.
    Padding,
}

/// What a proxy is.
enum Conduct {
    Lies(Liar),
    /// It changes nothing, but holds requests until this count of lies is above 0.
    HonestAfter(watch::Receiver<usize>),
    /// It announces only the head as held, but serves all blocks.
    AnnouncesNoOldBlocks,
    /// It serves the state at this height, although the node may have a newer checkpoint.
    KeepsCheckpoint(Height),
    /// It serves the summary of the genesis, but not the document.
    WithholdsGenesis,
}

struct Shared {
    http: reqwest::Client,
    node: String,
    conduct: Conduct,
}

/// A running proxy.
pub(super) struct Proxy {
    url: String,
    /// How many lies the liar has sent.
    lies: watch::Receiver<usize>,
    _server: JoinSet<std::io::Result<()>>,
}

impl Proxy {
    /// Starts a liar in front of a node of a development chain. `record` is one of that chain, from which it forges others.
    pub(super) async fn lying(
        node: &JsonRpcClient,
        lie: Lie,
        record: &SignedRecord,
    ) -> anyhow::Result<Self> {
        let (sent, lies) = watch::channel(0);
        let record = Box::new(record.clone());
        Self::start(node, Conduct::Lies(Liar { lie, record, sent }), lies).await
    }

    /// Starts an honest proxy that answers only once `liar` has lied. A follower could otherwise get everything from the honest
    /// one, and never meet the lie.
    pub(super) async fn honest_after(node: &JsonRpcClient, liar: &Self) -> anyhow::Result<Self> {
        let conduct = Conduct::HonestAfter(liar.lies.clone());
        Self::start(node, conduct, liar.lies.clone()).await
    }

    /// Starts a proxy that acts like a gateway whose first node has pruned, and whose second has not.
    pub(super) async fn announcing_no_old_blocks(node: &JsonRpcClient) -> anyhow::Result<Self> {
        Self::start(node, Conduct::AnnouncesNoOldBlocks, watch::channel(0).1).await
    }

    /// Starts a proxy whose newest checkpoint stays one that the node has served within a minute.
    pub(super) async fn keeping_checkpoint(
        node: &JsonRpcClient,
        height: u64,
    ) -> anyhow::Result<Self> {
        let conduct = Conduct::KeepsCheckpoint(Height(height));
        Self::start(node, conduct, watch::channel(0).1).await
    }

    /// Starts a proxy that acts like a node that has joined without the accounts of the genesis.
    pub(super) async fn withholding_genesis(node: &JsonRpcClient) -> anyhow::Result<Self> {
        Self::start(node, Conduct::WithholdsGenesis, watch::channel(0).1).await
    }

    async fn start(
        node: &JsonRpcClient,
        conduct: Conduct,
        lies: watch::Receiver<usize>,
    ) -> anyhow::Result<Self> {
        let shared = Shared {
            http: axolotl_service::http_client::builder().no_proxy().build()?,
            node: node.url().to_owned(),
            conduct,
        };
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let url = format!("http://{}", listener.local_addr()?);
        let router = Router::new().route("/", post(serve));
        let mut server = JoinSet::new();
        server.spawn(axum::serve(listener, router.with_state(Arc::new(shared))).into_future());
        Ok(Self {
            url,
            lies,
            _server: server,
        })
    }

    pub(super) fn url(&self) -> &str {
        &self.url
    }

    /// Waits until the lie was sent to the follower with this label.
    pub(super) async fn wait_for_lie(&self, label: &str) -> anyhow::Result<()> {
        wait::until(&format!("a lie to {label}"), START, async || {
            let lies = *self.lies.borrow();
            ensure!(lies > 0, "no answer was altered");
            Ok(())
        })
        .await
    }
}

async fn serve(State(shared): State<Arc<Shared>>, Json(call): Json<Value>) -> Response {
    shared.answer(&call).await.unwrap_or_else(|error| {
        println!("the proxy failed: {error:#}");
        StatusCode::BAD_GATEWAY.into_response()
    })
}

impl Shared {
    async fn answer(&self, call: &Value) -> anyhow::Result<Response> {
        let request: Option<SyncRequest> = call["params"][0].as_str().and_then(decode);
        let answer = match &self.conduct {
            Conduct::AnnouncesNoOldBlocks => {
                let mut answer = self.forward(call).await?;
                if matches!(request, Some(SyncRequest::Head { .. })) {
                    let announced = answer["result"].as_str().and_then(decode);
                    let mut announced: Announcement = announced.context("no announcement")?;
                    announced.oldest_height = announced.head_height;
                    answer["result"] = encode(&announced).into();
                }
                answer
            }
            Conduct::KeepsCheckpoint(height) => {
                let mut call = call.clone();
                if request == Some(SyncRequest::State(SnapshotRequest::Head(None))) {
                    let pinned = SyncRequest::State(SnapshotRequest::Head(Some(*height)));
                    call["params"][0] = encode(&pinned).into();
                }
                self.forward(&call).await?
            }
            Conduct::WithholdsGenesis => {
                let mut answer = self.forward(call).await?;
                if matches!(request, Some(SyncRequest::Genesis(_))) {
                    answer["result"] = encode(&None::<GenesisPart>).into();
                }
                answer
            }
            Conduct::HonestAfter(lies) => {
                let mut lies = lies.clone();
                lies.wait_for(|count| *count > 0).await.map(drop)?;
                self.forward(call).await?
            }
            Conduct::Lies(_) if call["method"] != METHOD => self.forward(call).await?,
            Conduct::Lies(liar) => return self.deceive(liar, call).await,
        };
        Ok(Json(answer).into_response())
    }

    async fn forward(&self, call: &Value) -> anyhow::Result<Value> {
        let answer = self.http.post(&self.node).json(call).send().await?;
        Ok(answer.json().await?)
    }

    async fn deceive(&self, liar: &Liar, call: &Value) -> anyhow::Result<Response> {
        let request: Option<SyncRequest> = call["params"][0].as_str().and_then(decode);
        let request = request.with_context(|| format!("no request in {call}"))?;
        match (liar.lie, &request) {
            (_, SyncRequest::Genesis(_) | SyncRequest::GenesisSummary) => {}
            (Lie::Stall, _) => {
                liar.count();
                return std::future::pending().await;
            }
            (Lie::Endless, _) => {
                liar.count();
                return Ok(endless(&call["id"]));
            }
            (Lie::Padding, _) => {
                liar.count();
                let answer = self.forward(call).await?.to_string();
                let padding = " ".repeat(2 * answer.len() + FILLER.len());
                return Ok((answer + &padding).into_response());
            }
            _ => {}
        }
        let mut answer = self.forward(call).await?;
        if let Some(honest) = answer["result"].as_str() {
            let altered = liar.alter(&request, honest);
            let altered = altered.with_context(|| format!("no answer to {request:?}: {honest}"))?;
            answer["result"] = altered.into();
        }
        Ok(Json(answer).into_response())
    }
}

/// Returns an answer whose result never ends.
fn endless(id: &Value) -> Response {
    let start = Bytes::from(format!(r#"{{"jsonrpc":"2.0","id":{id},"result":""#));
    let pieces = stream::iter([start]).chain(stream::repeat(Bytes::from_static(&FILLER)));
    let body = Body::from_stream(pieces.map(Ok::<Bytes, Infallible>));
    ([(header::CONTENT_TYPE, "application/json")], body).into_response()
}

struct Liar {
    lie: Lie,
    record: Box<SignedRecord>,
    sent: watch::Sender<usize>,
}

impl Liar {
    fn count(&self) {
        self.sent.send_modify(|count| *count += 1);
    }

    /// Returns what the follower gets instead of an encoded answer; `None` if that cannot be decoded.
    fn alter(&self, request: &SyncRequest, honest: &str) -> Option<String> {
        Some(match request {
            SyncRequest::Head { height, epoch, .. } => {
                let mut announcement: Announcement = decode(honest)?;
                self.alter_announcement(&mut announcement, *height, *epoch);
                self.alter_blocks(&mut announcement.blocks)?;
                encode(&announcement)
            }
            SyncRequest::Blocks(..) | SyncRequest::OldBlocks(..) => {
                let mut blocks: Vec<ServedBlock> = decode(honest)?;
                self.alter_blocks(&mut blocks)?;
                encode(&blocks)
            }
            SyncRequest::State(_) => {
                let mut answer: Option<SnapshotAnswer> = decode(honest)?;
                match &mut answer {
                    Some(SnapshotAnswer::Head(block)) => self.alter_block(block)?,
                    Some(SnapshotAnswer::Epochs(blocks)) => {
                        for block in blocks {
                            self.alter_block(block)?;
                        }
                    }
                    Some(SnapshotAnswer::Part(part)) => self.alter_part(part),
                    Some(SnapshotAnswer::Failures(_)) | None => {}
                }
                encode(&answer)
            }
            SyncRequest::Genesis(_) => {
                let mut part: Option<GenesisPart> = decode(honest)?;
                if let Some(part) = &mut part {
                    self.alter_genesis(&mut part.bytes);
                }
                encode(&part)
            }
            SyncRequest::GenesisSummary => {
                let mut summary: Option<Vec<u8>> = decode(honest)?;
                if let Some(summary) = &mut summary {
                    self.alter_genesis(summary);
                }
                encode(&summary)
            }
            SyncRequest::Receipts(..) => honest.to_owned(),
        })
    }

    /// `head` and `epoch` are those of the follower.
    fn alter_announcement(&self, announcement: &mut Announcement, head: Height, epoch: Epoch) {
        match self.lie {
            Lie::Height => announcement.head_height = Height(u64::MAX),
            Lie::Timeline if head.0 > 1 => {
                let mut forged = SignedRecord::clone(&self.record);
                forged.record.kind = RecordKind::Forced;
                forged.record.number = Epoch(epoch.0 + 1);
                forged.record.starts_after_height = Height(head.0 - 1);
                announcement.timeline_records = vec![forged];
            }
            _ => return,
        }
        self.count();
    }

    fn alter_blocks(&self, blocks: &mut Vec<ServedBlock>) -> Option<()> {
        if matches!(self.lie, Lie::State | Lie::Height) {
            blocks.clear();
        }
        blocks
            .iter_mut()
            .try_for_each(|block| self.alter_block(block))
    }

    fn alter_block(&self, served: &mut ServedBlock) -> Option<()> {
        let honest = served.clone();
        match self.lie {
            Lie::Header | Lie::Transactions => {
                let block =
                    Block::decode(&served.encoded_block, ChainId(DEV_CHAIN_ID), &|_| None).ok()?;
                let (mut header, mut transactions) = (block.header, block.transactions);
                match self.lie {
                    Lie::Header => header.state_root.0[0] ^= 1,
                    _ => transactions.clear(),
                }
                served.encoded_block = Block::new(header, transactions, block.requests).encode();
            }
            Lie::Certificate => {
                if let FinalityProof::Certificate(certificate) = &mut served.proof {
                    for (_, signature) in &mut certificate.signatures {
                        signature.0[0] ^= 1;
                    }
                }
            }
            Lie::Record => {
                for signed in &mut served.epoch_records {
                    let member = signed.record.members.last_mut()?;
                    member.public_key = KeyPair::from_seed(&[7; 32]).public();
                }
            }
            _ => {}
        }
        if *served != honest {
            self.count();
        }
        Some(())
    }

    fn alter_part(&self, part: &mut Part) {
        let value = match part {
            Part::Accounts(accounts) => {
                accounts.first_mut().map(|first| &mut first.encoded_account)
            }
            Part::Slots(slots) => slots.first_mut().map(|(_, value)| value),
            Part::Branch { children, .. } => children.first_mut().map(|(_, node)| node),
            Part::Code(codes) => codes.first_mut(),
        };
        if self.lie == Lie::State
            && let Some(byte) = value.and_then(|value| value.last_mut())
        {
            *byte ^= 1;
            self.count();
        }
    }

    /// Turns a digit into its neighbour, so that the document is still JSON.
    fn alter_genesis(&self, document: &mut [u8]) {
        if self.lie == Lie::Genesis
            && let Some(digit) = document.iter_mut().rfind(|byte| byte.is_ascii_digit())
        {
            *digit ^= 1;
            self.count();
        }
    }
}
