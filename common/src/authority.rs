//! Who may change the validators of a chain.
//!
//! The *authority* signs every record and every directive. A registry holds the authority key on a
//! machine that is online, so the key may be stolen.
//!
//! The *offline keys* are held by people, a threshold of whom decide together. They approve changes
//! for which the authority's signature is not enough, accept data loss, and *appoint* another
//! authority.
//!
//! Appointments are numbered by *generation*, and the key in the genesis has generation 0. A record
//! that an appointed authority signs carries the appointment. A node obeys only the highest
//! generation that it has seen, in a directive or in a record of its chain.
//!
//! Owners with a [`OwnersCharter`](crate::owners::Charter) appoint an authority too, together with any
//! offline keys. Their appointment holds until the set of owners changes. It outlasts them once it
//! is *anchored*, that is, named in the charter of a record.

use std::collections::BTreeMap;

use borsh::{BorshDeserialize, BorshSerialize};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{
    crypto::{KeyPair, PublicKey, Signature, domain, sign_bytes},
    ids::{ChainRef, Epoch, Hash},
    membership::{RecordKind, SignedRecord, ValidatorSet},
    mutant,
    owners::{MAX_OWNERS, OwnersCharter, Ownership, deciding_owners},
    recovery::{ValidatorSets, count_acknowledgements, voters_of_adopted_block},
};

/// Limit on the offline keys of a chain. More people than this cannot practically sign together.
pub const MAX_OFFLINE_KEYS: usize = 16;
/// Limit on how far owners may raise the generation above the anchored one. It ensures that later
/// owners can always appoint a higher generation.
pub const MAX_GENERATION_STEP: u64 = 1_024;

/// What an [`Approval`] is about.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize, Serialize, Deserialize,
)]
#[serde(tag = "decision", rename_all = "snake_case")]
pub enum ApprovableDecision {
    /// A record may take force, or any record that carries a motion.
    Record {
        /// Hash of the record or of the motion: see [`approval_hash`](crate::EpochRecord::approval_hash).
        hash: Hash,
    },
    /// The key replaces the authorities of all lower generations.
    Authority {
        /// Generation of the key, from 1.
        #[serde(rename = "generation")]
        key_generation: u64,
        key: PublicKey,
    },
    /// The chain may continue without the blocks that only lost validators of this epoch hold.
    DataLoss {
        /// The epoch that lost its quorum.
        #[serde(rename = "epoch")]
        lost_epoch: Epoch,
    },
    /// The owners' form of [`Self::Authority`].
    Appointment {
        authority: Authority,
        /// The owner set that appoints it: see [`OwnersCharter::last_share_change_epoch`].
        #[serde(rename = "owners_since")]
        owner_set_epoch: Epoch,
    },
    /// A later timeline in the archive may be given up. No record carries this approval, and a
    /// forced recovery does not accept it.
    Disown {
        /// The epoch in force, with which the approval expires.
        #[serde(rename = "epoch")]
        epoch_in_force: Epoch,
        #[serde(rename = "timeline")]
        disowned_timeline: Epoch,
    },
}

impl ApprovableDecision {
    /// Returns the bytes that an approver signs.
    pub fn sign_bytes(&self, chain: &ChainRef) -> Vec<u8> {
        sign_bytes(domain::APPROVAL, &(chain, self))
    }
}

/// A signature that approves a decision. The signer is a holder of an offline key, an owner, or a
/// node that a record concerns.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    BorshSerialize,
    BorshDeserialize,
    Serialize,
    Deserialize,
    ToSchema,
)]
pub struct Approval {
    /// The signer.
    #[serde(rename = "key")]
    pub signer_key: PublicKey,
    /// The signature over chain and decision.
    pub signature: Signature,
}

impl Approval {
    /// Signs a decision.
    pub fn new(chain: &ChainRef, decision: &ApprovableDecision, key: &KeyPair) -> Self {
        Self {
            signer_key: key.public(),
            signature: key.sign(&decision.sign_bytes(chain)),
        }
    }

    /// Returns whether the signature is a valid one by `key` over the decision.
    pub fn verify(&self, chain: &ChainRef, decision: &ApprovableDecision) -> bool {
        self.signer_key
            .verify(&decision.sign_bytes(chain), &self.signature)
    }
}

/// Why a configuration of offline keys is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OfflineKeysFault {
    /// There are no keys, or too many.
    #[error("{0} keys, expected 1 to {MAX_OFFLINE_KEYS}")]
    Count(usize),
    /// A key is listed twice.
    #[error("{0} is listed twice")]
    Duplicate(PublicKey),
    /// The threshold is unreachable, or so low that two groups could approve conflicting decisions.
    #[error(
        "threshold {threshold} of {key_count} keys, expected more than half of them and at most all"
    )]
    Threshold {
        threshold: usize,
        /// Number of keys.
        key_count: usize,
    },
}

