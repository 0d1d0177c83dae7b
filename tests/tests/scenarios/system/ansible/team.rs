//! Two operators, each with a copy of the site directory, which they share as the manual says.

use std::{collections::BTreeMap, time::Duration};

use anyhow::{Context, ensure};

use super::{
    eventually,
    operations::{AS_LEAVER, Operations},
    rotation::SECOND_RUN,
    site::{Site, snippet},
};

/// The operators' working directories.
const FIRST: &str = ".";
const SECOND: &str = "colleague";
const OUT_OF_DATE: &str = "is out of date, and nothing was changed";
/// How long `rotate.yml` may take to reach the appointment.
const APPOINTMENT_TIMEOUT: Duration = Duration::from_mins(10);
/// Freezes the machine's nodes once the appointment has stopped its replica, so that they never meet the new key.
const FREEZE: &str = r"mkdir -p /run/systemd/system/axolotl-registry.service.d
cat >/run/freeze <<END
test -d /run/axolotl-appointment || exit 0
pkill -STOP -u axolotl-node
touch /run/frozen
sleep 60
END
printf '[Service]\nExecStopPost=+/bin/sh /run/freeze\n' >/run/systemd/system/axolotl-registry.service.d/freeze.conf
systemctl daemon-reload";

/// Passes the whole directory on.
async fn share(site: &Site<'_>, from: &str, to: &str) -> anyhow::Result<()> {
    let (pack, unpack) = (snippet("pack")?, snippet("unpack")?);
    let script = format!(
        "mkdir -p {SECOND}; echo of the team >vault.pass; export ANSIBLE_VAULT_PASSWORD_FILE=$PWD/vault.pass
        exec </dev/null >vault.log 2>&1
        (cd {from}; {pack})
        cp {from}/hosts.site.vault {to}/
        ! grep -qF \"$(cat {from}/hosts.site/read_token)\" {to}/hosts.site.vault || exit 1
        (cd {to}; {unpack})"
    );
    let shared = site.bed.operator(&script).await;
    shared.with_context(|| site.read("vault.log").unwrap_or_default())?;
    Ok(())
}

/// Passes on what Git would, if nobody packed the directory.
async fn pull_record(site: &Site<'_>, from: &str, to: &str) -> anyhow::Result<()> {
    let script = format!("cp {from}/hosts.site/site.json {to}/hosts.site/");
    site.bed.operator(&script).await.map(drop)
}

async fn leaver_gets(site: &Site<'_>, expected: &str) -> anyhow::Result<()> {
    for machine in &site.machines {
        let script = format!("at=10.0.0.{machine}; {AS_LEAVER}");
        eventually("the leaver's answers", async || {
            let codes = site.bed.operator(&script).await?;
            ensure!(codes == expected, "m{machine} answers {codes}");
            Ok(())
        })
        .await?;
    }
    Ok(())
}

async fn revocation_stays(first: &Site<'_>, second: &Site<'_>) -> anyhow::Result<()> {
    let edit = async |home: &str, edit: &str| {
        let script = format!("cd {home}/hosts.site; sed -i '{edit}' rpc_token admin_token");
        first.bed.operator(&script).await
    };
    edit(FIRST, "$a leaver 0123456789abcdef *").await?;
    first
        .refuses("site.yml --limit m1", "takes no --limit")
        .await?;
    leaver_gets(first, "401401").await?;
    first.play("site.yml").await?;
    leaver_gets(first, "200200").await?;
    share(first, FIRST, SECOND).await?;
    edit(SECOND, "/leaver/d").await?;
    second.play("site.yml").await?;
    first.refuses("site.yml", OUT_OF_DATE).await?;
    pull_record(first, SECOND, FIRST).await?;
    edit(FIRST, "$a newcomer fedcba9876543210 *").await?;
    first.refuses("site.yml", OUT_OF_DATE).await?;
    leaver_gets(first, "401401").await?;
    share(first, SECOND, FIRST).await
}

/// Returns the machine that holds two of the four seats.
async fn with_most_seats(site: &Site<'_>) -> anyhow::Result<u8> {
    let mut seats = BTreeMap::<String, usize>::new();
    for node in site
        .status()
        .await?
        .nodes
        .values()
        .filter(|node| node.is_voting)
    {
        let zone = node.zone.as_ref().context("no zone")?;
        *seats.entry(zone.as_str().to_owned()).or_default() += 1;
    }
    let found = seats.iter().find(|(_, seats)| **seats == 2);
    let (zone, _) = found.with_context(|| format!("{seats:?}"))?;
    Ok(zone.trim_start_matches('m').parse()?)
}

/// Tries a second run while the rotation goes on, then cuts a machine's power in the appointment.
async fn disturb(site: &Site<'_>, machine: u8) -> anyhow::Result<()> {
    let bed = site.bed;
    eventually("the lock", || {
        bed.run(machine, "test -s /run/axolotl-playbook.lock")
    })
    .await?;
    let overlapping = format!(
        "! ansible-playbook -i hosts.yml '{}/reboot.yml' </dev/null >second.log 2>&1 && grep 'Another playbook is running' second.log",
        site.playbooks.display()
    );
    bed.operator(&overlapping).await?;
    bed.wait_for_file(machine, "/run/frozen", APPOINTMENT_TIMEOUT)
        .await?;
    bed.power(machine, false).await
}

pub(super) async fn alternates(operations: &mut Operations<'_>) -> anyhow::Result<()> {
    let first = operations.site.clone();
    let mut second = first.clone();
    second.set("axolotl_site_dir", &format!("{SECOND}/hosts.site"));
    revocation_stays(&first, &second).await?;

    let (machine, recoveries) = (
        with_most_seats(&first).await?,
        operations.recoveries().await?,
    );
    first.bed.run(machine, FREEZE).await?;
    let client = operations.start_load().await?;
    tokio::try_join!(
        first.refuses("rotate.yml", "UNREACHABLE"),
        disturb(&first, machine)
    )?;
    client.next_block().await?;
    let receipts = client.stop();
    println!(
        "MEASURED ansible, power lost in the appointment: longest wait {:.2?}",
        receipts.longest_wait
    );
    operations.acknowledged.extend(receipts.acknowledged);
    let authority = first.status().await?.authority.context("no authority")?;
    ensure!(
        authority.generation > 0 && operations.recoveries().await? > recoveries,
        "the new authority has recovered no quorum: {authority:?}"
    );

    first.bed.power(machine, true).await?;
    pull_record(&first, FIRST, SECOND).await?;
    second.refuses("site.yml", OUT_OF_DATE).await?;
    share(&first, FIRST, SECOND).await?;
    second.play("rotate.yml").await?;
    pull_record(&first, SECOND, FIRST).await?;
    first.refuses("site.yml", OUT_OF_DATE).await?;
    share(&first, SECOND, FIRST).await?;
    first.play(SECOND_RUN).await?;
    leaver_gets(&first, "401401").await?;
    operations.settle().await
}
