//! Calls about owned seats. No node reports here, so none counts as voting.

use axolotl_common::owners::{Endorsement, FoundingOwner, OwnerFault, OwnerName, Revocation};
use serde_json::json;

use super::{hand_started::Site, *};
use crate::{
    features::health::warnings::{OperatorWarning, fork_warning},
    kernel::membership::EpochRecordSource,
    types::{endorsements::EXTRA_ENDORSEMENTS, owner_refusal::OwnershipCallRefusal},
};

fn name(owner: u8) -> OwnerName {
    format!("org{owner}").parse().unwrap()
}

pub(crate) fn founders() -> Vec<FoundingOwner> {
    let founder = |owner| FoundingOwner {
        name: name(owner),
        key: key(100 + owner).public(),
        validators: vec![key(owner).public()],
    };
    (1..=NODES).map(founder).collect()
}

pub(crate) fn owned_settings() -> CoreSettings {
    settings_with(&json!({ "owners": founders(), "faultModel": "crash" }))
}

fn settings_with(axolotl: &serde_json::Value) -> CoreSettings {
    let template = json!({ "config": chain_config(7), "axolotl": axolotl });
    CoreSettings {
        genesis_template: GenesisTemplate::parse(template.to_string().as_bytes()).unwrap(),
        ..settings()
    }
}

fn empty_disk() -> Disk {
    Disk {
        stored: StoreContents::default(),
        left: usize::MAX,
    }
}

fn formed(disk: &mut Disk, settings: CoreSettings) -> Life<'_> {
    let mut life = Life::start_with(disk, 1, settings).unwrap();
    life.reconcile(&mut Vec::new()).unwrap();
    for node in 1..=NODES {
        life.register(node).unwrap();
    }
    life
}

pub(crate) fn node(number: u8) -> Member {
    Member {
        node_id: NodeId::numbered(number.into()),
        public_key: key(number).public(),
        volume_id: VolumeId([number; 16]),
    }
}

fn refusal<T>(answer: Option<Result<T, CallError>>) -> Option<OwnershipCallRefusal> {
    match answer.unwrap() {
        Ok(_) => None,
        Err(CallError::Refused(CallRefusal::Owners { why })) => Some(why),
        Err(other) => panic!("{other:?}"),
    }
}

#[test]
fn an_endorsement_needs_an_owners_signature_and_lasts_until_that_owner_revokes_it() {
    let mut disk = empty_disk();
    let mut life = formed(&mut disk, owned_settings());
    let chain = life
        .core
        .state()
        .membership
        .chain()
        .unwrap()
        .genesis_document
        .chain();
    let endorse = |number, signer| {
        EndorsementRequest::Endorse(Endorsement::new(&chain, &node(number), &key(signer)))
    };
    let revoke = |number, signer| {
        EndorsementRequest::Revoke(Revocation::new(&chain, key(number).public(), &key(signer)))
    };
    let forged = Endorsement {
        owner_key: key(102).public(),
        ..Endorsement::new(&chain, &node(5), &key(101))
    };
    let taken = Some(OwnershipCallRefusal::Taken { owner: name(2) });
    let steps = [
        (endorse(5, 99), Some(OwnershipCallRefusal::UnknownKey)),
        (
            EndorsementRequest::Endorse(forged),
            Some(OwnershipCallRefusal::Signature),
        ),
        (endorse(5, 102), None),
        (endorse(5, 102), None),
        (endorse(5, 101), taken.clone()),
        (endorse(2, 101), taken),
        (revoke(5, 101), None),
        (endorse(6, 102), None),
        (revoke(6, 102), None),
        (endorse(6, 102), Some(OwnershipCallRefusal::Revoked)),
    ];
    for (place, (request, expected)) in steps.into_iter().enumerate() {
        let answer = life.input(|core, at| core.governance().endorse(at, request));
        assert_eq!(refusal(answer), expected, "step {place}");
    }
    let restarted = Life::start_with(&mut disk, 2, owned_settings()).unwrap();
    let state = restarted.core.state();
    assert!(state.is_endorsed(&node(5)) && !state.is_endorsed(&node(6)));
    let wiped = Member {
        volume_id: VolumeId([9; 16]),
        ..node(5)
    };
    assert!(!state.is_endorsed(&wiped));
}