/// Keys that people hold to oversee the authority. The genesis lists them as `offlineKeys`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct OfflineKeys {
    /// The keys.
    pub keys: Vec<PublicKey>,
    /// Number of signatures that a decision needs. It is more than half of the keys, so that two
    /// separate groups cannot approve conflicting decisions.
    pub threshold: usize,
}

impl OfflineKeys {
    /// Checks number, uniqueness and threshold of the keys.
    ///
    /// # Errors
    /// The first fault found.
    pub fn check(&self) -> Result<(), OfflineKeysFault> {
        let key_count = self.keys.len();
        if key_count == 0 || key_count > MAX_OFFLINE_KEYS {
            return Err(OfflineKeysFault::Count(key_count));
        }

        for (index, key) in self.keys.iter().enumerate() {
            if self.keys[..index].contains(key) {
                return Err(OfflineKeysFault::Duplicate(*key));
            }
        }

        let is_majority = self.threshold * 2 > key_count;
        if !is_majority || self.threshold > key_count {
            return Err(OfflineKeysFault::Threshold {
                threshold: self.threshold,
                key_count,
            });
        }
        Ok(())
    }

    /// Returns whether enough holders have approved a decision.
    pub fn have_approved(
        &self,
        chain: &ChainRef,
        decision: &ApprovableDecision,
        approvals: &[Approval],
    ) -> bool {
        let has_approved = |key: &&PublicKey| {
            approvals
                .iter()
                .any(|approval| approval.signer_key == **key && approval.verify(chain, decision))
        };
        self.keys.iter().filter(has_approved).count() >= self.threshold
    }
}

/// A decision by offline keys or owners that makes a key the authority from now on.
#[derive(
    Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize, Serialize, Deserialize, ToSchema,
)]
pub struct Appointment {
    /// Generation of the key, from 1.
    #[serde(rename = "generation")]
    pub authority_generation: u64,
    /// The key.
    #[serde(rename = "key")]
    pub authority_key: PublicKey,
    /// Approvals by holders of offline keys, and by owners.
    pub approvals: Vec<Approval>,
}

impl Appointment {
    /// Returns the generation that an appointment states, unverified; 0 without an appointment.
    pub fn generation_of(appointment: Option<&Self>) -> u64 {
        appointment.map_or(0, |appointment| appointment.authority_generation)
    }

    /// Returns whether there are more approvals than there can be signers. Anybody can add
    /// approvals, and each costs a signature check.
    pub fn is_padded(&self) -> bool {
        self.approvals.len() > MAX_OFFLINE_KEYS + MAX_OWNERS
    }

    /// Returns the authority that this appointment names, unverified.
    pub fn authority(&self) -> Authority {
        Authority {
            generation: self.authority_generation,
            key: self.authority_key,
        }
    }

    /// Returns the decision that the owners with this charter approve.
    pub fn decision_of_owners(&self, charter: &OwnersCharter) -> ApprovableDecision {
        ApprovableDecision::Appointment {
            authority: self.authority(),
            owner_set_epoch: charter.last_share_change_epoch,
        }
    }

    /// Returns the decision that holders of offline keys approve.
    pub fn decision(&self) -> ApprovableDecision {
        ApprovableDecision::Authority {
            key_generation: self.authority_generation,
            key: self.authority_key,
        }
    }
}

/// The file in which an appointment is passed from one signer to the next.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppointmentFile {
    #[serde(flatten)]
    pub appointment: Appointment,
    /// Once an owner has signed: all records since the genesis, which show who the owners are.
    #[serde(rename = "records", default, skip_serializing_if = "Option::is_none")]
    pub records_since_genesis: Option<Vec<SignedRecord>>,
}

/// The authority that a node obeys, or whose signature a record has.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    Serialize,
    Deserialize,
    BorshSerialize,
    BorshDeserialize,
    ToSchema,
)]
pub struct Authority {
    /// Number of its appointment; 0 for the key in the genesis.
    pub generation: u64,
    /// The key.
    pub key: PublicKey,
}

/// The keys that a genesis names for changes of the validators.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GenesisAuthorities {
    /// The authority of generation 0; without it the validators never change.
    pub first_authority_key: Option<PublicKey>,
    pub offline_keys: Option<OfflineKeys>,
}

