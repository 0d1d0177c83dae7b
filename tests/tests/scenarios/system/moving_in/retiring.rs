//! The old node is deleted after the move, and a copy of its blocks takes its place.

use axolotl_tests::ports::free_port;

use super::*;

/// The recorded methods that need the old chain's state.
const STATE_METHODS: [&str; 6] = [
    "debug_traceTransaction",
    "eth_call",
    "eth_getBalance",
    "eth_getCode",
    "eth_getStorageAt",
    "eth_getTransactionCount",
];

impl Migration {
    /// Returns the line that verifies the copy against the new chain.
    fn verify_line(&self) -> String {
        let gateway = self.dao.app.rpc.url();
        format!(
            "{NO_EARLIER_CHAIN} genesis verify --history {} --rpc {gateway}",
            self.history_url
        )
    }

    pub(super) async fn check_copy_at(&self, gateway: &JsonRpcClient) -> anyhow::Result<()> {
        for (method, params, expected) in &self.recorded {
            let found = gateway.call(method, params.clone()).await;
            let is_right = match &found {
                Ok(result) => result == expected && !STATE_METHODS.contains(method),
                Err(RpcError::Refused { reason, .. }) => {
                    STATE_METHODS.contains(method) && reason.as_deref() == Some("state_not_held")
                }
                Err(_) => false,
            };
            ensure!(
                is_right,
                "{method} {params}: {found:?} instead of {expected}"
            );
        }
        Ok(())
    }

    /// Compares the chains as they are, and then with a new chain that has lost a slot.
    async fn compare_chains(&self) -> anyhow::Result<()> {
        let compare = format!(
            "{} --from-rpc {} --genesis new.json",
            self.verify_line(),
            self.old_url
        );
        let verdict = self.new.json(&compare).await?;
        let mut counts = verdict["compared"]
            .as_object()
            .context("nothing compared")?
            .values();
        ensure!(
            counts.all(|count| *count != 0) && verdict["warnings"] == json!([]),
            "{verdict}"
        );

        let mut template: Value = serde_json::from_slice(&fs::read(self.new.path("new.json"))?)?;
        template["alloc"][format!("{:#x}", self.dao.token)]["storage"] = json!({});
        let faulty = Shell::new()?;
        fs::write(faulty.path("faulty.json"), template.to_string())?;
        let settings = format!("HISTORY_URL={}", self.history_url);
        let gateway = faulty
            .up(&settings, "--nodes 1 --genesis faulty.json")
            .await?;

        let compare = compare.replace(self.dao.app.rpc.url(), gateway.url());
        let (is_equal, printed, _) = self.new.output(&format!("{compare} --json")).await?;
        let verdict: Value = serde_json::from_str(&printed)?;
        ensure!(
            !is_equal && verdict["differences"][0]["method"] == "eth_getStorageAt",
            "{verdict}"
        );
        faulty.0.finish().await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_copy_of_the_old_chains_history_is_served_after_the_old_node_is_deleted()
-> anyhow::Result<()> {
    let mut moved = Box::pin(Migration::perform(Source::RpcWithCopy, HIGH_ORIGIN, 1)).await?;
    Box::pin(moved.compare_chains()).await?;
    moved.old.run("down --wipe --yes").await?;

    let gateway = moved.dao.app.rpc.clone();
    moved.check_copy_at(&gateway).await?;
    moved.dao.transfer_and_check_votes().await?;
    moved.dao.check_logs().await?;

    // The transfer is in a later block of this gateway's source, which is no old chain that runs on.
    let port = free_port()?;
    let settings = [("HISTORY_URL", gateway.url())];
    let second = moved.cluster().start_gateway_with(port, &settings).await?;
    moved.check_copy_at(&second).await?;
    wait::until(
        "the second gateway to check its source",
        START,
        async || {
            ensure!(
                moved
                    .new
                    .0
                    .metric_at(second.url(), "axolotl_gateway_history_up")
                    .await?
                    == 1,
                "not yet"
            );
            Ok(())
        },
    )
    .await?;
    checks::goes_on(&second, 2).await?;
    let warnings = moved
        .new
        .0
        .metric_at(second.url(), "axolotl_gateway_warnings")
        .await?;
    ensure!(warnings == 0, "{}", moved.new.0.log("gateway")?);

    let mut paths = fs::read_dir(&moved.history_url)?
        .flatten()
        .map(|entry| entry.path());
    let blocks = paths.find(|path| path.extension().is_some_and(|name| name == "zst"));
    let blocks = blocks.context("no file of blocks")?;
    let mut bytes = fs::read(&blocks)?;
    fs::remove_file(&blocks)?;
    wait::until("the strict check to miss the file", START, async || {
        let check = "status --check --strict";
        moved.new.refuses(check, "the gateway warns").await
    })
    .await?;

    // Without --rpc, the command finds the chain by its home.
    bytes[100] ^= 1;
    fs::write(&blocks, bytes)?;
    let verify = format!("genesis verify --history {}", moved.history_url);
    moved
        .new
        .refuses(&verify, "lacks the earlier chain")
        .await?;
    let verify = format!("{NO_EARLIER_CHAIN} {verify}");
    moved.new.refuses(&verify, "is damaged").await?;

    let of_node = "status --data-dir chain/nodes/node1/data";
    moved.new.refuses(of_node, "belongs to a node").await?;
    moved.finish().await
}