#[test]
fn a_stopped_former_validator_makes_room_for_another_endorsement() {
    let mut disk = empty_disk();
    let mut site = Site::start_with(&mut disk, owned_settings(), &[1, 2, 3, 4]);
    let chain = site.core().state().membership.chain().unwrap().clone();
    let endorse = |site: &mut Site<'_>, number| {
        let endorsement =
            Endorsement::new(&chain.genesis_document.chain(), &node(number), &key(101));
        let request = EndorsementRequest::Endorse(endorsement);
        refusal(Some(
            site.input(|core, at| core.governance().endorse(at, request)),
        ))
    };
    for number in (5..).take(2 + EXTRA_ENDORSEMENTS) {
        assert_eq!(endorse(&mut site, number), None);
        site.register(number, number, number, 1).unwrap();
    }

    // A record that is not pending has named node5.
    let mut signed = chain.record().unwrap().clone();
    signed.record.number.0 += 1;
    signed.record.members[0] = node(5);
    site.input(|core, at| {
        core.turn(at, |core, out| {
            let membership = &mut core.cluster.kernel.membership;
            membership.add_record(signed, EpochRecordSource::AdoptedBlock, out);
        })
    });

    site.running.remove(&6);
    site.pass(20);
    let refused = endorse(&mut site, 50);
    assert!(
        matches!(refused, Some(OwnershipCallRefusal::TooMany { .. })),
        "{refused:?}"
    );

    site.running.remove(&5);
    site.pass(20);
    assert_eq!(endorse(&mut site, 50), None);
}

#[test]
fn an_invalid_change_of_owners_is_refused_and_no_record_is_signed() {
    let mut disk = empty_disk();
    let mut life = formed(&mut disk, owned_settings());
    let add = |owner| OwnerChange::Add {
        name: name(owner),
        key: key(105).public(),
        seats: 1,
    };
    let table = [
        (
            OwnerChange::Init {
                owners: founders(),
                fault_model: None,
            },
            OwnershipCallRefusal::Owned,
        ),
        (OwnerChange::Withdraw, OwnershipCallRefusal::Unchanged),
        (
            OwnerChange::SetSeats {
                name: name(1),
                seats: 1,
            },
            OwnershipCallRefusal::Unchanged,
        ),
        (
            OwnerChange::Remove { name: name(9) },
            OwnershipCallRefusal::NoSuchOwner { owner: name(9) },
        ),
        (add(1), OwnerFault::Shared { owner: name(1) }.into()),
        (
            add(5),
            OwnershipCallRefusal::Quorum {
                voting_new_validators: 0,
                quorum: 4,
            },
        ),
    ];
    for (change, expected) in table {
        let answer = life.input(|core, at| core.governance().change_owners(at, change));
        assert_eq!(refusal(answer), Some(expected));
    }
    assert_eq!(
        refusal(life.input(|core, at| core.admin().scale(at, 5))),
        Some(OwnershipCallRefusal::Owned)
    );
    assert!(disk.stored.epoch_records.is_empty());
}

#[test]
fn owners_get_the_byzantine_model_unless_they_name_crash_which_the_status_then_reports() {
    let unnamed = json!({ "owners": founders() });
    let crash = json!({ "owners": founders(), "faultModel": "crash" });

    for (axolotl, trusts_operator, expected) in [
        (&unnamed, false, None),
        (&crash, false, Some(OperatorWarning::OperatorCanFork)),
        (&crash, true, Some(OperatorWarning::OperatorTrusted)),
    ] {
        let mut settings = settings_with(axolotl);
        settings.rules.trusts_operator = trusts_operator;
        let mut disk = empty_disk();
        let life = formed(&mut disk, settings);

        let state = life.core.state();
        assert!(state.membership.ownership().is_some());
        assert_eq!(fork_warning(state), expected);
    }
}

#[test]
fn first_owners_get_the_byzantine_model_unless_they_name_another() {
    use axolotl_common::FaultModel;

    for (fault_model, expected) in [
        (None, FaultModel::Byzantine),
        (Some(FaultModel::Crash), FaultModel::Crash),
    ] {
        let mut disk = empty_disk();
        let mut site = Site::start_with(&mut disk, settings(), &[1, 2, 3, 4]);
        let change = OwnerChange::Init {
            owners: founders(),
            fault_model,
        };
        site.input(|core, at| core.governance().change_owners(at, change))
            .unwrap();

        let chain = site.core().state().membership.chain().unwrap();
        let proposed = chain.ownerships().next().unwrap();
        assert_eq!(proposed.fault_model(), Some(expected));
    }
}
