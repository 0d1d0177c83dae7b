pub(in crate::import) mod support;

use std::io::Write;

use alloy_eips::eip2935::HISTORY_STORAGE_ADDRESS;
use alloy_primitives::{U64, U256};
use axolotl_client::output::UsageError;
use serde_json::{Value, json};

use self::support::{GAS_LIMIT, HEAD, Kind, Known, Site, TIME, hash};
use super::*;
use crate::import::{fields::SettingFault, heights::KeepHeightsFault, tests::old};

const REPLAY: &str = "trace_replayBlockTransactions";

macro_rules! assert_refused {
    ($outcome:expr, $fault:pat) => {
        let error = $outcome.unwrap_err();
        assert!(matches!(error.downcast_ref(), Some($fault)), "{error:#}");
    };
}

/// Checks that a template has the accounts of a plain import, and follows block `head` with so many hashes.
fn assert_continues(site: &Site, mut template: Value, head: u64, hashes: usize) {
    assert_eq!(template["number"], json!(U64::from(head + 1)));
    assert_eq!(template["parentHash"], json!(hash(head)));
    assert_eq!(template["timestamp"], json!(U64::from(TIME)));
    // The first line of a dump does not name the gas limit.
    let gas = if hashes == 1 {
        GAS_LIMIT
    } else {
        2 * GAS_LIMIT
    };
    assert_eq!(template["gasLimit"], gas.to_string());
    let history = template["alloc"]
        .as_object_mut()
        .unwrap()
        .remove(&format!("{HISTORY_STORAGE_ADDRESS:#x}"));
    let slots = (0..=head).rev().take(hashes).map(|number| {
        (
            format!("{:#x}", number % 8191),
            json!(U256::from_be_bytes(hash(number).0)),
        )
    });
    assert_eq!(history.unwrap()["storage"], Value::Object(slots.collect()));
    let plain = site
        .import(&[
            "--state",
            &site.save("plain.jsonl", &old().lines()),
            "--restart-heights",
        ])
        .unwrap();
    assert_eq!(plain.get("number"), None);
    assert_eq!(template["alloc"], plain["alloc"]);
}

#[test]
fn the_full_state_is_downloaded_from_geth_goquorum_and_besu() {
    for (kind, known) in [
        (Kind::Geth, Known::All),
        (Kind::Geth, Known::Addresses),
        (Kind::Geth, Known::Nothing),
        (Kind::GoQuorum, Known::All),
        (Kind::GoQuorum, Known::Nothing),
        (Kind::Besu, Known::Nothing),
    ] {
        println!("{kind:?}, {known:?}");
        let site = Site::start(kind, known);
        let template = site.download(&[]).unwrap();
        assert_eq!(site.node().count(REPLAY) == 0, known == Known::All);
        assert!(site.has_only_the_genesis());
        assert_continues(&site, template, HEAD, 256);
    }
}

#[test]
fn a_short_raft_chain_is_read_without_batches() {
    let site = Site::start(Kind::GoQuorum, Known::All);
    site.node().time = TIME * 1_000_000_000 - 1;
    site.node().head = 7;
    site.node().takes_batches = false;
    assert_continues(&site, site.download(&[]).unwrap(), 7, 8);
}

#[test]
fn a_download_interrupted_at_any_step_resumes_at_the_same_block() {
    for (kind, method, after, journal) in [
        (Kind::Geth, "debug_accountRange", 2, PAGES),
        (Kind::Besu, REPLAY, 25, KEYS),
        (Kind::Besu, "eth_getStorageAt", 300, VALUES),
    ] {
        let site = Site::start(kind, Known::All);
        site.download(&[]).unwrap();
        let all = site.node().count(method);
        site.node().fails = Some((method, after));
        site.download(&[]).unwrap_err();
        // What a killed process leaves behind.
        let path = site.path(&format!("chain.json.download/{journal}"));
        File::options()
            .append(true)
            .open(path)
            .unwrap()
            .write_all(b"{\"torn")
            .unwrap();
        site.save(&format!("chain.json.download/{TEMPLATE}"), "{");

        site.node().fails = None;
        site.node().head += 3;
        let template = site.download(&[]).unwrap();
        assert!(site.node().count(method) < all, "{method}");
        assert!(site.has_only_the_genesis());
        assert_continues(&site, template, HEAD, 256);
    }
}

