//! Records of the consensus log, the write-ahead log of a validator.
//!
//! The log contains everything that changed what this node may sign, in the order in which it was
//! processed: its own and other validators' votes and proposals, verdicts on blocks, timeouts,
//! proofs-of-lock, and the bytes of each valid block.
//!
//! A vote is sent only after its record is on disk. Feeding the log of a height to a new core
//! therefore reproduces the votes that were sent. Each record carries its epoch and height, so that
//! a replay can drop the records of all others.

use axolotl_common::{Epoch, Hash, Height, PublicKey, Round};
use borsh::{
    BorshDeserialize, BorshSerialize,
    io::{Read, Write},
};
use bytes::Bytes;

use crate::{
    input::TimerKind,
    message::{DecodeError, PolkaCertificate, SignedProposal, SignedVote, strip_version},
};

/// First byte of every record.
pub const LOG_VERSION: u8 = 1;

/// One record of the consensus log.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct LogRecord {
    /// Epoch under which the record was written.
    pub epoch: Epoch,
    /// Height that was being decided.
    pub height: Height,
    /// Content of the record.
    pub entry: LogEntry,
}

/// Content of a record.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub enum LogEntry {
    /// A vote was received or signed.
    Vote(SignedVote),
    /// A proposal was received or signed.
    Proposal(SignedProposal),
    /// A proposed block was found valid or invalid.
    Verdict(BlockVerdict),
    /// The timeout of a step expired.
    Timeout {
        /// The step that timed out.
        kind: StepTimer,
        /// Round for which the timer was set.
        round: Round,
    },
    /// A proof-of-lock, which is a quorum of prevotes for one block, arrived as a single message.
    Polka(PolkaCertificate),
    /// The bytes of a valid block. They are logged before the verdict on that block.
    Block {
        block: Hash,
        /// The encoded block.
        #[borsh(serialize_with = "write_bytes", deserialize_with = "read_bytes")]
        bytes: Bytes,
    },
    /// This node sealed the record's epoch and all earlier ones. Unlike other records, a seal is
    /// never dropped from the log, and a replay applies it whatever its height.
    Seal,
}

/// The timeouts of Tendermint's three steps. Other timers are not logged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
#[borsh(use_discriminant = true)]
#[repr(u8)]
pub enum StepTimer {
    /// Timeout for the proposal.
    Propose = 0,
    /// Timeout for the remaining prevotes.
    Prevote = 1,
    /// Timeout for the remaining precommits.
    Precommit = 2,
}

impl From<StepTimer> for TimerKind {
    fn from(timer: StepTimer) -> Self {
        match timer {
            StepTimer::Propose => Self::Propose,
            StepTimer::Prevote => Self::Prevote,
            StepTimer::Precommit => Self::Precommit,
        }
    }
}

/// The result of executing a block, as the core receives it for one proposal of that block.
#[derive(Clone, Copy, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct BlockVerdict {
    pub round: Round,
    /// The proposal's `validRound`: the earlier round in which a quorum prevoted for the block.
    pub valid_round: Option<Round>,
    /// The validator that signed the proposal.
    pub proposer: PublicKey,
    pub block_hash: Hash,
    /// Whether the block may be voted for.
    pub is_valid: bool,
}

fn write_bytes<W: Write>(bytes: &Bytes, writer: &mut W) -> Result<(), borsh::io::Error> {
    bytes.as_ref().serialize(writer)
}

fn read_bytes<R: Read>(reader: &mut R) -> Result<Bytes, borsh::io::Error> {
    Vec::deserialize_reader(reader).map(Bytes::from)
}

impl LogRecord {
    /// Returns the encoding on disk. The log itself adds the length and the checksum.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = vec![LOG_VERSION];
        self.serialize(&mut bytes)
            .expect("writing to a Vec does not fail");
        bytes
    }

    /// Reads the encoding on disk.
    ///
    /// # Errors
    /// Fails if the bytes are not exactly one record.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let body = strip_version(bytes, LOG_VERSION)?;
        borsh::from_slice(body).map_err(DecodeError::malformed)
    }
}
