//! Copies a made-up QBFT chain with the real program, and serves the copy through a gateway:
//! `cargo bench -p axolotl --bench old_history -- [blocks]`.
//!
//! One block in ten has two token transfers. The chain is measured at a tenth of its length too,
//! which shows what grows with it. The stand-in for the old node answers from memory, about 2 GB
//! for a million blocks, and serves receipts one by one, as GoQuorum does.
#![allow(clippy::unwrap_used, reason = "as in tests")]

use std::{
    collections::HashMap,
    fs,
    io::{Read, Write},
    net::{TcpListener, TcpStream},
    path::Path,
    process::{Command, Stdio},
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use alloy_consensus::EMPTY_ROOT_HASH;
use alloy_primitives::{B256, U64, keccak256};
use axolotl_old_chain::sample::{CHAIN_ID, SampleChain, recipient};
use axum::{Json, Router, extract::State, routing::post};
use serde_json::{Value, json};

const PROGRAM: &str = env!("CARGO_BIN_EXE_axolotl");

/// Repetitions, of which the median counts.
const LOOKUPS: usize = 500;
const STARTS: usize = 9;

/// The answers of the old node, as JSON.
#[derive(Default)]
struct OldNode {
    blocks: Vec<String>,
    receipts: HashMap<B256, String>,
}

impl OldNode {
    fn generate(blocks: u64) -> Self {
        let mut node = Self::default();
        let mut chain = SampleChain::default();
        for height in 0..blocks {
            let is_busy = height.is_multiple_of(10);
            // The import checks the accounts against the root of its last block, and there are none.
            if (height + 1).is_multiple_of(blocks / 10) {
                chain.state_root = EMPTY_ROOT_HASH;
            } else if is_busy {
                chain.state_root = keccak256(height.to_be_bytes());
            }

            let sample = chain.next_block(2 * u64::from(is_busy));
            node.blocks.push(Value::from(sample.block).to_string());
            for receipt in sample.receipts {
                let hash = receipt["transactionHash"]
                    .as_str()
                    .unwrap()
                    .parse()
                    .unwrap();
                node.receipts.insert(hash, receipt.to_string());
            }
        }
        node
    }

    fn answer(&self, call: &Value) -> String {
        if let Some(calls) = call.as_array() {
            let answers: Vec<String> = calls.iter().map(|call| self.answer(call)).collect();
            return format!("[{}]", answers.join(","));
        }

        let first = call["params"][0].as_str().unwrap_or_default();
        let result = match call["method"].as_str().unwrap() {
            "eth_chainId" => json!(U64::from(CHAIN_ID)).to_string(),
            "eth_blockNumber" => json!(U64::from(self.blocks.len() - 1)).to_string(),
            "eth_getBlockByNumber" => {
                self.blocks[first.parse::<U64>().unwrap().to::<usize>()].clone()
            }
            "eth_getTransactionReceipt" => self.receipts[&first.parse::<B256>().unwrap()].clone(),
            _ => {
                return json!({ "id": call["id"], "error": { "code": -32601, "message": "none" } })
                    .to_string();
            }
        };
        format!(
            r#"{{"jsonrpc":"2.0","id":{},"result":{result}}}"#,
            call["id"]
        )
    }

    /// Serves the chain in the background, and returns its URL.
    fn serve(self: Arc<Self>) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());

        let answer = async |State(node): State<Arc<Self>>, Json(call)| node.answer(&call);
        let routes = Router::new().route("/", post(answer)).with_state(self);
        thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build();
            runtime.unwrap().block_on(async {
                let listener = tokio::net::TcpListener::from_std(listener).unwrap();
                axum::serve(listener, routes).await
            })
        });
        url
    }
}

/// Returns a command of the program, whose line has no quotes.
fn axolotl(directory: &Path, line: &str) -> Command {
    let mut command = Command::new(PROGRAM);
    command
        .args(line.split_whitespace())
        .env("AXOLOTL_HOME", directory.join("home"))
        .current_dir(directory);
    command
}

fn run(directory: &Path, line: &str) -> Value {
    let output = axolotl(directory, line).arg("--json").output().unwrap();
    assert!(
        output.status.success(),
        "{line}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    serde_json::from_slice(&output.stdout).unwrap()
}

/// As [`run`]; also returns the peak of the process's resident memory, MB.
fn run_watching_memory(directory: &Path, line: &str) -> (Value, f64) {
    let report = directory.join("report.json");
    let mut command = axolotl(directory, line);
    command
        .arg("--json")
        .stdout(fs::File::create(&report).unwrap());
    let mut process = command.spawn().unwrap();

    let mut peak_kb = 0.0;
    while process.try_wait().unwrap().is_none() {
        let status = fs::read_to_string(format!("/proc/{}/status", process.id())).unwrap();
        // A process that has just exited has no such line.
        if let Some(value) = status.lines().find_map(|line| line.strip_prefix("VmHWM:")) {
            peak_kb = value.trim_end_matches("kB").trim().parse().unwrap();
        }
        #[allow(
            clippy::disallowed_methods,
            reason = "it samples, and waits for no condition"
        )]
        thread::sleep(Duration::from_millis(20));
    }

    assert!(process.wait().unwrap().success(), "{line}");
    (
        serde_json::from_slice(&fs::read(report).unwrap()).unwrap(),
        peak_kb / 1e3,
    )
}