#[test]
fn an_overloaded_node_is_asked_again() {
    let site = Site::start(Kind::Geth, Known::All);
    for status in [429, 502, 503, 504] {
        site.node().statuses = vec![status; 2];
        let template = site.download(&[]).unwrap();
        assert_eq!(site.node().count(REPLAY), 0, "{status}");
        assert_continues(&site, template, HEAD, 256);
    }
}

#[test]
fn pages_shrink_to_what_the_node_can_serve() {
    let site = Site::start(Kind::GoQuorum, Known::All);
    // The largest contracts have 40 slots, and the head's transaction created those of one.
    site.node().max_slots = 7;
    site.node().head = 380;
    let template = site.download(&[]).unwrap();
    assert_eq!(site.node().count("eth_getBalance"), 0, "read by pages");
    assert_continues(&site, template, 380, 256);

    // Without `debug_storageRangeAt`, pages of accounts shrink, and then another method takes over.
    site.node().head = HEAD;
    site.node().fails = Some(("debug_storageRangeAt", 0));
    for (max_slots, by_pages) in [(40, true), (39, false)] {
        site.node().max_slots = max_slots;
        let template = site.download(&[]).unwrap();
        assert_eq!(site.node().count("eth_getBalance") == 0, by_pages);
        assert_continues(&site, template, HEAD, 256);
    }
}

#[test]
fn batches_shrink_to_the_limit_of_the_node() {
    let site = Site::start(Kind::Besu, Known::Nothing);
    site.node().max_batch = 10;
    assert_continues(&site, site.download(&[]).unwrap(), HEAD, 256);
}

#[test]
fn an_import_reuses_the_traces_of_a_trial_import_even_after_a_reorg() {
    for (replaced_from, traced) in [(u64::MAX, 1), (395, 7)] {
        let site = Site::start(Kind::Besu, Known::Nothing);
        let from = ["--from-rpc", &site.url];
        site.run("rehearsal.json", &[&from[..], &["--chain-id=5"]].concat())
            .unwrap();
        site.node().head = 410;
        site.node().busy.push(405);
        site.node().replaced_from = replaced_from;
        let (_, report, _) = site.run("chain.json", &from).unwrap();
        assert_eq!(report.old_head.unwrap().number, 410);
        assert_eq!(site.node().count(REPLAY), traced);
        assert_eq!(site.node().count("debug_accountRange"), 0);
        assert!(site.has_only_the_genesis());
    }
}

#[test]
fn a_pruned_transaction_index_gets_a_warning() {
    let site = Site::start(Kind::GoQuorum, Known::All);
    for (oldest_indexed, warns) in [(0, false), (300, true)] {
        site.node().oldest_indexed = oldest_indexed;
        let (.., warnings) = site.run("chain.json", &["--from-rpc", &site.url]).unwrap();
        assert_eq!(site.node().count("eth_getTransactionReceipt"), 1);
        assert_eq!(
            warnings.concat().contains("--txlookuplimit 0"),
            warns,
            "{warnings:?}"
        );
    }
}

#[test]
fn a_former_clique_signer_keeps_its_fees() {
    let site = Site::start(Kind::GoQuorum, Known::Nothing);
    site.node().is_clique = true;
    assert_continues(&site, site.download(&[]).unwrap(), HEAD, 256);
}

#[test]
fn an_interrupted_trial_import_resumes_at_its_block_unless_the_node_pruned_that_state() {
    for (oldest_state, head) in [(HEAD, HEAD), (HEAD + 1, HEAD + 128)] {
        let site = Site::start(Kind::Geth, Known::All);
        site.node().fails = Some(("debug_accountRange", 2));
        site.download(&["--chain-id=5"]).unwrap_err();
        site.node().fails = None;
        site.node().head += 128;
        site.node().oldest_state = oldest_state;
        let template = site.download(&["--chain-id=5"]).unwrap();
        assert_eq!(template["parentHash"], json!(hash(head)));
    }
}

