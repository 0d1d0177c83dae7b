//! Who can read a machine's secrets, and what a copy of its disk opens.

use std::collections::BTreeSet;

use anyhow::{Context, ensure};

use super::{eventually, site::Site};

/// Each unit, and the secrets that its user may read. `key:` is followed by the file of a private key.
const READERS: [(&str, &str); 4] = [
    (
        "gateway",
        "node_token read_token rpc_token key:gateway/tls.pem",
    ),
    (
        "node@1",
        "join_token node_token read_token key:node/tls.pem key:node-1/node.key key:node-2/node.key",
    ),
    (
        "registry",
        "admin_token backup.pass join_token read_token key:registry/tls.pem key:chain/registry/authority_key",
    ),
    ("etcd", "key:etcd/tls.pem"),
];
const TOKENS: [&str; 6] = [
    "admin_token",
    "backup.pass",
    "join_token",
    "node_token",
    "read_token",
    "rpc_token",
];
const PLACES: &str = "/etc/axolotl /var/lib/axolotl";
/// Prints each thing that the disk in `stolen` opens on the machine `$at`, and the archive `$archive`.
const PROBES: &str = r#"etc=stolen/etc/axolotl
try() { name=$1; shift; ! "$@" >/dev/null 2>&1 || echo $name; }
get() { curl --fail --silent --insecure --max-time 10 "$@"; }
with() { token=$1; shift; get --header "Authorization: Bearer $(cat $etc/site/$token)" "$@"; }
call='{"jsonrpc":"2.0","id":1,"method":"eth_chainId"}'
try admin with admin_token https://$at:9443/backup/sources
try status with read_token https://$at:9443/status
try metrics with read_token https://$at:8080/metrics
try gateway with rpc_token --json $call https://$at:8545
try node with node_token --json $call https://$at:8546
for service in gateway node registry etcd; do
    try etcd-as-$service get --cert $etc/$service/tls.pem https://$at:2379/version
    try clients-as-$service openssl verify -CAfile hosts.site/ca.pem $etc/$service/tls.pem
done
try registry-ca curl --silent --cacert stolen/var/lib/axolotl/chain/registry/ca.pem https://$at:9443/healthz
try archive axolotl backup list $archive --password-file $etc/site/backup.pass"#;
/// What a replica's disk opens. The certificates of gateway and nodes never open etcd.
const OPENED: &str = "admin status metrics gateway node clients-as-gateway clients-as-node etcd-as-registry \
    clients-as-registry etcd-as-etcd clients-as-etcd registry-ca archive";

fn words(text: &str) -> BTreeSet<&str> {
    text.split_whitespace().collect()
}

/// Searches everything that a user can read, by content. Returns the secrets that it finds.
async fn readable(site: &Site<'_>, machine: u8, user: &str) -> anyhow::Result<String> {
    let mut script = format!("cd /; as() {{ runuser -u {user} -- \"$@\" 2>/dev/null; }}\n");
    for name in TOKENS {
        let secret = site.read(&format!("hosts.site/{name}"))?;
        script += &format!("! as grep -rqF {} {PLACES} || echo {name}\n", secret.trim());
    }
    script += &format!(
        "(as grep -rl 'PRIVATE KEY' {PLACES} || true; as find {PLACES} -readable \\( -name node.key -o -name authority_key \\) || true) |
            sed 's,.*/axolotl/,key:,'"
    );
    site.bed.run(machine, &script).await
}

/// Checks that each running service's user reads its own secrets and no others, and that root finds none besides them.
pub(super) async fn are_separated(site: &Site<'_>) -> anyhow::Result<()> {
    for machine in site.machines.iter().copied() {
        let mut all = BTreeSet::new();
        for (unit, expected) in READERS {
            let script = format!(
                "pid=$(systemctl show -P MainPID axolotl-{unit}); [ $pid = 0 ] || ps -o user:30= $pid"
            );
            let user = site.bed.run(machine, &script).await?;
            if !user.is_empty() {
                let found = readable(site, machine, &user).await?;
                ensure!(
                    words(&found) == words(expected),
                    "m{machine}: {unit}, as {user}, reads {found}"
                );
                all.extend(words(expected));
            }
        }
        let found = readable(site, machine, "root").await?;
        ensure!(words(&found) == all, "m{machine} holds {found}");
    }
    Ok(())
}

