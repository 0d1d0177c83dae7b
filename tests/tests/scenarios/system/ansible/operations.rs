//! Routine work and disasters, under load. Each stage starts and ends with three healthy machines, so any can run alone.

use std::{collections::BTreeSet, time::Duration};

use anyhow::{Context, bail, ensure};
use axolotl_common::registry_api::MembershipResponse;
use axolotl_tests::{Acknowledged, checks, posts, wait};
use serde_json::Value;
use tokio::sync::watch;

use super::{
    bed::OPERATOR, client::Client, deployment, eventually, impostors, rotation, secrets,
    site::Site, snippets, team,
};

/// Those that must raise no alert come first, because the registry does not repeat an alert about an event for a while.
pub(super) const STAGES: [&str; 13] = [
    "reboot",
    "upgrade",
    "settings",
    "keep-key",
    "revoke",
    "snippets",
    "impostors",
    "team",
    "rebuild",
    "replace",
    "rotate",
    "two-lost",
    "all-lost",
];
const MAX_RECEIPT_WAIT: Duration = Duration::from_secs(30);
/// A condition fires once it has lasted 20 s.
const ALERT_DELAY: Duration = Duration::from_secs(25);
const RESTORE: &str = "restore.yml -e old_site_is_off=true -e accept_data_loss=true";
/// The services that run the program.
const UNITS: [&str; 4] = ["registry", "gateway", "node@1", "node@2"];
/// Makes a package with a higher version and other program bytes, and prints the program's digest.
const REPACK: &str = r"dpkg-deb --raw-extract dist/*.deb next
echo next >>next/usr/bin/axolotl
sed -i 's/^Version: .*/&+next/' next/DEBIAN/control
(cd next && find usr lib etc -type f -exec md5sum {} + >DEBIAN/md5sums)
dpkg-deb -Znone --build next next.deb >/dev/null
sha256sum <next/usr/bin/axolotl";

pub(super) const AS_LEAVER: &str = r#"ask() { curl -sk -o /dev/null -w '%{http_code}' -H 'Authorization: Bearer 0123456789abcdef' "$@"; }
ask --json '{"jsonrpc":"2.0","id":1,"method":"eth_chainId"}' https://$at:8545
ask https://$at:9443/backup/sources"#;
/// Holds dpkg's lock until 25 s after a maintenance has begun.
const LOCK_DPKG: &str = r#"systemd-run python3 -c 'import fcntl, os, time; fcntl.lockf(os.open("/var/lib/dpkg/lock-frontend", os.O_WRONLY), fcntl.LOCK_EX)
while not os.path.exists("/etc/axolotl/maintenance"): time.sleep(1)
time.sleep(25)'"#;

/// What the webhook has received.
#[derive(Default)]
struct Alerts {
    /// Code and node of those that fire.
    open: BTreeSet<String>,
    /// Everything but resolutions.
    raised: Vec<Value>,
}

impl Alerts {
    fn receive(&mut self, alert: &Value) {
        println!("alert: {alert}");
        let subject = format!("{} {}", alert["code"], alert["node"]);
        if alert["status"] == "resolved" {
            self.open.remove(&subject);
            return;
        }
        if alert["status"] == "firing" {
            self.open.insert(subject);
        }
        self.raised.push(alert.clone());
    }
}

pub(super) struct Operations<'a> {
    pub(super) site: Site<'a>,
    alerts: watch::Sender<Alerts>,
    /// The transfers of all stages so far.
    pub(super) acknowledged: Vec<Acknowledged>,
}

impl<'a> Operations<'a> {
    /// Gives the site a backup and an alert webhook.
    pub(super) async fn prepare(mut site: Site<'a>) -> anyhow::Result<Self> {
        let alerts = watch::Sender::new(Alerts::default());
        let inbox = alerts.clone();
        let webhook = posts::receive_at(OPERATOR, move |alert| {
            inbox.send_modify(|alerts| alerts.receive(alert));
            Ok(())
        });
        site.set("axolotl_alert_webhook_url", &webhook.await?);
        site.set("axolotl_backup_url", "/mnt/backup");
        Ok(Self {
            site,
            alerts,
            acknowledged: Vec::new(),
        })
    }

    /// Deploys such a site with offline keys.
    pub(super) async fn deploy(mut site: Site<'a>) -> anyhow::Result<Self> {
        site.use_offline_keys().await?;
        let operations = Self::prepare(site).await?;
        Box::pin(deployment::deploy(&operations.site)).await?;
        operations.settle().await?;
        Ok(operations)
    }

