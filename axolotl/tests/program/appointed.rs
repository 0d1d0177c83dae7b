//! A stolen authority key, on a chain whose genesis names offline keys.

use anyhow::{Context, ensure};
use axolotl_common::{
    Appointment, Approval, CommitCertificate, Epoch, FrontierProofs, Hash, Height, KeyPair,
    OfflineKeys, Round, SignedRecord,
    genesis::DEV_CHAIN_ID,
    registry_api::{Directive, SignedDirective, StopReason},
};

use crate::{
    chain::Solo,
    harness::until,
    stand_in::{Mind, Registry},
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_ignores_a_stolen_authority_key_once_the_chain_has_a_record_signed_by_its_replacement()
-> anyhow::Result<()> {
    let home = tempfile::tempdir()?;
    let solo = Solo::new(home.path())?;
    let key = |seed: u8| KeyPair::from_seed(&[seed; 32]);
    let (stolen, successor, holders) = (key(99), key(98), [91, 92, 93].map(key));
    solo.name_authority(&stolen)?;
    solo.name_offline_keys(&OfflineKeys {
        keys: holders.iter().map(KeyPair::public).collect(),
        threshold: 2,
    })?;
    let mut appointment = Appointment {
        authority_generation: 1,
        authority_key: successor.public(),
        approvals: Vec::new(),
    };
    let (chain, decision) = (solo.document()?.chain(), appointment.decision());
    let approve = |holder| Approval::new(&chain, &decision, holder);
    appointment.approvals = holders[1..].iter().map(approve).collect();
    let appointment = Some(Box::new(appointment));
    solo.carry(|chain, record| SignedRecord {
        authority_appointment: appointment.clone(),
        ..record.sign(chain, &successor)
    })?;

    // No directive of the successor has reached this node before that of the thief.
    let me = solo.public_key();
    let probe = |by, number, appointment| SignedDirective {
        signer_appointment: appointment,
        ..SignedDirective::new(by, DEV_CHAIN_ID, me, number, Directive::Probe)
    };
    let mind = Mind {
        orders: vec![probe(&stolen, 1, None), probe(&successor, 2, appointment)],
        ..Mind::default()
    };
    let registry = Registry::start(0, mind).await?;
    let node = solo.start().env("REGISTRY_URL", registry.url()).spawn()?;
    node.ready().await?;
    let answered = until("the successor to be answered", async || {
        let answers = registry.mind.lock().answers.clone();
        let numbers: Vec<u64> = answers
            .iter()
            .map(|answer| answer.directive_number)
            .collect();
        ensure!(numbers.contains(&2), "{answers:?}");
        Ok(numbers)
    })
    .await?;
    ensure!(!answered.contains(&1), "the thief was obeyed: {answered:?}");
    node.stop(&solo.data).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_validator_refuses_a_stop_order_signed_with_a_stolen_authority_key() -> anyhow::Result<()>
{
    let home = tempfile::tempdir()?;
    let (solo, stolen) = (Solo::new(home.path())?, KeyPair::from_seed(&[99; 32]));
    solo.name_authority(&stolen)?;
    solo.name_offline_keys(&OfflineKeys {
        keys: vec![KeyPair::from_seed(&[91; 32]).public()],
        threshold: 1,
    })?;
    let stop = Directive::Stop {
        reason: StopReason::TakenOut,
    };
    let mind = Mind {
        orders: vec![SignedDirective::new(
            &stolen,
            DEV_CHAIN_ID,
            solo.public_key(),
            1,
            stop,
        )],
        ..Mind::default()
    };
    let registry = Registry::start(0, mind).await?;
    let node = solo.start().env("REGISTRY_URL", registry.url()).spawn()?;
    let answer = until("the directive to be answered", async || {
        registry
            .mind
            .lock()
            .answers
            .first()
            .cloned()
            .context("no answer")
    })
    .await?;
    ensure!(
        answer
            .refusal
            .as_ref()
            .is_some_and(|why| why.code == "has_seat"),
        "{answer:?}"
    );

    registry.change(|mind| (mind.holder, mind.beats) = (Some(stolen.clone()), 0));
    registry.hears(3).await?;
    node.goes_on(3).await?;

    registry.change(|mind| mind.other_process = Some(stolen));
    node.says("keeps running although the registry refuses it")
        .await?;
    node.goes_on(3).await?;
    node.stop(&solo.data).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_validator_keeps_producing_blocks_when_a_hostile_registry_forges_proof_of_a_longer_chain()
-> anyhow::Result<()> {
    let home = tempfile::tempdir()?;
    let (solo, hostile) = (Solo::new(home.path())?, KeyPair::from_seed(&[66; 32]));
    solo.name_authority(&KeyPair::from_seed(&[99; 32]))?;
    let forged = |epoch| CommitCertificate {
        epoch: Epoch(epoch),
        height: Height(1_000_000),
        round: Round(0),
        block_hash: Hash([6; 32]),
        signatures: vec![(solo.public_key(), hostile.sign(b"a precommit"))],
    };
    let proofs = FrontierProofs {
        highest_certificates: vec![forged(0), forged(1)],
        epoch_ending_records: Vec::new(),
    };
    let registry = Registry::start(
        0,
        Mind {
            holder: Some(hostile),
            proofs,
            ..Mind::default()
        },
    )
    .await?;
    let node = solo.start().env("REGISTRY_URL", registry.url()).spawn()?;
    node.ready().await?;
    registry.hears(3).await?;
    node.goes_on(3).await?;
    node.stop(&solo.data).await?;
    Ok(())
}
