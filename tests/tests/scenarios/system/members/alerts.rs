//! Each failure fires one alert at the member. Each test then follows the runbook, as the member.

use std::fs;

use axolotl_tests::wait;
use rcgen::{CertificateParams, KeyPair, date_time_ymd};

use super::{
    consortium::{CHECK, Consortium, FIRST, FOLLOWER, OPERATOR, OTHERS, REGISTRY, SECOND, TIMEOUT},
    prometheus::{Prometheus, reboot_time},
};

const SITE: [u8; 2] = [FIRST, SECOND];

/// Starts a gateway on each of the member's machines, and Prometheus for all its services.
async fn watch(consortium: &Consortium) -> anyhow::Result<Prometheus<'_>> {
    for number in SITE {
        consortium.start_gateway(number, &SITE)?;
    }
    let prometheus = Prometheus::start(&consortium.machines, &SITE, &SITE).await?;
    consortium.passes(CHECK).await?;
    prometheus.expect_quiet_after(&[]).await?;
    Ok(prometheus)
}

fn switch_on(consortium: &Consortium, number: u8) -> anyhow::Result<()> {
    consortium.supervise(number)?;
    consortium.start_gateway(number, &SITE)
}

/// Checks that the remedy has worked, and that no other alert has fired.
async fn finish(consortium: Consortium, fired: &[&str]) -> anyhow::Result<()> {
    consortium.passes(CHECK).await?;
    Prometheus(&consortium.machines)
        .expect_quiet_after(fired)
        .await?;
    consortium.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn rebooting_one_machine_after_the_other_fires_no_alert() -> anyhow::Result<()> {
    let consortium = Consortium::start().await?;
    watch(&consortium).await?;

    for (number, successor) in [(FIRST, SECOND), (SECOND, FIRST)] {
        // As reboot.yml does it.
        let drain = "curl --silent --fail --request POST --unix-socket disk/data/control.sock http://localhost/drain
flock disk/data/lock true";
        consortium.machines.run(number, drain).await?;
        consortium.switch_off(number)?;

        wait::span(reboot_time()).await;
        switch_on(&consortium, number)?;
        consortium.wait_green(successor, number).await?;
    }
    finish(consortium, &[]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn switching_off_all_machines_of_a_member_fires_the_site_down_alert() -> anyhow::Result<()> {
    let consortium = Consortium::start().await?;
    let prometheus = watch(&consortium).await?;

    SITE.into_iter()
        .try_for_each(|number| consortium.switch_off(number))?;
    prometheus.expect_only("AxolotlSiteDown").await?;
    consortium.fails(OPERATOR, CHECK, "gives no status").await?;

    SITE.into_iter()
        .try_for_each(|number| switch_on(&consortium, number))?;
    finish(consortium, &["AxolotlSiteDown"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_machine_that_is_off_fires_its_alert() -> anyhow::Result<()> {
    let consortium = Consortium::start().await?;
    let prometheus = watch(&consortium).await?;

    consortium.switch_off(FIRST)?;
    prometheus.expect_only("AxolotlServiceDown").await?;
    consortium
        .fails(OPERATOR, CHECK, "org4 has no spare")
        .await?;

    switch_on(&consortium, FIRST)?;
    finish(consortium, &["AxolotlServiceDown"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_validator_that_does_not_vote_fires_its_alert() -> anyhow::Result<()> {
    let consortium = Consortium::start().await?;
    let prometheus = watch(&consortium).await?;

    for number in SITE {
        consortium.machines.cut_from(number, &OTHERS).await?;
    }
    prometheus.expect_only("AxolotlValidatorNotVoting").await?;
    consortium
        .fails(OPERATOR, CHECK, "validator node4 does not vote")
        .await?;

    for number in SITE {
        consortium.machines.run(number, "iptables -w -F").await?;
    }
    finish(consortium, &["AxolotlValidatorNotVoting"]).await
}

/// The spare's machine was retired, and is no target any more.
#[tokio::test(flavor = "multi_thread")]
async fn a_missing_spare_fires_its_alert() -> anyhow::Result<()> {
    let consortium = Consortium::start().await?;
    let prometheus = Prometheus::start(&consortium.machines, &[FIRST], &[]).await?;

    consortium.switch_off(SECOND)?;
    prometheus.expect_only("AxolotlSparesMissing").await?;

    consortium.supervise(SECOND)?;
    finish(consortium, &["AxolotlSparesMissing"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_spare_that_is_cut_off_fires_its_alert() -> anyhow::Result<()> {
    let consortium = Consortium::start().await?;
    let prometheus = watch(&consortium).await?;

    consortium.machines.cut_from(SECOND, &OTHERS).await?;
    prometheus.expect_only("AxolotlNodeNotReady").await?;

    consortium.machines.run(SECOND, "iptables -w -F").await?;
    finish(consortium, &["AxolotlNodeNotReady"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stale_follower_fires_its_alert() -> anyhow::Result<()> {
    let consortium = Consortium::start().await?;
    consortium.start_follower().await?;
    let prometheus = Prometheus::start(&consortium.machines, &[FOLLOWER], &[FOLLOWER]).await?;

    consortium.machines.cut_from(FOLLOWER, &OTHERS).await?;
    prometheus.expect_only("AxolotlFollowerStale").await?;

    consortium.machines.run(FOLLOWER, "iptables -w -F").await?;
    finish(consortium, &["AxolotlFollowerStale"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_halted_chain_fires_its_alert() -> anyhow::Result<()> {
    let consortium = Consortium::start().await?;
    let prometheus = watch(&consortium).await?;

    // The failure of one other member is not this one's, although that seat stays empty.
    consortium.switch_off(1)?;
    consortium
        .passes(&format!(
            "{CHECK} > seen; grep 'node1 .* no' seen && grep org1 seen"
        ))
        .await?;
    consortium.switch_off(2)?;
    prometheus.expect_only("AxolotlChainHalted").await?;

    consortium.supervise(1)?;
    consortium.supervise(2)?;
    finish(consortium, &["AxolotlChainHalted"]).await
}

/// The disk fills at once, so the node exits before Prometheus has seen it run low.
#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_fires_its_alert() -> anyhow::Result<()> {
    let consortium = Consortium::start().await?;
    let prometheus = watch(&consortium).await?;

    consortium.switch_off(FIRST)?;
    let fill = "flock disk/data/lock true; ! cat /dev/zero > disk/ballast";
    consortium.machines.run(FIRST, fill).await?;
    switch_on(&consortium, FIRST)?;
    prometheus.expect_only("AxolotlDiskFullWithinADay").await?;
    consortium
        .fails(OPERATOR, CHECK, "the disk of node4 is full")
        .await?;

    consortium.machines.run(FIRST, "rm disk/ballast").await?;
    finish(consortium, &["AxolotlDiskFullWithinADay"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expiring_certificate_fires_its_alert() -> anyhow::Result<()> {
    let consortium = Consortium::start().await?;
    let prometheus = Prometheus::start(&consortium.machines, &SITE, &[]).await?;
    let install_certificate = |days_left: u64| {
        let mut params = CertificateParams::new(["10.0.0.5".to_owned()])?;
        let now = std::time::UNIX_EPOCH.elapsed()?;
        params.not_after =
            date_time_ymd(1970, 1, 1) + now + std::time::Duration::from_hours(24 * days_left);

        let key = KeyPair::generate()?;
        let pem = params.self_signed(&key)?.pem() + &key.serialize_pem();
        anyhow::Ok(fs::write(
            consortium.machines.home_of(SECOND).join("tls.pem"),
            pem,
        )?)
    };

    install_certificate(5)?;
    consortium.switch_off(SECOND)?;
    consortium.supervise_with(SECOND, "TLS_CERT_FILE=tls.pem TLS_KEY_FILE=tls.pem")?;
    prometheus
        .expect_only("AxolotlCertificateExpiresSoon")
        .await?;
    consortium
        .fails(OPERATOR, CHECK, "certificate is valid only until")
        .await?;

    install_certificate(365)?;
    finish(consortium, &["AxolotlCertificateExpiresSoon"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_registry_that_is_gone_fires_its_alert() -> anyhow::Result<()> {
    let consortium = Consortium::start().await?;
    let prometheus = watch(&consortium).await?;

    consortium.machines.unplug(REGISTRY).await?;
    prometheus.expect_only("AxolotlRegistryUnavailable").await?;
    consortium
        .fails(OPERATOR, CHECK, "no spare gets a seat without it")
        .await?;

    consortium.machines.plug(REGISTRY).await?;
    finish(consortium, &["AxolotlRegistryUnavailable"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_proposal_that_awaits_the_member_fires_its_alert() -> anyhow::Result<()> {
    let consortium = Consortium::start().await?;
    let machines = &consortium.machines;
    let prometheus = watch(&consortium).await?;

    machines
        .run(REGISTRY, "axolotl params set gas-limit=20000000 --no-wait")
        .await?;
    prometheus.expect_only("AxolotlApprovalNeeded").await?;
    consortium
        .fails(OPERATOR, CHECK, "awaits the approval of org4")
        .await?;

    let approve = "export AXOLOTL_RPC=http://10.0.0.4:8545
record=$(axolotl owner changes | grep --only-matching '0x[0-9a-f]\\{64\\}' | sed -n 1p)
axolotl owner approve $record --key $MACHINES/machine9/org4.key";
    machines.until(OPERATOR, approve, TIMEOUT).await?;
    finish(consortium, &["AxolotlApprovalNeeded"]).await
}