    pub(super) async fn run(&mut self, stage: &str) -> anyhow::Result<()> {
        self.alerts.send_modify(|alerts| alerts.raised.clear());
        match stage {
            "reboot" => Box::pin(self.reboot()).await,
            "upgrade" => Box::pin(self.upgrade()).await,
            "settings" => Box::pin(self.change_settings()).await,
            "revoke" => Box::pin(self.revoke()).await,
            "snippets" => Box::pin(snippets::work(&self.site)).await,
            "impostors" => Box::pin(impostors::are_refused(&self.site)).await,
            "team" => Box::pin(team::alternates(self)).await,
            "rotate" => Box::pin(rotation::after_a_theft(self)).await,
            "keep-key" => Box::pin(rotation::keeping_the_authority_key(self)).await,
            "rebuild" => Box::pin(self.rebuild_each()).await,
            "replace" => Box::pin(self.replace_machines()).await,
            "two-lost" => Box::pin(self.lose_two()).await,
            "all-lost" => Box::pin(self.lose_all()).await,
            _ => bail!("no such stage"),
        }
    }

    pub(super) async fn start_load(&self) -> anyhow::Result<Client> {
        Client::start(self.site.gateways()?).await
    }

    /// Checks the site right after a playbook, and the client's longest wait.
    pub(super) async fn stop_load(&mut self, client: Client, during: &str) -> anyhow::Result<()> {
        self.site.is_healthy().await?;
        client.next_block().await?;
        let receipts = client.stop();
        let (count, longest) = (receipts.acknowledged.len(), receipts.longest_wait);
        println!("MEASURED ansible, {during}: longest wait for {count} receipts {longest:.2?}");
        ensure!(
            longest <= MAX_RECEIPT_WAIT,
            "{during}: a receipt took {longest:?}"
        );
        self.acknowledged.extend(receipts.acknowledged);
        Ok(())
    }

    /// Checks that nothing acknowledged is lost, that the backup keeps up, and that no alert stays open.
    pub(super) async fn settle(&self) -> anyhow::Result<()> {
        wait::span(ALERT_DELAY).await;
        checks::all_present(&self.site.gateways()?, &self.acknowledged).await?;
        if let Some(last) = self.acknowledged.last() {
            self.wait_for_archive(last.block_number).await?;
        }
        eventually("alerts to resolve", async || {
            let open = self.alerts.borrow().open.clone();
            ensure!(open.is_empty(), "{open:?}");
            Ok(())
        })
        .await?;
        self.site.is_healthy().await
    }

    /// Waits until the archive has a block, and returns the archive's height.
    async fn wait_for_archive(&self, block: u64) -> anyhow::Result<u64> {
        eventually("the archive", async || {
            let archive = self
                .site
                .status()
                .await?
                .backup_archive
                .context("no archive")?;
            let height = archive.newest_restorable_height.context("it is empty")?.0;
            ensure!(height >= block, "at {height} of {block}");
            Ok(height)
        })
        .await
    }

    /// Counts the epochs that took over from a lost quorum.
    pub(super) async fn recoveries(&self) -> anyhow::Result<usize> {
        let url = format!("{}/membership", self.site.registry().await?);
        let response = self.site.http(Some("read_token"))?.get(url).send().await?;
        let membership: MembershipResponse = response.error_for_status()?.json().await?;
        let records = membership.records.iter();
        Ok(records
            .filter(|signed| signed.record.lost_epoch_handover.is_some())
            .count())
    }

    /// Runs a playbook that must cause no quorum recovery and no alert.
    pub(super) async fn roll(&mut self, playbook: &str) -> anyhow::Result<String> {
        self.alerts.send_modify(|alerts| alerts.raised.clear());
        let before = self.recoveries().await?;
        let client = self.start_load().await?;
        let report = self.site.play(playbook).await?;
        self.stop_load(client, playbook).await?;
        self.settle().await?;
        ensure!(
            self.recoveries().await? == before,
            "{playbook} caused a quorum recovery"
        );
        let raised = self.alerts.borrow().raised.clone();
        ensure!(raised.is_empty(), "{playbook} raised {raised:?}");
        Ok(report)
    }