impl GenesisAuthorities {
    /// Returns the authority that an appointment names, or that of the genesis if there is no
    /// appointment. Returns `None` if the chain has no authority, or if the appointment is not
    /// valid under these `owners`.
    pub fn appointed_authority(
        &self,
        chain: &ChainRef,
        owners: Option<&Ownership>,
        appointment: Option<&Appointment>,
    ) -> Option<Authority> {
        let genesis_key = self.first_authority_key?;
        let Some(appointment) = appointment else {
            return Some(Authority {
                generation: 0,
                key: genesis_key,
            });
        };

        self.is_valid_appointment(chain, owners, appointment)
            .then_some(appointment.authority())
    }

    fn is_valid_appointment(
        &self,
        chain: &ChainRef,
        owners: Option<&Ownership>,
        appointment: &Appointment,
    ) -> bool {
        let authority = appointment.authority();
        let approvals = &appointment.approvals;
        let offline_approval =
            || self.offline_keys_approve(chain, &appointment.decision(), approvals);

        let charter = owners.and_then(|owners| owners.charter.as_ref());
        let Some((owners, charter)) = owners.zip(charter) else {
            // Owners can appoint an authority only under a charter, their rules on the chain.
            // Without a charter, the approval of the offline keys decides alone.
            return authority.generation > 0 && offline_approval() == Some(true);
        };

        // The charter already records ("anchors") this authority, so its appointment stays valid
        // even if the owners who signed it have been replaced.
        if charter.authority_recorded_on_chain == Some(authority) {
            return true;
        }

        // Any other appointment needs the current owners, and the offline keys if there are any.
        let generation_step = authority.generation.saturating_sub(charter.generation());
        let decision = appointment.decision_of_owners(charter);
        (1..=MAX_GENERATION_STEP).contains(&generation_step)
            && offline_approval() != Some(false)
            && (owners.check_approvals(chain, &decision, approvals).is_ok()
                || mutant!(AnybodyAppoints))
    }

    /// Returns the authority that signed a record, or `None` if no authority of this chain did.
    /// `owners` are those of the epoch that the record succeeds.
    pub fn signer(
        &self,
        chain: &ChainRef,
        owners: Option<&Ownership>,
        signed: &SignedRecord,
    ) -> Option<Authority> {
        let appointment = signed.authority_appointment.as_deref();
        let authority = self.appointed_authority(chain, owners, appointment)?;

        // If the record has a charter (the owners' rules), that charter must record ("anchor") the
        // appointment of the record's signer. Recovery and forced records are exempt, so that a
        // newly appointed authority can sign a record that the previous authority drafted.
        let began_as_draft = matches!(
            signed.record.kind,
            RecordKind::Recovery | RecordKind::Forced
        );
        let anchors_signer = |charter: &OwnersCharter| {
            charter.authority_recorded_on_chain == appointment.map(Appointment::authority)
        };
        let has_valid_anchor = began_as_draft || signed.record.charter().is_none_or(anchors_signer);
        if !has_valid_anchor {
            return None;
        }

        signed.verify(chain, &authority.key).then_some(authority)
    }

    /// Returns the authority that signed a record like [`Self::signer`], but finds the owners in
    /// `sets`.
    ///
    /// A recovery record may adopt a block, that is, make it final. If that block changes the
    /// owners, an appointment by either the old or the new owners is valid, because the surviving
    /// validators may know only one of the two groups.
    pub fn signer_among(
        &self,
        chain: &ChainRef,
        sets: &ValidatorSets,
        signed: &SignedRecord,
    ) -> Option<Authority> {
        let record = &signed.record;

        // Try the owners of the epoch that the record succeeds, or the latest owners if that epoch
        // is unknown.
        let predecessor = sets
            .values()
            .rfind(|set| set.record_hash() == record.predecessor_hash);
        let known_set = predecessor.or(sets.values().next_back())?;
        if let Some(authority) = self.signer(chain, known_set.ownership(), signed) {
            return Some(authority);
        }

        // Try the owners who were in force before the block that the record makes final.
        let old_set = voters_of_adopted_block(chain, sets, record)?;
        if let Some(authority) = self.signer(chain, old_set.ownership(), signed) {
            return Some(authority);
        }

        // Try the owners who are in force after that block, which the record itself names. Anybody
        // can write owners into a record, so old validators must vouch for them. Their
        // acknowledgements do that: a validator signs one only after it has compared the record's
        // owners with the block's.
        let acknowledgement_count = count_acknowledgements(chain, signed, old_set);
        let is_vouched_for = match record.kind {
            RecordKind::Forced => {
                acknowledgement_count > 0 && self.has_data_loss_consent(chain, signed, old_set)
            }
            _ => acknowledgement_count > old_set.rule().byzantine_faults(old_set.len()),
        };
        let new_owners = record.ownership.as_deref()?;
        if !is_vouched_for || new_owners.owners.len() > MAX_OWNERS {
            return None;
        }
        self.signer(chain, Some(new_owners), signed)
    }

