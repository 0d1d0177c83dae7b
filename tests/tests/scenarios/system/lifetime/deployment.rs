//! What is deployed, and its files.

use std::fs;

use axolotl_client::accounts::SigningAccount;
use axolotl_tests::{
    Timers,
    dice::Dice,
    files,
    ports::{Ports, free_port},
    soak,
};
use serde_json::Value;

use super::shell::{Kind, Shell, Unit};

pub(super) const VALIDATORS: usize = 4;
/// The development account that writes the first blocks.
pub(super) const HISTORIAN: usize = 1;
/// Every token of a secure deployment, except for the registry's admin and join tokens.
pub(super) const TOKEN: &str = "5e5e5e5e5e5e5e5e5e5e5e5e5e5e5e5e5e5e5e5e5e5e5e5e5e5e5e5e5e5e5e5e";
const TLS: &str = "TLS_CERT_FILE=$PWD/cert.pem TLS_KEY_FILE=$PWD/key.pem RPC_TOKEN_FILE=$PWD/token";

/// Each machine is a loopback address. Machine 0 has the gateway, and a single registry; 1 to 3 have etcd and replicas.
#[derive(Clone, Debug, Default)]
pub(super) struct Deployment {
    /// Whether the registry starts the nodes. They then share one machine, and cannot have owners.
    pub(super) managed: bool,
    pub(super) etcd: bool,
    pub(super) zones: bool,
    pub(super) owners: bool,
    /// One offline key, in `offline.key`.
    pub(super) offline: bool,
    /// TLS and tokens.
    pub(super) secure: bool,
    /// A genesis above 2 MiB.
    pub(super) large: bool,
    /// A genesis that leaves Osaka to a record.
    pub(super) lacks_osaka: bool,
    /// Height of the genesis block.
    pub(super) origin: u64,
    /// A continuous backup in `archive`, which all replicas share. Its password is the token.
    pub(super) archived: bool,
    /// Whether new nodes use state sync, and backfill so slowly that the next steps find them at it.
    pub(super) slow_backfill: bool,
    /// The machine of each validator, then of each spare.
    pub(super) machines: Vec<usize>,
}

pub(super) fn host(machine: usize) -> String {
    format!("127.0.0.{}", machine + 1)
}

/// The data directory of a registry's unit.
pub(super) fn registry_dir(unit: &str) -> String {
    format!("{unit}/chain/registry")
}

/// The default seeds cover every case. Seed 1, which checks every change, begins above 2^32.
fn draw_origin(dice: &mut Dice) -> u64 {
    match dice.below(6) {
        0 => 0,
        // The chain passes 2^32 during its life.
        1 => (1 << 32) - 1 - dice.below(50),
        3 | 4 => 1 + dice.below(100_000_000),
        _ => (1 << 32) + dice.below(1 << 40),
    }
}

impl Deployment {
    pub(super) fn draw(dice: &mut Dice) -> Self {
        let origin = draw_origin(&mut dice.fork());
        let managed = dice.one_in(3);
        let mut machines = dice.pick(&[[1, 1, 2, 3], [1, 2, 3, 4]]).to_vec();
        for _ in 0..dice.pick(&[0, 1, 2, 2]) {
            machines.push(dice.pick(&[1, 2, 3]));
        }
        Self {
            managed,
            etcd: dice.one_in(2),
            zones: !dice.one_in(3),
            owners: dice.one_in(3) && !managed,
            offline: false,
            secure: dice.one_in(2),
            large: dice.one_in(3),
            lacks_osaka: true,
            origin,
            archived: true,
            slow_backfill: true,
            machines,
        }
    }

    pub(super) fn spares(&self) -> usize {
        self.machines.len() - VALIDATORS
    }

    /// Returns the settings that all nodes share.
    fn of_nodes(&self) -> Vec<String> {
        // The client adds two or three blocks a second, so a backfill takes a third as long as the life so far.
        let rate = format!("BACKFILL_RATE={}", if soak() { 40 } else { 8 });
        let slow = ["SYNC=snapshot".to_owned(), rate]
            .into_iter()
            .filter(|_| self.slow_backfill);
        slow.chain(["ADDRESS_INDEX=true".to_owned()]).collect()
    }