    async fn reboot(&mut self) -> anyhow::Result<()> {
        self.site.on_each("touch /run/same-boot").await?;
        self.roll("reboot.yml").await?;
        self.site.on_each("test ! -e /run/same-boot").await?;
        self.site.is_converged().await
    }

    /// Adds and revokes an application's token and an administrator's, while one machine is out of reach.
    async fn revoke(&mut self) -> anyhow::Result<()> {
        let (site, active) = (&self.site, self.site.registry().await?);
        // Standby replicas forward calls, so the active one must get the edit.
        let mut reached = site.machines.clone();
        reached.sort_by_key(|machine| active.contains(&format!("10.0.0.{machine}:")));
        let off = reached.remove(0);
        site.bed.run(off, "systemctl stop ssh").await?;
        for (edit, expected) in [
            ("$a leaver 0123456789abcdef *", "200200"),
            ("/leaver/d", "401401"),
        ] {
            site.bed
                .operator(&format!(
                    "sed -i '{edit}' hosts.site/rpc_token hosts.site/admin_token"
                ))
                .await?;
            site.refuses("site.yml", &format!("m{off} is unreachable"))
                .await?;
            for machine in &reached {
                let script = format!("at=10.0.0.{machine}; {AS_LEAVER}");
                eventually("the edit", async || {
                    let codes = site.bed.operator(&script).await?;
                    ensure!(codes == expected, "m{machine} answers {codes}");
                    Ok(())
                })
                .await?;
            }
        }
        site.bed.run(off, "systemctl start ssh").await.map(drop)
    }

    async fn upgrade(&mut self) -> anyhow::Result<()> {
        let digest = self.site.bed.operator(REPACK).await?;
        self.site.set("axolotl_package", "next.deb");
        self.site.bed.run(self.site.machines[0], LOCK_DPKG).await?;
        self.roll("upgrade.yml").await?;
        for unit in UNITS {
            let script =
                format!("sha256sum </proc/$(systemctl show -P MainPID axolotl-{unit})/exe");
            let running = self.site.on_each(&script).await?;
            ensure!(
                running.iter().all(|one| *one == digest),
                "{unit} runs {running:?}, not {digest}"
            );
        }
        Ok(())
    }

    /// Changes a setting of each service, and makes the certificates due.
    async fn change_settings(&mut self) -> anyhow::Result<()> {
        for variable in [
            "axolotl_node_settings",
            "axolotl_registry_settings",
            "axolotl_gateway_settings",
        ] {
            self.site.set(variable, "{LOG_FORMAT: json}");
        }
        self.site.set("axolotl_certificate_days", "800");
        self.site.set("axolotl_renew_days", "400");
        self.site
            .loses_connection("site.yml", self.site.machines[0])
            .await?;
        for machine in &self.site.machines[1..] {
            self.site
                .bed
                .run(*machine, "! grep log_format /etc/axolotl/node/axolotl.toml")
                .await?;
        }
        self.roll("site.yml").await?;
        for unit in UNITS {
            let script =
                format!("journalctl --output=cat --unit=axolotl-{unit} | grep --quiet '^{{'");
            self.site.on_each(&script).await?;
        }
        for machine in &self.site.machines {
            // etcd, the gateway and both nodes.
            let serves_renewed = format!(
                "for port in 2379 8545 8546 8547; do
                    echo port $port
                    openssl s_client -connect 10.0.0.{machine}:$port 2>/dev/null | openssl x509 -checkend $((400 * 86400))
                done"
            );
            self.site.bed.operator(&serves_renewed).await?;
        }
        Ok(())
    }

    async fn rebuild_each(&mut self) -> anyhow::Result<()> {
        let record = self.site.read("hosts.site/site.json")?;
        for machine in self.site.machines.clone() {
            let client = self.start_load().await?;
            self.site.bed.destroy(&[machine]).await?;
            client.next_block().await?;
            self.site.bed.boot(&[machine]).await?;
            self.site.play("site.yml").await?;
            self.stop_load(client, &format!("m{machine} destroyed and rebuilt"))
                .await?;
        }
        let now = self.site.read("hosts.site/site.json")?;
        ensure!(now == record, "{record} became {now}");
        ensure!(
            !self.alerts.borrow().raised.is_empty(),
            "three lost machines raised no alert"
        );
        self.settle().await
    }

