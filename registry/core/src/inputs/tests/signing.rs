//! An authority key that lies outside.

use axolotl_common::{
    Epoch,
    registry_api::{Directive, SignedDirective},
};

use super::*;
use crate::{
    kernel::{
        handlers::streams::SentDirectives,
        settings::{AuthoritySigner, CoreSettings},
    },
    types::{call::VerifiedCaller, plan::SeatChange, stored::StoreContents},
};

/// Opens the control stream of node 1, and returns what is sent on it first.
fn sent_first(life: &mut Life<'_>) -> Vec<SignedDirective> {
    let signed = VerifiedCaller {
        key: key(1).public(),
        request_counter: life.at.wall_ms + 10,
    };
    let stream = life.input(|core, at| core.nodes().open_control_stream(at, signed, 0));
    let stream = stream.unwrap().unwrap();
    let sent = life.input(|core, at| {
        core.nodes()
            .poll_directives(at, &stream, SentDirectives::after(0))
    });
    sent.unwrap().unwrap().0
}

fn names_a_record(sent: &[SignedDirective]) -> bool {
    let is_record = |sent: &SignedDirective| {
        let directive = &sent.directive;
        matches!(directive, Directive::EpochRecord { .. })
    };
    sent.iter().any(is_record)
}

/// Returns the settings of a registry whose authority key lies outside.
fn outside() -> CoreSettings {
    CoreSettings {
        authority_signer: AuthoritySigner::Outside(key(99).public()),
        ..settings()
    }
}

/// Starts a registry with four registered nodes, which decides on other validators. Returns the record's number, and the
/// bytes to be signed.
fn propose(life: &mut Life<'_>) -> (Epoch, Vec<u8>) {
    life.reconcile(&mut Vec::new()).unwrap();
    for i in 1..=NODES {
        life.register(i).unwrap();
    }
    assert_eq!(
        life.core.signing().unsigned_record(life.at.monotonic_now),
        None
    );
    let chain = life.core.state().membership.chain().unwrap();
    let mut members = chain.validators_in_force.members().to_vec();
    members.rotate_left(1);
    life.input(|core, at| {
        core.reconciler()
            .propose_members(at, members, SeatChange::Renumbered)
    })
    .unwrap();
    life.core
        .signing()
        .unsigned_record(life.at.monotonic_now)
        .unwrap()
}

fn disk() -> Disk {
    Disk {
        stored: StoreContents::default(),
        left: usize::MAX,
    }
}

#[test]
fn a_record_is_sent_to_nodes_only_after_the_external_authority_key_signs_it() {
    let mut disk = disk();
    let mut life = Life::start_with(&mut disk, 1, outside()).unwrap();
    let (number, message) = propose(&mut life);
    let sent = sent_first(&mut life);
    assert!(!names_a_record(&sent), "{sent:?}");
    assert!(sent.iter().all(|sent| sent.signature.is_missing()));

    // The next process asks for the same signature, and takes no other.
    let mut life = Life::start_with(&mut disk, 2, outside()).unwrap();
    let waiting = life.core.signing().unsigned_record(life.at.monotonic_now);
    assert_eq!(waiting, Some((number, message.clone())));
    for (signer, is_taken) in [(1, false), (99, true)] {
        let signature = key(signer).sign(&message);
        life.input(|core, at| core.signing().add_signature(at, number, signature))
            .unwrap();
        assert_eq!(
            life.core
                .signing()
                .unsigned_record(life.at.monotonic_now)
                .is_none(),
            is_taken
        );
        assert_eq!(names_a_record(&sent_first(&mut life)), is_taken);
    }
    let mut life = Life::start_with(&mut disk, 3, outside()).unwrap();
    assert_eq!(
        life.core.signing().unsigned_record(life.at.monotonic_now),
        None
    );
}

#[test]
fn an_epoch_record_that_is_signed_too_late_is_not_sent_to_nodes() {
    let mut disk = disk();
    let mut life = Life::start_with(&mut disk, 1, outside()).unwrap();
    let (number, message) = propose(&mut life);
    life.at.monotonic_now += Duration::from_secs(60);
    let signature = key(99).sign(&message);
    life.input(|core, at| core.signing().add_signature(at, number, signature))
        .unwrap();
    assert!(!names_a_record(&sent_first(&mut life)));
    assert_eq!(disk.stored.epoch_state.pending_epoch, None);
    assert!(
        !disk.stored.epoch_records[&number]
            .authority_signature
            .is_missing()
    );
}