    /// Returns the setting that accepts a missing backup, and the `crash` model of a chain with owners.
    fn waiver(&self) -> &'static str {
        if self.owners {
            "WITHOUT=backup,byzantine-model"
        } else {
            "WITHOUT=backup"
        }
    }

    fn if_secure<'a>(&self, settings: &'a str) -> &'a str {
        if self.secure { settings } else { "" }
    }

    /// Writes all files; returns the units in the order in which they start.
    pub(super) async fn install(&self, shell: &Shell, webhook: &str) -> anyhow::Result<Vec<Unit>> {
        let issued =
            rcgen::generate_simple_self_signed(Vec::from_iter((0..=VALIDATORS).map(host)))?;
        fs::write(shell.path().join("cert.pem"), issued.cert.pem())?;
        fs::write(
            shell.path().join("key.pem"),
            issued.signing_key.serialize_pem(),
        )?;
        shell.run(&format!("echo {TOKEN} >token")).await?;
        self.write_genesis(shell).await?;
        let mut units = if self.etcd {
            etcd(shell).await?
        } else {
            Vec::new()
        };
        let urls = self.registries(shell, webhook, &mut units).await?;
        let registry = format!(
            "REGISTRY_URL={urls} {}",
            self.if_secure("READ_TOKEN_FILE=token")
        );
        let tls = self.if_secure(TLS);
        let mut rpc_urls = Vec::new();
        for (number, &machine) in (1..).zip(&self.machines).filter(|_| !self.managed) {
            let (name, host) = (format!("node{number}"), host(machine));
            let (p2p, http, rpc) = (free_port()?, free_port()?, free_port()?);
            rpc_urls.push(format!("https://{host}:{rpc}"));
            let zone = if self.zones {
                format!("ZONE=m{machine}")
            } else {
                String::new()
            };
            let settings = format!(
                "NODE_ID={name} BIND_ADDR={host} ADVERTISE_ADDR={host} PORT={p2p} HTTP_PORT={http} RPC_PORT={rpc} \
                 JOIN_TOKEN_FILE=join_token {} {zone} {registry} {tls} {}",
                self.of_nodes().join(" "),
                self.waiver()
            );
            shell.write_settings(&name, &settings).await?;
            units.push(Unit::new(
                name,
                Kind::Node,
                machine,
                format!("http://{host}:{http}"),
            ));
        }
        let (port, access) = (
            free_port()?,
            self.if_secure("CA_FILE=cas.pem GATEWAY_TOKEN_FILE=token"),
        );

        // On a chain with owners, a gateway sends its token only to the nodes that it is given.
        let nodes = if self.owners && self.secure {
            format!("GATEWAY_NODES={}", rpc_urls.join(","))
        } else {
            String::new()
        };

        // A chain with a drawn origin continues one that never existed.
        let history = if self.origin > 0 {
            "WITHOUT=old-history"
        } else {
            ""
        };
        shell
            .write_settings(
                "gateway",
                &format!("GATEWAY_PORT={port} {registry} {tls} {access} {nodes} {history}"),
            )
            .await?;
        let url = format!("http{}://{}:{port}", self.if_secure("s"), host(0));
        let access = self.if_secure("CA_FILE=cas.pem SSL_CERT_FILE=cas.pem RPC_TOKEN_FILE=token");
        shell
            .write_settings("client", &format!("AXOLOTL_RPC={url} {registry} {access}"))
            .await?;
        units.push(Unit::new("gateway".to_owned(), Kind::Gateway, 0, url));
        Ok(units)
    }

    async fn write_genesis(&self, shell: &Shell) -> anyhow::Result<()> {
        let [funder, historian] = [0, HISTORIAN].map(|index| SigningAccount::dev(index).address());
        let mut line = format!(
            "axolotl genesis template --chain-id 4242 --fund {funder}=1000000ether --fund {historian}=100ether --out chain.json"
        );
        for number in (1..=VALIDATORS).filter(|_| self.owners) {
            line += &format!(
                " --owner org{number},$(axolotl owner new-key org{number}.key --json | jq -r .public_key),\
                 $(axolotl keys init --data-dir node{number}/node --node-id node{number} --json | jq -r .public_key)"
            );
        }
        if self.owners {
            line += " --fault-model crash";
        }
        if self.offline {
            line += " --offline-key $(axolotl authority new-key offline.key --json | jq -r .public_key)";
        }
        shell.run(&line).await?;
        let file = shell.path().join("chain.json");
        let mut template: Value = serde_json::from_slice(&fs::read(&file)?)?;
        if self.origin > 0 {
            shell.note(&format!(
                "add the number {} and a parentHash to chain.json",
                self.origin
            ));
            files::set_origin(&mut template, self.origin);
        }
        if self.lacks_osaka {
            shell.note("remove osakaTime from chain.json");
            files::remove_osaka(&mut template);
        }
        if self.large {
            shell.note("add 60 contracts of 20 kB to chain.json");
            files::enlarge_template(&mut template);
        }
        Ok(fs::write(file, template.to_string())?)
    }

    /// Adds the registry or its replicas to the members of etcd; returns the `REGISTRY_URL`.
    async fn registries(
        &self,
        shell: &Shell,
        webhook: &str,
        units: &mut Vec<Unit>,
    ) -> anyhow::Result<String> {
        let store =
            Vec::from_iter(units.iter().map(|member| member.url.replace("http://", ""))).join(",");
        let machines = if self.etcd { 1..=3 } else { 0..=0 };
        let places = machines.map(|machine| Ok((machine, free_port()?, free_port()?)));
        let places = places.collect::<anyhow::Result<Vec<_>>>()?;
        let url = |&(machine, plain, tls): &(usize, u16, u16)| {
            format!(
                "http{}://{}:{}",
                self.if_secure("s"),
                host(machine),
                if self.secure { tls } else { plain }
            )
        };
        let urls = Vec::from_iter(places.iter().map(url)).join(",");
        let (timers, divisor) = Timers::Short.variable();
        // The backups of a chain with a drawn origin can get no old blocks.
        let old_history = if self.origin > 0 { ",old-history" } else { "" };
        let waiver = format!("{}{old_history}", self.waiver());
        let common = format!(
            "{timers}={divisor} GENESIS_TEMPLATE_FILE=chain.json ALERT_WEBHOOK_URL={webhook} SPARE_NODES={} {} {}",
            self.spares(),
            waiver,
            self.runtime(&urls)?
        );
        for place @ &(machine, port, tls_port) in &places {
            let (name, host) = (format!("registry{machine}"), host(machine));
            let mut settings = format!("{common} BIND_ADDR={host} PORT={port}");
            if self.secure {
                settings +=
                    &format!(" TLS_PORT={tls_port} READ_TOKEN_FILE=$PWD/token CA_FILE=cert.pem");
            }
            if self.archived {
                // The backup has the gateway's settings if they are beside the registry's own file, as in the package.
                settings += &format!(
                    " BACKUP_URL=$PWD/archive BACKUP_PASSWORD_FILE=$PWD/token AXOLOTL_ENV_FILE=$PWD/{name}.env"
                );
            }
            if self.etcd {
                settings += &format!(" STORE_URL=etcd://{store}/chain REPLICA_URL={}", url(place));
            }
            shell.write_settings(&name, &settings).await?;
            units.push(Unit::new(
                name,
                Kind::Registry,
                machine,
                format!("http://{host}:{port}"),
            ));
        }
        Ok(urls)
    }

    fn runtime(&self, urls: &str) -> anyhow::Result<String> {
        if !self.managed {
            return Ok("RUNTIME=none".to_owned());
        }
        let Ports { p2p, http, rpc, .. } = Ports::reserve()?;
        let shared = self.of_nodes();
        let of_nodes = self
            .if_secure(TLS)
            .split_whitespace()
            .chain(shared.iter().map(String::as_str))
            .chain(self.zones.then_some("ZONE=m0"))
            // Otherwise the nodes would inherit the registry's `old-history`.
            .chain((self.origin > 0).then_some(self.waiver()));
        Ok(format!(
            "RUNTIME=process P2P_PORT_BASE={p2p} HTTP_PORT_BASE={http} RPC_PORT_BASE={rpc} NODE_REGISTRY_URL={urls} NODE_ENV={} {}",
            Vec::from_iter(of_nodes).join(","),
            // Replicas manage the same nodes, here those in the home of the first.
            if self.etcd {
                "NODES_DIR=$PWD/registry1/chain/nodes"
            } else {
                ""
            }
        ))
    }
}

