//! What the manual has for a site's surroundings, run as it is written.

use std::fs;

use anyhow::{Context, ensure};
use axolotl_tests::posts;
use serde_json::Value;
use tokio::sync::watch;

use super::{
    bed::OPERATOR,
    eventually,
    site::{Site, snippet},
};

const START_BALANCER: &str = r#"mkdir -p haproxy; cp hosts.site/ca.pem haproxy
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=balancer -addext subjectAltName=IP:10.0.0.254 \
    -keyout haproxy/key.pem -out haproxy/certificate.pem 2>/dev/null
cat haproxy/certificate.pem haproxy/key.pem >haproxy/rpc.pem
sed "s,/etc/haproxy,$PWD/haproxy," haproxy.cfg >haproxy/haproxy.cfg
/usr/sbin/haproxy -D -f haproxy/haproxy.cfg -p haproxy/pid >haproxy/log 2>&1 || { cat haproxy/log >&2; exit 1; }"#;
/// Polls one filter, each time over a new connection.
const USE_FILTER: &str = r#"call() {
    curl -fsS --max-time 20 --cacert haproxy/certificate.pem -H "Authorization: Bearer $(cat hosts.site/rpc_token)" \
        --json "{\"jsonrpc\":\"2.0\",\"id\":1,\"method\":\"$1\",\"params\":[$2]}" https://10.0.0.254:8545 | jq -ce .result
}
filter=$(call eth_newBlockFilter '')
for _ in 1 2 3 4 5 6; do call eth_getFilterChanges "$filter"; done"#;
/// Prints which of a site's ports are open on the machine `$at`.
const OPEN_PORTS: &str = r#"for port in 22 2379 2380 8080 8545 8546 9443 50051; do
    ! timeout 2 bash -c ": </dev/tcp/$at/$port" 2>/dev/null || printf '%s ' $port
done"#;
const SILENCE: &str = "add table inet silence; add chain inet silence input { type filter hook input priority 0; policy drop; }";

/// Runs `nft` for each machine. The operator does so, since the machines lack the program.
async fn nft(site: &Site<'_>, arguments: &str) -> anyhow::Result<()> {
    for machine in &site.machines {
        let script = format!("nsenter --net=/run/netns/m{machine} /usr/sbin/nft {arguments}");
        site.bed.operator(&script).await?;
    }
    Ok(())
}

async fn balancer_keeps_filters_and_outlives_each_gateway(site: &Site<'_>) -> anyhow::Result<()> {
    let bed = site.bed;
    fs::write(
        bed.directory().join("haproxy.cfg"),
        snippet("load balancer")?,
    )?;
    bed.operator(START_BALANCER).await?;
    eventually("the balancer", || bed.operator(USE_FILTER)).await?;
    for machine in site.machines.iter().copied() {
        bed.run(machine, "systemctl stop axolotl-gateway").await?;
        eventually("another gateway", || bed.operator(USE_FILTER)).await?;
        bed.run(machine, "systemctl start axolotl-gateway").await?;
    }
    bed.operator("kill $(cat haproxy/pid)").await.map(drop)
}

async fn firewall_admits_what_the_site_needs(site: &Site<'_>) -> anyhow::Result<()> {
    let (bed, first) = (site.bed, site.machines[0]);
    fs::write(bed.directory().join("axolotl.nft"), snippet("firewall")?)?;
    nft(site, "-f axolotl.nft").await?;
    let probe = format!("at=10.0.0.{first}; {OPEN_PORTS}");
    let open = [
        bed.operator(&probe).await?,
        bed.run(site.machines[1], &probe).await?,
    ];
    ensure!(
        open == ["22 8080 8545 9443", "2379 2380 8545 8546 9443 50051"],
        "{open:?}"
    );
    // Its services need new connections.
    site.play(&format!("reboot.yml --limit m{first}")).await?;
    nft(site, "delete table inet axolotl").await
}

async fn a_silent_site_raises_an_alert(site: &Site<'_>) -> anyhow::Result<()> {
    let (inbox, received) = watch::channel(Vec::<Value>::new());
    let webhook = posts::receive_at(OPERATOR, move |alert| {
        inbox.send_modify(|alerts| alerts.push(alert.clone()));
        Ok(())
    });
    let check =
        snippet("silent site")?.replace("https://alerts.example.org/axolotl", &webhook.await?);
    let script = format!(
        "mkdir -p watch; cp hosts.site/ca.pem hosts.site/read_token watch; cd watch\n{check}"
    );
    eventually("a healthy site", || site.is_healthy()).await?;
    site.bed.operator(&script).await?;
    ensure!(received.borrow().is_empty(), "{:?}", received.borrow());
    let silence = format!("'{SILENCE}; add rule inet silence input ip saddr != {OPERATOR} accept'");
    nft(site, &silence).await?;
    site.bed.operator(&script).await?;
    nft(site, "delete table inet silence").await?;
    let alert = received.borrow().first().cloned().context("no alert")?;
    let text = alert["text"].as_str().unwrap_or_default();
    ensure!(text.contains("9443"), "{alert}");
    Ok(())
}

pub(super) async fn work(site: &Site<'_>) -> anyhow::Result<()> {
    balancer_keeps_filters_and_outlives_each_gateway(site).await?;
    firewall_admits_what_the_site_needs(site).await?;
    a_silent_site_raises_an_alert(site).await
}