    /// Returns whether the authority may stop a node.
    ///
    /// It may not stop a validator on a chain with offline keys or owners. A thief of the authority
    /// key could otherwise silence a validator, and take its seat without the change delay.
    pub fn may_stop(&self, node: &PublicKey, validators: &ValidatorSet) -> bool {
        let are_validators_protected =
            self.offline_keys.is_some() || validators.ownership().is_some();
        !(are_validators_protected && validators.contains(node))
    }

    /// Returns whether a record that ends the epoch of `lost` has the consent to data loss that it
    /// needs. Only a forced record needs any; see [`Self::accepts_loss`].
    pub fn has_data_loss_consent(
        &self,
        chain: &ChainRef,
        signed: &SignedRecord,
        lost: &ValidatorSet,
    ) -> bool {
        signed.record.kind != RecordKind::Forced
            || self.accepts_loss(chain, lost, &signed.approvals)
    }

    /// Returns whether the holders of the offline keys and the owners of the seats, where there are
    /// any, accept data loss in the epoch of `lost`.
    pub fn accepts_loss(
        &self,
        chain: &ChainRef,
        lost: &ValidatorSet,
        approvals: &[Approval],
    ) -> bool {
        let decision = ApprovableDecision::DataLoss {
            lost_epoch: lost.epoch(),
        };
        self.all_approve(chain, lost, &decision, approvals)
    }

    /// Returns whether the holders of the offline keys and the owners, where there are any, have
    /// approved giving up ("disowning") `timeline`. That is a branch of the chain which the backup
    /// archive holds, and which is later than the epoch of `in_force`.
    pub fn accepts_disown(
        &self,
        chain: &ChainRef,
        in_force: &ValidatorSet,
        timeline: Epoch,
        approvals: &[Approval],
    ) -> bool {
        let decision = ApprovableDecision::Disown {
            epoch_in_force: in_force.epoch(),
            disowned_timeline: timeline,
        };
        self.all_approve(chain, in_force, &decision, approvals)
    }

    /// Returns whether the offline keys and the owners of `set`, where there are any, approve.
    fn all_approve(
        &self,
        chain: &ChainRef,
        set: &ValidatorSet,
        decision: &ApprovableDecision,
        approvals: &[Approval],
    ) -> bool {
        let holders_approve = self.offline_keys_approve(chain, decision, approvals) != Some(false);
        let owners_approve = set
            .ownership()
            .is_none_or(|owners| owners.check_approvals(chain, decision, approvals).is_ok());

        holders_approve && owners_approve
    }

    /// Returns the valid approvals among `offered` that a planned record still lacks.
    ///
    /// The possible signers are the record's members, the `validators` in force, the holders of
    /// offline keys, and the owners who decide about the record. Only the first approval of each
    /// key is verified.
    pub fn new_approvals(
        &self,
        chain: &ChainRef,
        validators: &ValidatorSet,
        signed: &SignedRecord,
        offered: &[Approval],
    ) -> Vec<Approval> {
        let record = &signed.record;

        // Nodes approve the record itself. People (owners and holders of offline keys) approve its
        // motion instead, if it carries one.
        let nodes_decision = ApprovableDecision::Record {
            hash: record.hash(chain),
        };
        let peoples_decision = record.decision_of_people(chain);

        let members = record.members.iter().chain(validators.members());
        let holders = self.offline_keys.iter().flat_map(|offline| &offline.keys);
        let owners = deciding_owners(validators, record)
            .into_iter()
            .flat_map(|ownership| &ownership.owners);
        let people = holders.chain(owners.map(|owner| &owner.key));

        let mut missing_decisions: BTreeMap<_, _> = members
            .map(|member| (&member.public_key, &nodes_decision))
            .chain(people.map(|key| (key, &peoples_decision)))
            .collect();
        for approval in &signed.approvals {
            missing_decisions.remove(&approval.signer_key);
        }

        // A key leaves `missing_decisions` even if its approval then fails to verify, so that a
        // long list from a peer costs at most one signature check per possible signer.
        let is_new_and_valid = |approval: &&Approval| {
            missing_decisions
                .remove(&approval.signer_key)
                .is_some_and(|decision| approval.verify(chain, decision))
        };
        offered.iter().filter(is_new_and_valid).copied().collect()
    }