async fn etcd(shell: &Shell) -> anyhow::Result<Vec<Unit>> {
    let url = |machine| anyhow::Ok(format!("http://{}:{}", host(machine), free_port()?));
    let peers = (1..=3).map(url).collect::<anyhow::Result<Vec<_>>>()?;
    let cluster = Vec::from_iter(
        (1..)
            .zip(&peers)
            .map(|(machine, peer)| format!("etcd{machine}={peer}")),
    )
    .join(",");
    let mut units = Vec::new();
    for (machine, peer) in (1..).zip(&peers) {
        let (name, client) = (format!("etcd{machine}"), url(machine)?);
        let settings = format!(
            "ETCD_NAME={name} ETCD_DATA_DIR={name} ETCD_INITIAL_CLUSTER={cluster} ETCD_LISTEN_PEER_URLS={peer} \
             ETCD_INITIAL_ADVERTISE_PEER_URLS={peer} ETCD_LISTEN_CLIENT_URLS={client} ETCD_ADVERTISE_CLIENT_URLS={client} \
             ETCD_LOGGER=zap ETCD_LOG_LEVEL=error"
        );
        shell.write_settings(&name, &settings).await?;
        units.push(Unit::new(name, Kind::Etcd, machine, client));
    }
    Ok(units)
}
