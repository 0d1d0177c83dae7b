//! Who gets a snapshot or a block stream, and what it holds.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use axolotl_chain::{BlockFeed, verify_snapshot};
use axolotl_common::{
    Hash, Height, KeyPair, Signature,
    registry_api::{Notice, SNAPSHOT_PATH, SNAPSHOT_TICKET_HEADER, SnapshotReadTicket},
};
use axolotl_service::http_client;
use reqwest::Response;
use tokio::time::timeout;

use super::{Fixture, http::Server};
use crate::{
    RpcLimits,
    export::{ExportAdmission, MAX_BLOCK_STREAMS, REMEMBERED_TICKETS},
};

const DEADLINE: Duration = Duration::from_secs(20);
const TOKEN: &str = "a-token-of-clients";

pub(super) fn authority() -> KeyPair {
    KeyPair::from_seed(&[9; 32])
}

fn signed(ticket: SnapshotReadTicket, key: &KeyPair) -> SnapshotReadTicket {
    let signature = key.sign(&ticket.sign_bytes());
    SnapshotReadTicket {
        signature,
        ..ticket
    }
}

/// Returns a valid ticket for a node.
fn ticket(fixture: &Fixture) -> SnapshotReadTicket {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    let ticket = SnapshotReadTicket {
        genesis_hash: fixture.context.chain.spec().chain.genesis_hash,
        readable_node_key: fixture.validator.public(),
        issued_at_unix_ms: now.as_millis() as u64,
        includes_old_blocks: true,
        max_cpu_percent: 100,
        authority_appointment: None,
        signature: Signature::MISSING,
    };
    signed(ticket, &authority())
}

async fn ask(server: &Server, ticket: Option<&SnapshotReadTicket>) -> Response {
    ask_at(server, SNAPSHOT_PATH, ticket).await
}

async fn ask_at(server: &Server, path: &str, ticket: Option<&SnapshotReadTicket>) -> Response {
    let client = http_client::builder().no_proxy().build().unwrap();
    let request = client.get(format!("http://{}{path}", server.address));
    let json = serde_json::to_string(&ticket).unwrap();
    let request = request.header(SNAPSHOT_TICKET_HEADER, json);
    request.bearer_auth(TOKEN).send().await.unwrap()
}

async fn refusal(server: &Server, ticket: Option<&SnapshotReadTicket>) -> String {
    let response = ask(server, ticket).await;
    assert!(!response.status().is_success(), "{ticket:?}");
    response.json::<Notice>().await.unwrap().code
}

#[tokio::test]
async fn a_snapshot_download_needs_a_fresh_ticket_signed_by_the_registry() {
    let mut fixture = Fixture::new(RpcLimits::default());
    fixture.context.access.token_file = Some(TOKEN.parse().unwrap());
    for _ in 0..3 {
        fixture.mine();
    }
    let (chain, valid) = (fixture.context.chain.clone(), ticket(&fixture));
    assert_eq!(chain.stats().checkpoint_height, 0);
    let server = Server::of(fixture);

    let stranger = KeyPair::from_seed(&[8; 32]);
    let changed = |change: &dyn Fn(&mut SnapshotReadTicket)| {
        let mut ticket = valid.clone();
        change(&mut ticket);
        ticket
    };
    let resigned = |change: &dyn Fn(&mut SnapshotReadTicket)| signed(changed(change), &authority());
    assert_eq!(refusal(&server, None).await, "no_ticket");
    for (ticket, code) in [
        (signed(valid.clone(), &stranger), "no_ticket"),
        (changed(&|t| t.max_cpu_percent = 99), "no_ticket"),
        (changed(&|t| t.issued_at_unix_ms += 1), "no_ticket"),
        (
            resigned(&|t| t.readable_node_key = stranger.public()),
            "no_ticket",
        ),
        (resigned(&|t| t.genesis_hash = Hash([7; 32])), "no_ticket"),
        (
            resigned(&|t| t.issued_at_unix_ms -= 600_000),
            "stale_ticket",
        ),
        (
            resigned(&|t| t.issued_at_unix_ms += 600_000),
            "stale_ticket",
        ),
    ] {
        assert_eq!(refusal(&server, Some(&ticket)).await, code, "{ticket:?}");
    }

    let file = ask(&server, Some(&valid)).await.bytes().await.unwrap();
    let contents = verify_snapshot(chain.spec(), &mut &file[..]).unwrap();
    assert_eq!(contents.block_hash, chain.head().hash);
    assert_eq!(contents.older_block_count, 2);
    assert_eq!(refusal(&server, Some(&valid)).await, "stale_ticket");

    let state_only = resigned(&|t| {
        (t.issued_at_unix_ms, t.includes_old_blocks) = (t.issued_at_unix_ms + 1, false);
    });
    let file = ask(&server, Some(&state_only)).await.bytes().await.unwrap();
    let state = verify_snapshot(chain.spec(), &mut &file[..]).unwrap();
    assert_eq!(
        (state.state_root, state.older_block_count),
        (contents.state_root, 0)
    );
}