#[test]
fn an_import_is_refused_if_the_old_chain_has_later_transactions_unless_it_is_a_trial() {
    let site = Site::start(Kind::Besu, Known::Nothing);
    assert_refused!(
        site.download(&["--at-block=389", "--chain-id=4242"]),
        OldHeadFault::NotFrozen {
            head: 389,
            later: 390
        }
    );
    assert!(site.has_only_the_genesis());
    site.node().grows = true;
    assert_eq!(
        site.download(&["--chain-id=5"]).unwrap()["config"]["chainId"],
        5
    );

    site.node().grows = true;
    assert_refused!(
        site.download(&[]),
        OldHeadFault::NotFrozen {
            head: 401,
            later: 402
        }
    );
    let template = site.download(&[]).unwrap();
    assert_eq!(site.node().count(REPLAY), 1, "only the new block is traced");
    assert_continues(&site, template, 402, 256);
}

#[test]
fn an_incomplete_state_names_its_cause_and_leaves_nothing() {
    let mut site = Site::start(Kind::Besu, Known::Nothing);
    let contract = Address::with_last_byte(1).to_string();
    site.genesis["alloc"][&contract]["storage"].take();
    assert_refused!(site.download(&[]), IncompleteState::Slots(_));
    site.genesis["alloc"] = json!({});
    assert_refused!(
        site.download(&[]),
        IncompleteState::Accounts { accounts: 38, .. }
    );
    assert!(site.has_only_the_genesis());

    site.node().is_archive = false;
    assert_refused!(site.download(&[]), NoWorkingTracer { .. });
    assert_refused!(
        site.download(&["--at-block=401"]),
        OldHeadFault::Missing(401)
    );
    site.genesis["config"]["chainId"] = json!(1);
    assert_refused!(
        site.download(&[]),
        SettingFault::OtherChain {
            genesis: 1,
            node: 4242
        }
    );
    assert_eq!(site.node().count("debug_accountRange"), 0);
    assert!(site.has_only_the_genesis());
}

#[test]
fn importing_a_dump_continues_the_block_height_given_by_a_node_a_file_or_the_dumps_header() {
    let site = Site::start(Kind::Geth, Known::All);
    // Above 2^32, and the ring of hashes wraps around.
    let head = 8191 * 1_000_000 + 9;
    site.node().head = head;
    let dump = site.save("state.jsonl", &old().lines());
    let with = |blocks: &str| site.import(&["--state", &dump, &format!("--keep-heights={blocks}")]);
    assert_continues(&site, with(&site.url).unwrap(), head, 256);

    let mut blocks = Vec::from_iter((head - 255..=head).map(|number| site.node().block(number)));
    let responses = Vec::from_iter(
        blocks
            .iter()
            .map(|block| json!({ "result": block }).to_string()),
    );
    let file = site.save(
        "blocks.json",
        &format!("\u{feff}{}", responses.join("\r\n")),
    );
    assert_continues(&site, with(&file).unwrap(), head, 256);
    let with_array = |blocks: &[Value]| with(&site.save("blocks.json", &json!(blocks).to_string()));
    assert_refused!(with_array(&blocks[1..]), KeepHeightsFault::Missing(_));
    assert_refused!(with_array(&[]), KeepHeightsFault::NoBlocks(_));
    blocks[255]["stateRoot"] = json!(hash(0));
    assert_refused!(with_array(&blocks), StateImportFault::OtherBlock { .. });
    blocks[9]["hash"] = json!(hash(0));
    assert_refused!(with_array(&blocks), KeepHeightsFault::Unlinked(_));

    let own = ["--state", &dump, "--keep-heights", "--at-block=1"];
    assert_refused!(site.import(&own[2..]), UsageError(_));
    assert_refused!(site.import(&own[..3]), KeepHeightsFault::Unnamed);
    assert_refused!(site.import(&own[..2]), KeepHeightsFault::Unnamed);
    let named = json!({ "number": head, "hash": hash(head), "timestamp": TIME });
    site.save(
        "state.jsonl",
        &old()
            .lines()
            .replacen('}', &format!(r#","head":{named}}}"#), 1),
    );
    assert_continues(&site, site.import(&own[..3]).unwrap(), head, 1);
    assert_refused!(site.import(&own), KeepHeightsFault::OtherHeight(_));
    assert_continues(&site, site.import(&own[..2]).unwrap(), head, 1);
    let restarted = site.import(&["--state", &dump, "--restart-heights"]);
    assert_eq!(restarted.unwrap().get("number"), None);
}