/// Returns where the operator finds an archive of `site.json`, and the file with its password. 0 is the newest.
pub(super) fn archive(site: &Site<'_>, age: usize) -> anyhow::Result<(String, String)> {
    let record: serde_json::Value = serde_json::from_str(&site.read("hosts.site/site.json")?)?;
    let entry = record["archives"]
        .as_array()
        .and_then(|all| all.iter().nth_back(age));
    let field = |name: &str, first| {
        entry
            .and_then(|entry| entry[name].as_str())
            .unwrap_or(first)
    };
    Ok((
        field("url", "/mnt/backup").replace("/mnt/", "memory/"),
        format!("hosts.site/{}", field("password_file", "backup.pass")),
    ))
}

/// Copies a machine's disk to the operator's directory `stolen`.
pub(super) async fn steal(site: &Site<'_>, machine: u8) -> anyhow::Result<()> {
    // tar exits with 1 for a file that changes while it is read.
    let script = format!(
        "rm -rf stolen; mkdir stolen; tar -c -C memory/m{machine}/root etc/axolotl var/lib/axolotl | tar -x --no-same-owner -C stolen"
    );
    site.bed.operator(&script).await?;
    opens(site, |_| true).await
}

/// Checks which of the probes succeed, on every machine.
pub(super) async fn opens(site: &Site<'_>, is_expected: fn(&&str) -> bool) -> anyhow::Result<()> {
    let (archive, _) = archive(site, 0)?;
    for machine in &site.machines {
        let opened = site
            .bed
            .operator(&format!("at=10.0.0.{machine} archive={archive}; {PROBES}"))
            .await?;
        ensure!(
            words(&opened) == words(OPENED).into_iter().filter(is_expected).collect(),
            "on m{machine}, the disk opens: {opened}"
        );
    }
    Ok(())
}

/// Checks that a stolen node key gets nothing from peers or registry, and that the stolen join token admits no new key.
pub(super) async fn joins_no_peer(site: &Site<'_>, new_block: u64) -> anyhow::Result<()> {
    let status = site.status().await?;
    let peers: Vec<_> = status
        .nodes
        .values()
        .map(|node| {
            format!(
                "/ip4/{}/tcp/{}/p2p/{}",
                node.p2p_host, node.p2p_port, node.peer_id
            )
        })
        .collect();
    let script = format!(
        "export BIND_ADDR=0.0.0.0 ADVERTISE_ADDR=10.0.0.254 GENESIS_FILE=stolen/var/lib/axolotl/node-1/genesis.json BOOTSTRAP_PEERS={}
        node() {{ PORT=5100$1 HTTP_PORT=5200$1 RPC_PORT=5300$1 DATA_DIR=$2 timeout 25 axolotl node >stolen/$1.log 2>&1 || true; }}
        echo $(cut -d. -f1,2 stolen/etc/axolotl/node/join_token).$(cut -d. -f3 hosts.site/join_token) >stolen/join_token
        node 1 stolen/var/lib/axolotl/node-1 &
        export REGISTRY_URL={}
        JOIN_TOKEN_FILE=hosts.site/join_token node 2 stolen/var/lib/axolotl/node-2 &
        JOIN_TOKEN_FILE=stolen/join_token node 3 stolen/new &
        sleep 20
        axolotl block --json --rpc http://127.0.0.1:53001 | jq .number
        wait
        tail -n 8 stolen/?.log >&2
        grep -qi barred stolen/2.log
        grep -qi token stolen/3.log",
        peers.join(","),
        site.registry().await?
    );
    let height = site.bed.operator(&script).await?;
    let digits = height.trim_matches('"');
    let height = digits
        .strip_prefix("0x")
        .map_or_else(|| digits.parse(), |hex| u64::from_str_radix(hex, 16))
        .context("the stolen node's height")?;
    ensure!(
        height < new_block,
        "the stolen node has synced to block {height}"
    );
    let nodes = eventually("the status", || site.status()).await?.nodes;
    ensure!(nodes.keys().eq(status.nodes.keys()), "{nodes:?}");
    Ok(())
}