    /// Boots a bare machine, and lists it in the inventory.
    pub(super) async fn list_new_machine(&mut self) -> anyhow::Result<()> {
        let machine = self.site.machines.last().context("no machines")? + 1;
        self.site.machines.push(machine);
        self.site.bed.boot(&[machine]).await
    }

    pub(super) async fn remove(&mut self, machine: u8) -> anyhow::Result<String> {
        let report = self
            .site
            .play(&format!("remove.yml -e machine=m{machine}"))
            .await?;
        self.site.machines.retain(|listed| *listed != machine);
        Ok(report)
    }

    /// Adds a machine and removes a live one. Then removes a dead one, whose successor is still bare. Both have replicas.
    async fn replace_machines(&mut self) -> anyhow::Result<()> {
        let (live, dead) = (self.site.machines[0], self.site.machines[1]);
        let before = self.recoveries().await?;
        let client = self.start_load().await?;
        self.list_new_machine().await?;
        self.site.play("site.yml").await?;
        self.site.is_healthy().await?;
        secrets::are_separated(&self.site).await?;
        self.remove(live).await?;
        self.stop_load(client, "a machine added, a live one removed")
            .await?;
        ensure!(
            self.recoveries().await? == before,
            "a planned replacement caused a quorum recovery"
        );
        let services =
            "systemctl list-units --no-legend --state=active,activating 'axolotl-*.service'
            find /etc/systemd/system -path '*.wants/axolotl-*'";
        let left = self.site.bed.run(live, services).await?;
        ensure!(left.is_empty(), "running or enabled on m{live}: {left}");

        let client = self.start_load().await?;
        self.site.bed.destroy(&[live, dead]).await?;
        client.next_block().await?;
        self.list_new_machine().await?;
        self.remove(dead).await?;
        self.stop_load(client, "a dead machine removed").await?;
        self.settle().await
    }

    /// Loses two machines while the backup is down, so that only the survivor has the last blocks.
    async fn lose_two(&mut self) -> anyhow::Result<()> {
        let bed = self.site.bed;
        let (lost, survivor) = (self.site.machines[..2].to_vec(), self.site.machines[2]);
        let client = self.start_load().await?;
        self.wait_for_archive(client.next_block().await?).await?;
        let mode = bed
            .run(
                survivor,
                "stat --format=%a /mnt/backup; chmod 0 /mnt/backup",
            )
            .await?;
        client.next_block().await?;
        self.acknowledged.extend(client.stop().acknowledged);
        let last = self.acknowledged.last().context("no receipt")?.block_number;
        eventually("every node to have the last block", async || {
            for node in self.site.status().await?.nodes.values() {
                ensure!(!node.is_healthy || node.height.0 >= last, "{node:?}");
            }
            Ok(())
        })
        .await?;
        ensure!(
            self.wait_for_archive(0).await? < last,
            "the backup was not down"
        );
        bed.destroy(&lost).await?;
        bed.boot(&lost).await?;
        self.site.refuses("site.yml", "restore.yml").await?;
        for machine in lost {
            bed.run(machine, "test ! -e /etc/axolotl").await?;
        }
        bed.run(survivor, &format!("chmod {mode} /mnt/backup"))
            .await?;
        self.site.refuses("restore.yml", "old_site_is_off").await?;
        self.restore().await
    }

    /// Loses every machine under load. What the archive was reported to hold must come back.
    pub(super) async fn destroy_all(&mut self) -> anyhow::Result<()> {
        let client = self.start_load().await?;
        let archived = self.wait_for_archive(client.next_block().await?).await?;
        self.site.bed.destroy(&self.site.machines).await?;
        self.acknowledged.extend(client.stop().acknowledged);
        self.acknowledged
            .retain(|sent| sent.block_number <= archived);
        self.site.bed.boot(&self.site.machines).await
    }

    async fn lose_all(&mut self) -> anyhow::Result<()> {
        self.destroy_all().await?;
        // Only site.json tells these machines from those of a new site.
        self.site.refuses("site.yml", "restore.yml").await?;
        self.restore().await?;
        self.site.is_converged().await
    }

    pub(super) async fn restore(&mut self) -> anyhow::Result<()> {
        // The store that knew these alerts is lost, so nothing can resolve them.
        self.alerts.send_modify(|alerts| alerts.open.clear());
        self.site.play(RESTORE).await?;
        let client = self.start_load().await?;
        self.stop_load(client, "after a restore").await?;
        self.settle().await
    }
}
