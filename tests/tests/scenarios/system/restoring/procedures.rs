//! Validators survive: the restore continues on them, and asks for no more consent than that needs.

use std::fs;

use anyhow::ensure;
use axolotl_common::{
    membership::RecordKind,
    registry_api::{MembershipResponse, NodeStatus},
};
use axolotl_tests::checks;
use serde_json::json;

use super::{
    CONSENTS, RESTORE, Shell, TO_DIRECTORY, check_kept, check_no_chain, client, is_among,
    is_data_of, kill_all_but, voters,
};

/// Validators that are lost of four, whether the registry is lost, the procedure, and its consents.
const LOSSES: [(usize, bool, &str, &str); 5] = [
    (0, false, "start", ""),
    (0, true, "take_over", "--old-site-is-off"),
    (2, false, "recovery", ""),
    (3, false, "forced_recovery", CONSENTS),
    (3, true, "forced_recovery", CONSENTS),
];

/// Kills everything, once each validator has all archived blocks. A lone survivor with fewer would lead to a restart.
async fn crash(shell: &Shell, validators: &[NodeStatus]) -> anyhow::Result<()> {
    kill_all_but(shell, validators).await?;
    let mut head = 0_u64;
    for node in validators {
        head = head.max(client(node)?.block_number().await?);
    }
    for node in validators {
        checks::reach(&client(node)?, head).await?;
    }
    kill_all_but(shell, &[]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_picks_the_least_lossy_procedure_for_each_loss_of_validators_and_registry()
-> anyhow::Result<()> {
    let shell = Shell::new()?;
    let gateway = shell.up(TO_DIRECTORY, "--nodes 4").await?;
    let mut kept = vec![shell.archive_transfer(&gateway).await?];
    shell
        .refuses(
            &format!("{RESTORE} {CONSENTS} --home other"),
            "may still be running",
        )
        .await?;
    check_no_chain(&shell, "other")?;

    for (count, loses_registry, procedure, consents) in LOSSES {
        println!("losing {count} validators; the registry too: {loses_registry}");
        let before = voters(&shell, 4, &[]).await?;
        let epoch = shell.status().await?.epoch;
        crash(&shell, &before).await?;
        let (lost, survivors) = before.split_at(count);
        for entry in fs::read_dir(shell.path("chain/nodes"))? {
            let path = entry?.path();
            if lost.iter().any(|node| is_data_of(node, &path.join("data"))) {
                fs::remove_dir_all(path)?;
            }
        }
        if loses_registry {
            fs::remove_dir_all(shell.path("chain/registry"))?;
        }

        // A whole site needs no backup, and its registry knows the settings.
        let restore = if procedure == "start" {
            "restore"
        } else {
            RESTORE
        };
        let report = shell.json(&format!("{restore} {consents}")).await?;
        let needs: Vec<&str> = consents.split_whitespace().collect();
        ensure!(
            report["procedure"] == procedure && report["needs"] == json!(needs),
            "{report}"
        );
        let warnings = shell.status().await?.warnings;
        ensure!(
            warnings
                .iter()
                .all(|warning| warning.code != "take_over_needed"),
            "{warnings:?}"
        );

        let after = voters(&shell, 4, lost).await?;
        ensure!(
            survivors.iter().all(|node| is_among(node, &after)),
            "a survivor lost its seat: {after:?}"
        );
        let membership: MembershipResponse = shell.0.get("/membership").await?;
        let mut records = membership.records.iter().map(|signed| &signed.record);
        let was_forced = records
            .any(|record| record.number > epoch && matches!(record.kind, RecordKind::Forced));
        ensure!(
            was_forced == (procedure == "forced_recovery"),
            "{membership:?}"
        );
        kept.push(shell.archive_transfer(&gateway).await?);
        check_kept(&after, &kept).await?;
    }

    shell.run("down").await?;
    let verified = shell
        .json("backup verify archive --password-file pass")
        .await?;
    // The original one, and one for each forced recovery.
    ensure!(
        verified["timelines"].as_array().map(Vec::len) == Some(3),
        "{verified}"
    );
    shell.0.finish().await
}
