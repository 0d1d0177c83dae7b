//! A chain's signed past, from which test nodes prove their heads.

use axolotl_common::{
    CommitCertificate, Epoch, EpochRecord, Hash, Height, KeyPair, Member, NodeId, Round,
    SignedRecord, ValidatorSet, VolumeId, VoteKind,
    certificate::vote_sign_bytes,
    genesis::{AxolotlGenesis, GenesisDocument, GenesisExcerpt, dev_genesis},
    head_proof::{HeadProof, HeadProofQuery},
    membership::RecordKind,
    recovery::restart_record,
};
use serde_json::json;

/// Records in one page of a proof. Few, so that every past takes several pages.
const PAGE_RECORDS: usize = 2;
const AUTHORITY: u8 = 255;

/// The records of one timeline. Each epoch has one validator, whose key is made from a seed.
#[derive(Clone, Debug)]
pub(crate) struct Timeline {
    genesis: GenesisDocument,
    pub(crate) records: Vec<SignedRecord>,
    validator_seed: u8,
}

fn key(seed: u8) -> KeyPair {
    KeyPair::from_seed(&[seed; 32])
}

fn members(seed: u8) -> Vec<Member> {
    vec![Member {
        node_id: NodeId::numbered(seed.into()),
        public_key: key(seed).public(),
        volume_id: VolumeId([seed; 16]),
    }]
}

impl Timeline {
    /// Returns a chain in its first epoch. Another seed gives another genesis.
    pub(crate) fn new(validator_seed: u8) -> Self {
        let section = json!({
            "validators": members(validator_seed), "authorityKey": key(AUTHORITY).public(),
        });
        let section: AxolotlGenesis = serde_json::from_value(section).unwrap();
        Self {
            genesis: GenesisDocument::from_value(dev_genesis(&section, 0)).unwrap(),
            records: Vec::new(),
            validator_seed,
        }
    }

    /// Returns a chain whose validator was replaced five times.
    pub(crate) fn with_past() -> Self {
        (2..=6).fold(Self::new(1), |timeline, seed| timeline.swapped(seed))
    }

    pub(crate) fn genesis_hash(&self) -> Hash {
        self.genesis.hash()
    }

    pub(crate) fn epoch(&self) -> Epoch {
        self.validators().epoch()
    }

    fn validators(&self) -> ValidatorSet {
        let first = self.genesis.first_epoch_record();
        let record = self.records.last().map_or(&first, |signed| &signed.record);
        let rule = self.genesis.axolotl().quorum_rule;
        ValidatorSet::new(&self.genesis.chain(), record, rule)
    }

    fn continued(&self, record: EpochRecord, signer: u8, validator_seed: u8) -> Self {
        let mut next = self.clone();
        next.records
            .push(record.sign(&self.genesis.chain(), &key(signer)));
        next.validator_seed = validator_seed;
        next
    }

    fn planned_record(&self, seed: u8) -> EpochRecord {
        EpochRecord {
            number: Epoch(self.epoch().0 + 1),
            kind: RecordKind::Planned,
            predecessor_hash: self.validators().record_hash(),
            ..EpochRecord::genesis(&self.genesis.chain(), members(seed))
        }
    }

    /// Returns the timeline after its validator was replaced.
    pub(crate) fn swapped(&self, seed: u8) -> Self {
        self.continued(self.planned_record(seed), AUTHORITY, seed)
    }

    /// Returns the timeline after a record that its new validator has signed itself.
    pub(crate) fn usurped(&self, seed: u8) -> Self {
        self.continued(self.planned_record(seed), seed, seed)
    }

    /// Returns the timeline after a restore to this height.
    pub(crate) fn restarted(&self, base: u64, seed: u8) -> Self {
        let base = (Height(base), Hash([0; 32]));
        let record = restart_record(&self.validators(), base, members(seed));
        self.continued(record, AUTHORITY, seed)
    }

    /// Returns the timeline of a node that signs certificates with a key of its own.
    pub(crate) fn forged(&self, validator_seed: u8) -> Self {
        Self {
            validator_seed,
            ..self.clone()
        }
    }

    pub(crate) fn excerpt(&self) -> GenesisExcerpt {
        GenesisExcerpt::of(&self.genesis, None).unwrap()
    }

    pub(crate) fn certificate(&self, height: u64) -> CommitCertificate {
        let (epoch, height, round) = (self.epoch(), Height(height), Round(0));
        let block_hash = Hash([1; 32]);
        let chain = self.genesis.chain();
        let kind = VoteKind::Precommit;
        let vote = vote_sign_bytes(&chain, epoch, height, round, kind, Some(block_hash));

        let validator = key(self.validator_seed);
        CommitCertificate {
            epoch,
            height,
            round,
            block_hash,
            signatures: vec![(validator.public(), validator.sign(&vote))],
        }
    }

    /// Answers as a node at this height does.
    pub(crate) fn proof(&self, query: HeadProofQuery, height: u64) -> HeadProof {
        let is_new = |signed: &&SignedRecord| Some(signed.record.number) > query.proof_after;
        let records = self.records.iter().filter(is_new).take(PAGE_RECORDS);
        HeadProof {
            genesis: query.proof_after.is_none().then(|| self.excerpt()),
            records: records.cloned().collect(),
            certificate: (height > 0).then(|| self.certificate(height)),
        }
    }
}
