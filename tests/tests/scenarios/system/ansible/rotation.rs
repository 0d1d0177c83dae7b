//! `rotate.yml` under load, and the sites that differ from the usual one: that of 0.4, and one with a remote signer.

use std::{collections::BTreeSet, env};

use anyhow::{Context, ensure};
use axolotl_tests::binaries;

use super::{operations::Operations, secrets, site::Site};

pub(super) const SECOND_RUN: &str = "rotate.yml -e end_old_secrets=true";
const RELEASE_0_4: &str = "70c86ae8";
/// Makes a package that has this program, but the version of 0.4.
const REPACK_AS_0_4: &str = r"dpkg-deb --raw-extract dist/*.deb old
sed -i 's/^Version: .*/Version: 0.4.0/' old/DEBIAN/control
dpkg-deb -Znone --build old old.deb";

async fn node_keys(site: &Site<'_>) -> anyhow::Result<BTreeSet<String>> {
    Ok(site
        .status()
        .await?
        .nodes
        .into_values()
        .map(|node| node.peer_id)
        .collect())
}

/// The old archive must restore by itself, and hold no current secret.
async fn check_old_archive(site: &Site<'_>) -> anyhow::Result<()> {
    let (archive, password) = secrets::archive(site, 1)?;
    let script = format!(
        "rm -rf unpacked
        axolotl restore {archive} --password-file {password} --home unused --unpack unpacked
        grep -rqFf stolen/etc/axolotl/site/admin_token unpacked
        ! cat hosts.site/*_token hosts.site/backup.pass | grep -rlFf - unpacked"
    );
    site.bed.operator(&script).await.map(drop)
}

/// Removes a machine whose disk was copied, and rotates. The first run is interrupted once.
pub(super) async fn after_a_theft(operations: &mut Operations<'_>) -> anyhow::Result<()> {
    let machine = operations.site.machines[0];
    secrets::steal(&operations.site, machine).await?;
    let client = operations.start_load().await?;
    operations.list_new_machine().await?;
    let report = operations.remove(machine).await?;
    ensure!(
        report.contains("As a replica, it also knew") && report.contains("/rotate.yml"),
        "{report}"
    );
    operations.stop_load(client, "remove.yml").await?;

    let site = operations.site.clone();
    site.bed.destroy(&[machine]).await?;
    site.refuses(SECOND_RUN, "No rotation waits").await?;
    let mut without_keys = site.clone();
    without_keys.set("axolotl_offline_keys", "[offline1.key]");
    without_keys
        .refuses("rotate.yml", "needs 2 of the chain's offline keys")
        .await?;
    let (old_keys, client) = (node_keys(&site).await?, operations.start_load().await?);
    site.loses_connection("rotate.yml", site.machines[1])
        .await?;
    site.play("rotate.yml").await?;
    let new_block = client.next_block().await?;
    operations.stop_load(client, "rotate.yml").await?;
    ensure!(
        node_keys(&site).await?.is_disjoint(&old_keys),
        "a node has kept its key"
    );
    secrets::opens(&site, |name| !["registry-ca", "archive"].contains(name)).await?;

    let mut incomplete = site.clone();
    incomplete.machines.push(machine);
    incomplete
        .refuses(SECOND_RUN, &format!("m{machine} is unreachable"))
        .await?;
    operations.roll(SECOND_RUN).await?;
    secrets::opens(&site, |_| false).await?;
    secrets::joins_no_peer(&site, new_block).await?;
    secrets::are_separated(&site).await?;
    check_old_archive(&site).await?;
    let offline = site.read("offline1.key")?;
    site.on_each(&format!(
        "! grep -rlF {} /etc /var/lib/axolotl /var/log /root /tmp",
        offline.trim()
    ))
    .await?;
    site.is_converged().await
}

/// Rotates a site that has offline keys, but keeps its authority key. Only the first run is asked to.
pub(super) async fn keeping_the_authority_key(
    operations: &mut Operations<'_>,
) -> anyhow::Result<()> {
    let site = operations.site.clone();
    let authority_key = async || {
        let authority = site.status().await?.authority;
        anyhow::Ok(authority.context("no authority")?.key)
    };
    let old_key = authority_key().await?;
    secrets::steal(&site, site.machines[0]).await?;

    let report = operations
        .roll("rotate.yml -e keep_authority_key=true")
        .await?;
    ensure!(report.contains("Not rotated, as you asked"), "{report}");
    operations.roll(SECOND_RUN).await?;

    ensure!(authority_key().await? == old_key, "the key was replaced");
    secrets::opens(&site, |name| *name == "registry-ca").await
}

/// Deploys a package with the playbooks of 0.4. Later runs use today's playbooks and package.
async fn deploy_as_0_4<'a>(site: Site<'a>, package: &str) -> anyhow::Result<Operations<'a>> {
    let (bed, mut old) = (site.bed, site.clone());
    bed.operator(&format!(
        "git -C '{}' archive {RELEASE_0_4} deploy/ansible | tar -x",
        binaries::repository().display()
    ))
    .await?;
    bed.operator("ln -f dist/*.deb current.deb").await?;
    old.playbooks = bed.directory().join("deploy/ansible");
    old.set("axolotl_package", package);
    let mut operations = Operations::prepare(old).await?;
    operations.site.play("site.yml").await?;

    operations.site.playbooks = site.playbooks;
    operations.site.set("axolotl_package", "current.deb");
    Ok(operations)
}

/// Upgrades a site of 0.4, which is refused until it is stopped. No transfer is lost, and there is no way back.
pub(super) async fn at_rest(site: Site<'_>) -> anyhow::Result<()> {
    site.bed.operator(REPACK_AS_0_4).await?;
    let package = env::var("AXOLOTL_OLD_PACKAGE").unwrap_or_else(|_| "old.deb".to_owned());
    let mut operations = deploy_as_0_4(site, &package).await?;
    let client = operations.start_load().await?;
    client.next_block().await?;
    operations.acknowledged.extend(client.stop().acknowledged);

    let site = &operations.site;
    site.refuses("upgrade.yml", "A release before 0.7 is installed")
        .await?;
    site.on_each("systemctl stop axolotl-gateway axolotl-registry 'axolotl-node@*'")
        .await?;
    site.play("upgrade.yml").await?;
    site.play("site.yml").await?;

    // Only now can etcd require its own certificate of every member.
    operations.roll("site.yml").await?;
    secrets::are_separated(&operations.site).await?;
    operations.site.is_converged().await?;
    operations.settle().await?;

    operations.site.set("axolotl_package", &package);
    operations
        .site
        .refuses("upgrade.yml", "but these playbooks need 0.7")
        .await
}

/// Converts a running site that has this program in the layout of 0.4. Then rotates and restores.
pub(super) async fn from_0_4(site: Site<'_>) -> anyhow::Result<()> {
    let bed = site.bed;
    let mut operations = deploy_as_0_4(site, "current.deb").await?;

    // The machines have the only good copy, and must not lose it.
    bed.operator("mv hosts.site/site-ca.key original.key; echo damaged >hosts.site/site-ca.key")
        .await?;
    operations.roll("upgrade.yml -vvv").await?;
    bed.operator("cmp hosts.site/site-ca.key original.key")
        .await?;
    // Only now can etcd require its own certificate of every member.
    operations.roll("site.yml").await?;
    secrets::are_separated(&operations.site).await?;
    operations.site.is_converged().await?;

    secrets::steal(&operations.site, 1).await?;
    bed.operator("cp -a hosts.site outdated.site; rm hosts.site/site-ca.key")
        .await?;
    let report = operations.roll("rotate.yml").await?;
    ensure!(
        report.contains("Not rotated: the authority key"),
        "{report}"
    );
    operations.roll(SECOND_RUN).await?;
    secrets::opens(&operations.site, |name| *name == "registry-ca").await?;
    check_old_archive(&operations.site).await?;
    operations.destroy_all().await?;
    let mut outdated = operations.site.clone();
    outdated.set("axolotl_site_dir", "outdated.site");
    outdated
        .refuses("restore.yml", "A rotation has started a newer archive")
        .await?;
    operations.restore().await
}

/// Deploys a site whose authority key is behind a program, and restores it with nothing of the site directory but the password.
pub(super) async fn with_a_signer(mut site: Site<'_>) -> anyhow::Result<()> {
    let key = site.create_signer("authority").await?;
    site.set("axolotl_files", "[authority, authority.pem]");
    site.set(
        "axolotl_registry_settings",
        &format!(
            "{{AUTHORITY_COMMAND: /etc/axolotl/files/authority, AUTHORITY_PUBLIC_KEY: '{key}'}}"
        ),
    );
    let mut operations = Operations::prepare(site).await?;
    let site = operations.site.clone();
    site.play("site.yml").await?;
    operations.destroy_all().await?;
    site.bed
        .operator("find hosts.site -type f ! -name backup.pass -delete")
        .await?;
    operations.restore().await?;
    let authority = site.status().await?.authority.context("no authority")?;
    ensure!(authority.key.to_string() == key, "{authority:?}");
    site.on_each("! find /var/lib/axolotl -name authority_key | grep .")
        .await
        .map(drop)
}