    /// Returns whether enough holders of offline keys have approved a decision, or `None` if the
    /// chain has no offline keys.
    pub fn offline_keys_approve(
        &self,
        chain: &ChainRef,
        decision: &ApprovableDecision,
        approvals: &[Approval],
    ) -> Option<bool> {
        let offline = self.offline_keys.as_ref()?;
        Some(offline.have_approved(chain, decision, approvals))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::ChainId;

    const CHAIN: ChainRef = ChainRef {
        id: ChainId(7),
        genesis_hash: Hash([7; 32]),
    };
    const DECISION: ApprovableDecision = ApprovableDecision::DataLoss {
        lost_epoch: Epoch(3),
    };

    fn key(seed: u8) -> KeyPair {
        KeyPair::from_seed(&[seed; 32])
    }

    fn offline(seeds: &[u8], threshold: usize) -> OfflineKeys {
        OfflineKeys {
            keys: seeds.iter().map(|seed| key(*seed).public()).collect(),
            threshold,
        }
    }

    fn approvals(decision: &ApprovableDecision, seeds: &[u8]) -> Vec<Approval> {
        let sign = |seed: &u8| Approval::new(&CHAIN, decision, &key(*seed));
        seeds.iter().map(sign).collect()
    }

    #[test]
    fn offline_keys_must_be_distinct_and_limited_in_number_with_a_majority_threshold() {
        for (keys, good) in [(1, vec![1]), (2, vec![2]), (3, vec![2, 3]), (4, vec![3, 4])] {
            let seeds: Vec<u8> = (1..=keys).collect();
            let accepted = (0..=5).filter(|threshold| offline(&seeds, *threshold).check().is_ok());
            assert_eq!(accepted.collect::<Vec<_>>(), good, "{keys} keys");
        }
        let twice = OfflineKeysFault::Duplicate(key(1).public());
        assert_eq!(offline(&[1, 2, 1], 2).check(), Err(twice));
        assert_eq!(offline(&[], 0).check(), Err(OfflineKeysFault::Count(0)));
        let many: Vec<u8> = (1..=17).collect();
        assert_eq!(offline(&many, 9).check(), Err(OfflineKeysFault::Count(17)));
    }

    #[test]
    fn a_decision_needs_approvals_from_the_threshold_number_of_offline_keys() {
        let offline = offline(&[1, 2, 3], 2);
        let approved =
            |seeds: &[u8]| offline.have_approved(&CHAIN, &DECISION, &approvals(&DECISION, seeds));
        assert!(approved(&[1, 3]) && approved(&[1, 2, 3]));
        assert!(!approved(&[1]) && !approved(&[1, 1]) && !approved(&[1, 9]));
        let other = ApprovableDecision::DataLoss {
            lost_epoch: Epoch(4),
        };
        assert!(!offline.have_approved(&CHAIN, &other, &approvals(&DECISION, &[1, 2])));
        let elsewhere = ChainRef {
            id: ChainId(8),
            ..CHAIN
        };
        assert!(!offline.have_approved(&elsewhere, &DECISION, &approvals(&DECISION, &[1, 2])));
    }

    #[test]
    fn without_owners_a_new_authority_key_is_valid_only_if_enough_offline_keys_approve_it() {
        let authorities = GenesisAuthorities {
            first_authority_key: Some(key(9).public()),
            offline_keys: Some(offline(&[1, 2, 3], 2)),
        };
        let appoint = |generation, seeds: &[u8]| {
            let mut appointment = Appointment {
                authority_generation: generation,
                authority_key: key(8).public(),
                approvals: Vec::new(),
            };
            appointment.approvals = approvals(&appointment.decision(), seeds);
            appointment
        };
        let generation = |appointment: Option<&Appointment>| {
            let authority = authorities.appointed_authority(&CHAIN, None, appointment);
            authority.map(|authority| authority.generation)
        };
        assert_eq!(generation(None), Some(0));
        assert_eq!(generation(Some(&appoint(2, &[1, 2]))), Some(2));
        assert_eq!(generation(Some(&appoint(2, &[1]))), None);
        assert_eq!(generation(Some(&appoint(2, &[1, 9]))), None);
        assert_eq!(generation(Some(&appoint(0, &[1, 2]))), None);
        let mut raised = appoint(2, &[1, 2]);
        raised.authority_generation = 3;
        assert_eq!(
            generation(Some(&raised)),
            None,
            "another number was approved"
        );
        let without = GenesisAuthorities {
            offline_keys: None,
            ..authorities.clone()
        };
        assert_eq!(
            without.appointed_authority(&CHAIN, None, Some(&appoint(1, &[1, 2]))),
            None
        );
    }
}