#[tokio::test]
async fn a_node_without_blocks_refuses_a_snapshot() {
    let fixture = Fixture::new(RpcLimits::default());
    let valid = ticket(&fixture);
    let server = Server::of(fixture);
    assert_eq!(refusal(&server, Some(&valid)).await, "no_state");
}

#[test]
fn a_used_ticket_is_refused_even_after_it_left_the_replay_cache() {
    let exports = ExportAdmission::new();
    let count = 2 * REMEMBERED_TICKETS as u64;
    assert!((0..count).all(|ms| exports.use_ticket(ms ^ 1)));
    assert!((0..count).all(|ms| !exports.use_ticket(ms)));
}

#[test]
fn after_the_clocks_are_set_back_by_a_day_new_tickets_pass_and_used_ones_do_not() {
    let exports = ExportAdmission::new();
    let each_minute = || (0..24 * 60).map(|minute| minute * 60_000);
    assert!(each_minute().all(|ms| exports.use_ticket(ms)));

    assert!(each_minute().all(|ms| exports.use_ticket(ms + 1) && !exports.use_ticket(ms)));
}

#[tokio::test]
async fn block_streams_are_limited_apart_from_snapshots_and_free_their_slots_on_close() {
    const PATH: &str = "/blocks?from=1";
    let fixture = Fixture::new(RpcLimits::default());
    fixture.mine();
    let (chain, early) = (fixture.context.chain.clone(), ticket(&fixture));
    let server = Server::of(fixture);
    let mut last = early.clone();
    let mut next = || {
        last.issued_at_unix_ms += 1;
        signed(last.clone(), &authority())
    };
    assert_eq!(ask_at(&server, PATH, None).await.status(), 403);
    let mut streams = Vec::new();
    for _ in 0..MAX_BLOCK_STREAMS {
        let stream = ask_at(&server, PATH, Some(&next())).await;
        streams.push(stream.error_for_status().unwrap());
    }
    assert_eq!(ask_at(&server, PATH, Some(&next())).await.status(), 503);

    let file = ask(&server, Some(&early)).await.bytes().await.unwrap();
    verify_snapshot(chain.spec(), &mut &file[..]).unwrap();
    assert_eq!(ask_at(&server, PATH, Some(&early)).await.status(), 403);

    // The block, and then a heartbeat.
    let mut feed = BlockFeed::new(chain, Height(1));
    let expected = [feed.next_frame().unwrap(), feed.next_frame().unwrap()].concat();
    let mut read = Vec::new();
    while read.len() < expected.len() {
        let chunk = timeout(DEADLINE, streams[0].chunk()).await.unwrap();
        read.extend_from_slice(&chunk.unwrap().unwrap());
    }
    assert!(read.starts_with(&expected));

    streams.pop();
    let freed = async { while ask_at(&server, PATH, Some(&next())).await.status() != 200 {} };
    timeout(DEADLINE, freed).await.expect("a free place");
}
