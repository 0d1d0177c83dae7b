//! The disk of a simulated node: a consensus log of which only the flushed part is guaranteed to survive a crash, and
//! the durable block log.

use std::collections::BTreeSet;

use axolotl_common::LastObeyedAuthority;
use axolotl_common::{
    EpochRecord, Height, PublicKey, SignedRecord, VolumeId,
    recovery::{Ballot, PromisesToRegistry},
};
use axolotl_consensus::{KnownConsensusLogLosses, LogEntry, LogRecord, StartupDiskState};
use bytes::Bytes;
use rand::RngExt;
use rand_chacha::ChaCha8Rng;

use super::{fingerprint, ledger::Chain};

/// Length of the frame before each record: length and checksum.
const FRAME: usize = 8;

/// A draft of a record that is not signed yet.
#[derive(Clone, Debug)]
pub(crate) struct Staged {
    pub(crate) ballot: Ballot,
    pub(crate) draft: EpochRecord,
    /// The block that the draft adopts, unless the chain contains it.
    pub(crate) block: Option<Bytes>,
}

#[derive(Clone, Debug)]
pub(crate) struct Disk {
    log: Vec<u8>,
    flushed: usize,
    /// Numbers of the records that cannot be read.
    pub(crate) rotten: BTreeSet<usize>,
    /// Height of a checkpoint that is ahead of the block log.
    pub(crate) reached: Height,
    pub(crate) amnesia: KnownConsensusLogLosses,
    pub(crate) chain: Chain,
    /// Recovery and forced records whose blocks were lost. They have files of their own.
    epochs: Vec<SignedRecord>,
    pub(crate) volume: VolumeId,
    /// Promises to registries.
    pub(crate) promises: PromisesToRegistry,
    /// The authority whose directive was accepted last.
    pub(crate) mandate: LastObeyedAuthority,
    pub(crate) staged: Option<Staged>,
    /// The chain contradicts a record of the authority: this volume is kept, and never votes again.
    pub(crate) conflict: bool,
    /// The promise to keep every block.
    pub(crate) is_full_copy: bool,
}

impl Disk {
    pub(crate) fn new(chain: Chain, volume: VolumeId) -> Self {
        Self {
            log: Vec::new(),
            flushed: 0,
            rotten: BTreeSet::new(),
            reached: chain.origin.height(),
            amnesia: KnownConsensusLogLosses::default(),
            chain,
            epochs: Vec::new(),
            volume,
            promises: PromisesToRegistry::default(),
            mandate: LastObeyedAuthority::default(),
            staged: None,
            conflict: false,
            is_full_copy: false,
        }
    }

    pub(crate) fn append(&mut self, record: &[u8]) {
        let length = u32::try_from(record.len()).unwrap();
        self.log.extend_from_slice(&length.to_le_bytes());
        self.log
            .extend_from_slice(&fingerprint(record).to_le_bytes()[..4]);
        self.log.extend_from_slice(record);
    }

    pub(crate) fn flush(&mut self) {
        self.flushed = self.log.len();
    }

    /// Simulates a crash: an arbitrary number of the unflushed bytes survives.
    pub(crate) fn crash(&mut self, rng: &mut ChaCha8Rng) {
        let survives = rng.random_range(self.flushed..=self.log.len());
        self.log.truncate(survives);
    }

    /// Keeps the first records of the log, although more were flushed.
    pub(crate) fn cut_log(&mut self, kept: usize) {
        let length = self
            .open()
            .iter()
            .take(kept)
            .map(|record| FRAME + record.len())
            .sum();
        self.log.truncate(length);
        self.flushed = length;
        self.rotten.retain(|number| *number < kept);
    }

    /// Loses the last blocks of the block log.
    pub(crate) fn lose_blocks(&mut self, count: u64) {
        let entered = self
            .chain
            .held()
            .flat_map(|stored| &stored.ahead)
            .chain(&self.chain.ahead);
        self.epochs.extend(entered.cloned());
        self.chain.lose_tail(count);
    }

    /// Returns every record that was written, readable or not.
    pub(crate) fn written(&mut self) -> Vec<LogRecord> {
        let decode =
            |bytes: &Vec<u8>| LogRecord::decode(bytes).expect("a record that was written is read");
        self.open().iter().map(decode).collect()
    }

    /// Reads what a starting node reads: the seals, and the log from the head's height on.
    pub(crate) fn evidence(&mut self, key: PublicKey) -> StartupDiskState {
        let (mut records, mut holes) = (Vec::new(), Vec::new());
        for (number, record) in self.written().into_iter().enumerate() {
            if self.rotten.contains(&number) {
                holes.push(records.len());
            } else if record.height >= self.chain.height() || record.entry == LogEntry::Seal {
                records.push(record);
            } else {
                holes.retain(|hole| *hole < records.len());
            }
        }
        StartupDiskState {
            key,
            volume: self.volume,
            log_records: records,
            unreadable_log_positions: holes,
            highest_block_ever_held: self.reached,
            epoch_records: self.epochs.clone(),
            persisted_log_losses: self.amnesia,
        }
    }

    /// Reads the records back and truncates a torn tail.
    pub(crate) fn open(&mut self) -> Vec<Vec<u8>> {
        let mut records = Vec::new();
        let mut at = 0;
        while let Some(frame) = self.log.get(at..at + FRAME) {
            let length = u32::from_le_bytes(frame[..4].try_into().unwrap()) as usize;
            let Some(record) = self.log.get(at + FRAME..at + FRAME + length) else {
                break;
            };
            if fingerprint(record).to_le_bytes()[..4] != frame[4..] {
                break;
            }
            records.push(record.to_vec());
            at += FRAME + length;
        }
        self.log.truncate(at);
        self.flushed = at;
        records
    }
}