/// Returns the result of a call; `None` if there is none yet.
fn call(port: u16, method: &str, params: &Value) -> Option<Value> {
    let body = json!({ "jsonrpc": "2.0", "id": 1, "method": method, "params": params }).to_string();
    let length = body.len();
    let request = format!(
        "POST / HTTP/1.0\r\nHost: localhost\r\nContent-Type: application/json\r\nContent-Length: {length}\r\n\r\n{body}"
    );

    let mut stream = TcpStream::connect(("127.0.0.1", port)).ok()?;
    let mut response = String::new();
    stream.write_all(request.as_bytes()).ok()?;
    stream.read_to_string(&mut response).ok()?;

    let mut answer: Value = serde_json::from_str(response.split_once("\r\n\r\n")?.1).ok()?;
    Some(answer["result"].take()).filter(|result| !result.is_null())
}

fn median_ms(count: usize, mut measure: impl FnMut(usize) -> Duration) -> f64 {
    let mut times: Vec<Duration> = (0..count).map(&mut measure).collect();
    times.sort();
    times[count / 2].as_secs_f64() * 1e3
}

fn timed(work: impl FnOnce()) -> Duration {
    let started_at = Instant::now();
    work();
    started_at.elapsed()
}

/// Copies the first `blocks` blocks, starts a chain after them, and prints a row of figures.
fn measure(node: &OldNode, url: &str, blocks: u64) {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    fs::write(directory.join("state.json"), r#"{"accounts":{}}"#).unwrap();
    let last = blocks - 1;
    let import = format!(
        "genesis import --chain-id 5 --state state.json --keep-heights={url} --at-block {last} --history copy --out new.json"
    );
    let started_at = Instant::now();
    let (report, memory) = run_watching_memory(directory, &import);
    let rate = blocks as f64 / started_at.elapsed().as_secs_f64();
    let megabytes = report["history"]["bytes"].as_f64().unwrap() / 1e6;

    let registry =
        run(directory, "up --detach --nodes 1 --genesis new.json")["registry_url"].clone();
    let port = TcpListener::bind("127.0.0.1:0")
        .unwrap()
        .local_addr()
        .unwrap()
        .port();
    let gateway = format!(
        "gateway --port {port} --registry-url {} --history-url {}/copy",
        registry.as_str().unwrap(),
        directory.display()
    );
    let start_gateway = || {
        let process = axolotl(directory, &gateway)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn();
        let started_at = Instant::now();
        while call(port, "eth_getBlockByNumber", &json!(["0x5", false])).is_none() {
            assert!(
                started_at.elapsed() < Duration::from_mins(1),
                "the gateway serves no old block"
            );
            thread::yield_now();
        }
        (process.unwrap(), started_at.elapsed())
    };
    let start_ms = median_ms(STARTS, |_| {
        let (mut process, time) = start_gateway();
        process.kill().and_then(|()| process.wait()).unwrap();
        time
    });

    let (mut process, _) = start_gateway();
    let busy_height = |draw: usize| (draw as u64 * 7_919 % (blocks / 10)) * 10;
    let receipt_ms = median_ms(LOOKUPS, |draw| {
        let block: Value = node.blocks[busy_height(draw) as usize].parse().unwrap();
        let params = json!([block["transactions"][0]["hash"]]);
        timed(|| drop(call(port, "eth_getTransactionReceipt", &params).unwrap()))
    });
    let search_ms = median_ms(STARTS, |draw| {
        let topics = json!([null, null, recipient(busy_height(draw), 1)]);
        let params = json!([{ "fromBlock": "0x0", "toBlock": U64::from(last), "topics": topics }]);
        timed(|| {
            assert_eq!(
                call(port, "eth_getLogs", &params)
                    .unwrap()
                    .as_array()
                    .unwrap()
                    .len(),
                1
            );
        })
    });

    let verify = format!("genesis verify --history copy --rpc http://127.0.0.1:{port}");
    let verify_s = timed(|| drop(run(directory, &verify))).as_secs_f64();
    process.kill().and_then(|()| process.wait()).unwrap();
    assert!(
        axolotl(directory, "down")
            .output()
            .unwrap()
            .status
            .success()
    );
    println!(
        "| {blocks} | {rate:.0} | {memory:.0} | {megabytes:.1} | {start_ms:.1} | {receipt_ms:.2} | {search_ms:.1} | {verify_s:.1} |"
    );
}

fn main() {
    // cargo passes flags of its own, which are no numbers.
    let mut numbers = std::env::args().filter_map(|text| text.parse().ok());
    let blocks: u64 = numbers.next().unwrap_or(1_000_000);
    assert!(
        blocks.is_multiple_of(100) && blocks > 0,
        "expected a multiple of 100"
    );

    let node = Arc::new(OldNode::generate(blocks));
    let url = Arc::clone(&node).serve();
    println!(
        "| Blocks | copied a second | peak RSS, MB | disk, MB | start, ms | receipt, ms | rare log, ms | verify, s |"
    );
    println!("|---|---|---|---|---|---|---|---|");
    for length in [blocks / 10, blocks] {
        measure(&node, &url, length);
    }
}
