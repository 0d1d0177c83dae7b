//! The genesis document: geth's genesis JSON with an `axolotl` object.
//!
//! The document is hashed in canonical form (object keys sorted, no white space), so that its hash
//! does not depend on how a tool prints it. The header of block 0 carries the hash as `extraData`,
//! which makes the hash of block 0 commit to the validators as well. The ledger interprets geth's part of the
//! document; this module interprets the `axolotl` object.

mod excerpt;
mod template;

use std::{num::NonZeroU64, time::Duration};

use serde::{Deserialize, Serialize};
use serde_json::Value;

pub use excerpt::GenesisExcerpt;
pub use template::{DEFAULT_BATCH_TIMEOUT_MS, Difference, GenesisTemplate, MAX_TEMPLATE_BYTES};

use crate::fault_model::FaultModel;
use crate::{
    authority::{Authorities, OfflineKeys, OfflineKeysFault},
    crypto::PublicKey,
    ids::{ChainId, ChainRef, Hash, NodeId},
    limits::{
        BLOCK_BYTES, CODE_BYTES, DEFAULT_MAX_LOG_BYTES, MIN_MAX_LOG_BYTES, TRANSACTION_BYTES,
        default_gas_limit,
    },
    membership::{EpochRecord, MAX_MEMBERS, Member},
    origin::{MAX_ORIGIN, Origin},
    owners::{Charter, Founder, OwnerFault, Ownership},
    params::{AccountAddress, Wei},
    quorum::QuorumRule,
};

/// Why a document is not a genesis.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum GenesisError {
    /// Not JSON.
    #[error("the genesis is not JSON: {detail}")]
    NotJson {
        /// The parser's explanation, for people.
        detail: String,
    },
    /// A number that readers may round differently, so that the hash would depend on how the document was passed on.
    #[error(
        "the genesis contains the number {number}, which has no canonical form: write it as a string"
    )]
    Number {
        /// The number.
        number: String,
    },
    /// A field is missing or wrong.
    #[error("genesis field `{field}`: {fault}")]
    Field {
        /// Path of the field.
        field: &'static str,
        /// What is wrong with the field.
        fault: FieldFault,
    },
}

/// Fault of a field of a genesis.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FieldFault {
    /// The field is missing.
    #[error("missing")]
    Missing,
    /// The field has another type, or has an unknown field of its own.
    #[error("{detail}")]
    Unreadable {
        /// The parser's explanation, for people.
        detail: String,
    },
    /// The value is not an integer within these bounds.
    #[error("expected {min} to {max}")]
    Range {
        /// Lowest value allowed.
        min: u64,
        /// Highest value allowed.
        max: u64,
    },
    /// Too few or too many validators.
    #[error("{0} validators, expected 1 to {MAX_MEMBERS}")]
    Validators(usize),
    /// Two validators share their id, key or volume.
    #[error("{0} shares its id, key or volume")]
    Shared(NodeId),
    /// A time is 0 that must not be.
    #[error("no time but roundDeltaMs, minBlockIntervalMs and batchTimeoutMs may be 0")]
    ZeroTime,
    /// Blocks are too rare to keep the veto up, and heartbeats cannot take their place.
    #[error(
        "{interval_ms} is above a third of sealVetoMs ({seal_veto_ms}), which is allowed only up to {MAX_IDLE_INTERVAL_MS} \
         and with a sealVetoMs of at least {MIN_VETO_MS}; lower the interval or raise sealVetoMs"
    )]
    EmptyBlockInterval {
        /// The interval.
        interval_ms: u64,
        /// A block that is younger than this prevents a seal.
        seal_veto_ms: u64,
    },
    /// A single late heartbeat would end the veto.
    #[error("must be at least {MIN_VETO_MS}; write null to always wait for sealVetoMs")]
    ShortExitVeto,
    /// Empty blocks would come more often than other blocks may.
    #[error("{interval_ms} is above emptyBlockIntervalMs ({empty_ms})")]
    MinBlockInterval {
        /// The interval.
        interval_ms: u64,
        /// The interval of empty blocks.
        empty_ms: u64,
    },
    /// The offline keys are not usable.
    #[error(transparent)]
    OfflineKeys(#[from] OfflineKeysFault),
    /// The owners do not fit the validators.
    #[error(transparent)]
    Owners(#[from] OwnerFault),
    /// Nobody could stop a change in that time.
    #[error("needs offlineKeys: without them nobody could stop a change meanwhile")]
    DelayWithoutKeys,
    /// A template names what the registry adds to it.
    #[error("the registry adds this field; leave it out of a template")]
    AddedByRegistry,
    /// The hash of a large genesis is continued from that of its accounts.
    #[error("must be the first field in alphabetical order; remove the unknown ones before it")]
    NotFirst,
    /// The value must be above 0.
    #[error("must be above 0")]
    Zero,
    /// The logs of one transaction might not fit.
    #[error("{0} is less than the {MIN_MAX_LOG_BYTES} bytes that one transaction can log")]
    LogBytes(u64),
}

/// Timing parameters of a chain, milliseconds. All nodes need the same values, so they are in the genesis.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct Timing {
    /// Interval at which an idle chain makes an empty block.
    pub empty_block_interval_ms: u64,
    /// Minimum time between the starts of two blocks: fewer and larger blocks under load. At 0 a block starts as soon
    /// as there are transactions; a busy proposer lets them gather for up to a tenth of the propose timeout.
    pub min_block_interval_ms: u64,
    /// Pause after a block at light load; the leader shortens it as the load grows. Without effect where
    /// `minBlockIntervalMs` is above 0. Release c010081 refuses a genesis with this field.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub batch_timeout_ms: Option<u64>,
    /// Timeout for the proposal in round 0.
    pub propose_ms: u64,
    /// Timeout for the remaining prevotes in round 0.
    pub prevote_ms: u64,
    /// Timeout for the remaining precommits in round 0.
    pub precommit_ms: u64,
    /// Increase of each timeout with each further round.
    pub round_delta_ms: u64,
    /// Upper bound of every timeout.
    pub max_timeout_ms: u64,
    /// Interval at which the votes of an unfinished round are sent again.
    pub rebroadcast_ms: u64,
    /// A node refuses to seal its epoch for this long after the last block that votes decided, and after the last heartbeats
    /// of a quorum.
    pub seal_veto_ms: u64,
    /// The shorter veto that applies where validators have seen so many others exit that no quorum is left. Without it the
    /// full veto always applies. Release c010081 refuses a genesis with this field.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exit_veto_ms: Option<u64>,
}

/// Shortest veto that heartbeats between validators can keep up: they come once a second.
pub const MIN_VETO_MS: u64 = 3_000;
/// `exitVetoMs` of a new chain.
pub const DEFAULT_EXIT_VETO_MS: u64 = MIN_VETO_MS;
/// Longest interval between empty blocks that needs no longer veto.
pub const MAX_IDLE_INTERVAL_MS: u64 = 60_000;
/// Shortest delay of a block that counts as a halt: longer than a round that waits for a heavy transaction, and the next one.
pub const MIN_HALT_MS: u64 = 12_000;

impl Timing {
    /// Returns the longest pause after a block while transactions wait.
    pub fn pause_ms(&self) -> u64 {
        match self.min_block_interval_ms {
            0 => self.batch_timeout_ms.unwrap_or(0),
            interval => interval,
        }
    }

    /// Returns the time without a block after which a chain with this idle interval is halted: that interval, and five of the
    /// longest timeouts, or [`MIN_HALT_MS`].
    pub fn halted_after(&self, empty_block_interval_ms: u64) -> Duration {
        Duration::from_millis(
            empty_block_interval_ms
                .saturating_add(self.max_timeout_ms.saturating_mul(5).max(MIN_HALT_MS)),
        )
    }

    /// Returns whether validators exchange heartbeats between blocks. Earlier releases refuse every genesis for which they do.
    pub fn has_heartbeats(&self) -> bool {
        self.exit_veto_ms.is_some() || self.has_rare_blocks()
    }

    /// Returns the longest interval between empty blocks at which the veto is kept up, by blocks or else by heartbeats.
    pub fn max_empty_block_interval_ms(&self) -> u64 {
        let by_blocks = self.seal_veto_ms / 3;
        match self.seal_veto_ms < MIN_VETO_MS {
            true => by_blocks,
            false => by_blocks.max(MAX_IDLE_INTERVAL_MS),
        }
    }

    /// Returns whether empty blocks are too rare to keep the veto up by themselves.
    fn has_rare_blocks(&self) -> bool {
        self.empty_block_interval_ms > self.seal_veto_ms / 3
    }
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            empty_block_interval_ms: 5_000,
            min_block_interval_ms: 0,
            batch_timeout_ms: None,
            propose_ms: 600,
            prevote_ms: 300,
            precommit_ms: 300,
            round_delta_ms: 200,
            max_timeout_ms: 3_000,
            rebroadcast_ms: 700,
            seal_veto_ms: 15_000,
            exit_veto_ms: None,
        }
    }
}

/// Number of blocks after which the next validator leads.
pub const DEFAULT_LEADER_TERM_BLOCKS: u64 = 1_000;
/// Number of blocks of a term after which its leader may name a successor.
pub const DEFAULT_MIN_TERM_BLOCKS: u64 = 100;
/// Largest encoded block, bytes.
pub const DEFAULT_MAX_BLOCK_BYTES: u64 = 2 << 20;
/// Time for which a change of the validators must be known, where the genesis names offline keys: 10 minutes, enough
/// for a person to look at an alert.
pub const DEFAULT_CHANGE_DELAY_MS: u64 = 600_000;
/// Longest such time: a week.
pub const MAX_CHANGE_DELAY_MS: u64 = 7 * 24 * 3_600_000;
/// Lowest base fee, wei: 1 gwei.
pub const DEFAULT_BASE_FEE_FLOOR: u64 = 1_000_000_000;

/// The field of the `axolotl` object that bounds the base fee.
pub const FEE_MULTIPLE_FIELD: &str = "maxBaseFeeMultiple";

/// The `axolotl` object of a genesis document.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AxolotlGenesis {
    /// Validators of epoch 0, in list order, with equal voting power.
    pub validators: Vec<Member>,
    /// Quorum rule.
    #[serde(default)]
    pub quorum: QuorumRule,
    /// Key that signs epoch records. Without this key the membership is fixed for ever.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub authority_key: Option<PublicKey>,
    /// Keys that people hold, above the authority key: they appoint its successor, approve changes of the validators
    /// at once, and accept losses of data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub offline_keys: Option<OfflineKeys>,
    /// Owners of the validators' seats. Releases that know no owners refuse a genesis with this field.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub owners: Vec<Founder>,
    /// The fault model that validators enforce. With it the owners have a [`Charter`], which earlier releases refuse.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fault_model: Option<FaultModel>,
    /// Time for which a change of the validators must be known before they vote for it, milliseconds, unless it only
    /// replaces silent ones. Without offline keys there is none: nobody could stop the change meanwhile.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub change_delay_ms: Option<u64>,
    /// Timeouts.
    #[serde(default)]
    pub timing: Timing,
    /// Number of blocks after which the next validator leads.
    #[serde(default = "default_leader_term_blocks")]
    pub leader_term_blocks: u64,
    /// Number of blocks of a term after which its leader may name a successor. Terms then begin with each validator in
    /// turn. On chains of earlier releases, which have none, no leader names another.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub min_term_blocks: Option<u64>,
    /// Largest encoded block, bytes.
    #[serde(default = "default_max_block_bytes")]
    pub max_block_bytes: u64,
    /// Most bytes of logs in a block: 20 for each log, 32 for each topic, and its data. Chains of earlier
    /// releases have none, and only gas bounds their logs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_log_bytes: Option<u64>,
    /// Lowest base fee, wei. At 0 the chain is gas-free: the base fee is 0 in every block, however full.
    #[serde(default = "default_base_fee_floor")]
    pub base_fee_floor: u64,
    /// Highest base fee, as a multiple of the floor: 1 is a fixed fee. Without one, EIP-1559 has no upper bound.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u64>)]
    pub max_base_fee_multiple: Option<NonZeroU64>,
    /// Whether a transaction may lack a chain id (EIP-155), as those by which tools deploy contracts at the same address
    /// on each chain. Such a transaction of another chain is valid here as well.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unprotected_transactions: bool,
    /// Whether senders and deployers need a role, which a contract in `alloc` holds.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub permissions: bool,
    /// Whether the authority signs the short form of records and directives. Releases before 0.6 refuse a genesis with this field.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub short_signatures: bool,
    /// Whether nodes compress blocks and shorten their index from the start. No rule of the chain depends on it. Releases before
    /// 0.6 refuse a genesis with this field.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub compact_storage: bool,
    /// Largest contract that can be deployed, bytes; init code may be twice as long. By default 24,576 (EIP-170).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_code_bytes: Option<u64>,
    /// Largest encoded transaction, bytes. By default 131,072.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_transaction_bytes: Option<u64>,
    /// The `miner` of every block: receives base fees, tips and the reward. Without one, base fees are burned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fee_recipient: Option<AccountAddress>,
    /// Ether that each block creates for its `miner`, wei.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub block_reward: Option<Wei>,
    /// Whether nodes index addresses and keep state for a day, unless their settings say otherwise. No rule of the chain
    /// depends on it. Release c010081 refuses a genesis with this field.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub development: bool,
}

fn default_leader_term_blocks() -> u64 {
    DEFAULT_LEADER_TERM_BLOCKS
}

fn default_max_block_bytes() -> u64 {
    DEFAULT_MAX_BLOCK_BYTES
}

fn default_base_fee_floor() -> u64 {
    DEFAULT_BASE_FEE_FLOOR
}

/// Checks that every number of a document, or of a part of it, has one form only.
///
/// # Errors
/// When a number has a fraction, an exponent or more than 64 bits.
pub fn check_numbers(value: &Value) -> Result<(), GenesisError> {
    match rounded_number(value) {
        None => Ok(()),
        Some(number) => {
            let number = number.to_string();
            Err(GenesisError::Number { number })
        }
    }
}

/// Returns a number with a fraction, an exponent or more than 64 bits, if there is one. The parser bounds the depth.
fn rounded_number(value: &Value) -> Option<&serde_json::Number> {
    match value {
        Value::Number(number) => Some(number).filter(|number| number.is_f64()),
        Value::Array(items) => items.iter().find_map(rounded_number),
        Value::Object(fields) => fields.values().find_map(rounded_number),
        Value::Null | Value::Bool(_) | Value::String(_) => None,
    }
}

/// Returns the canonical text of a document after its accounts; `None` when a field comes before them, or is `alloc` itself.
pub fn text_after_accounts(document: &Value) -> Option<String> {
    let mut sorted: Vec<(&String, &Value)> = document.as_object()?.iter().collect();
    sorted.sort_unstable_by_key(|(field, _)| *field);
    let is_after = sorted
        .first()
        .is_some_and(|(field, _)| field.as_str() > "alloc");
    let members = sorted
        .into_iter()
        .map(|(field, value)| format!(",{}:{value}", Value::from(field.as_str())));
    is_after.then(|| members.chain(["}".to_owned()]).collect())
}

/// A genesis document whose `axolotl` object has been read and checked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GenesisDocument {
    value: Value,
    axolotl: AxolotlGenesis,
    chain: ChainRef,
    origin: Origin,
}

impl GenesisDocument {
    /// Reads a document from JSON text.
    ///
    /// # Errors
    /// When the text is not JSON, or the chain id or the `axolotl` object is missing or wrong.
    pub fn parse(text: &[u8]) -> Result<Self, GenesisError> {
        let value = crate::json::dense_value(text).map_err(|e| GenesisError::NotJson {
            detail: e.to_string(),
        })?;
        Self::from_value(value)
    }

    /// Reads a document that is already parsed.
    ///
    /// # Errors
    /// When the chain id or the `axolotl` object is missing or wrong.
    pub fn from_value(value: Value) -> Result<Self, GenesisError> {
        if !is_legacy(&value["axolotl"]) {
            check_numbers(&value)?;
        }
        let hash = Hash::sha256(value.to_string().as_bytes());
        Self::without_alloc(value, hash)
    }

    /// Reads a document whose `alloc` was read before, as a stream, or was dropped. `hash` is that of the whole document.
    ///
    /// # Errors
    /// When the chain id or the `axolotl` object is missing or wrong.
    pub fn without_alloc(value: Value, hash: Hash) -> Result<Self, GenesisError> {
        let field = |field, fault| GenesisError::Field { field, fault };
        let id = value
            .pointer("/config/chainId")
            .ok_or(field("config.chainId", FieldFault::Missing))?
            .as_u64()
            .filter(|id| *id > 0 && *id <= MAX_CHAIN_ID)
            .ok_or(field(
                "config.chainId",
                FieldFault::Range {
                    min: 1,
                    max: MAX_CHAIN_ID,
                },
            ))?;
        let object = value
            .get("axolotl")
            .ok_or(field("axolotl", FieldFault::Missing))?;
        let axolotl = AxolotlGenesis::deserialize(&without_legacy_fields(object)).map_err(|e| {
            let detail = e.to_string();
            field("axolotl", FieldFault::Unreadable { detail })
        })?;
        axolotl.check()?;
        let origin = Origin::of_document(&value).ok_or(field(
            "number",
            FieldFault::Range {
                min: 0,
                max: MAX_ORIGIN,
            },
        ))?;
        let chain = ChainRef {
            id: ChainId(id),
            genesis: hash,
        };
        Ok(Self {
            value,
            axolotl,
            chain,
            origin,
        })
    }

    /// Returns the whole document.
    pub fn value(&self) -> &Value {
        &self.value
    }

    /// Returns whether the document has its accounts; else they are only in its file.
    pub fn has_alloc(&self) -> bool {
        self.value.get("alloc").is_some()
    }

    /// Returns whether release 0.1 may have started a chain from the document: see [`is_legacy`].
    pub fn is_legacy(&self) -> bool {
        is_legacy(&self.value["axolotl"])
    }

    /// Returns the `axolotl` object.
    pub fn axolotl(&self) -> &AxolotlGenesis {
        &self.axolotl
    }

    /// Returns the SHA-256 of the canonical form.
    pub fn hash(&self) -> Hash {
        self.chain.genesis
    }

    /// Returns chain id and hash.
    pub fn chain(&self) -> ChainRef {
        self.chain
    }

    /// Returns the height of the genesis block.
    pub fn origin(&self) -> Origin {
        self.origin
    }

    /// Returns the record of epoch 0.
    pub fn epoch(&self) -> EpochRecord {
        let ownership = self.axolotl.ownership();
        EpochRecord {
            base_height: self.origin.height(),
            ownership: ownership.expect("the document was checked").map(Box::new),
            ..EpochRecord::genesis(&self.chain, self.axolotl.validators.clone())
        }
    }
}

/// Returns whether an `axolotl` object has only the fields of release 0.1, which refused all others. Every genesis that a later
/// release generates has more. A chain that exists with such a genesis is exempt from the checks that 0.1 lacked.
pub fn is_legacy(axolotl: &Value) -> bool {
    const FIELDS: [&str; 8] = [
        "validators",
        "quorum",
        "authorityKey",
        "offlineKey",
        "timing",
        "leaderTermBlocks",
        "maxBlockBytes",
        "baseFeeFloor",
    ];
    const TIMING: [&str; 8] = [
        "emptyBlockIntervalMs",
        "proposeMs",
        "prevoteMs",
        "precommitMs",
        "roundDeltaMs",
        "maxTimeoutMs",
        "rebroadcastMs",
        "sealVetoMs",
    ];
    let has_only = |object: &Value, known: &[&str]| {
        let fields = object.as_object();
        fields.is_some_and(|fields| fields.keys().all(|name| known.contains(&name.as_str())))
    };
    has_only(axolotl, &FIELDS)
        && axolotl
            .get("timing")
            .is_none_or(|timing| has_only(timing, &TIMING))
}

/// Largest chain id: what a JavaScript wallet can represent.
pub const MAX_CHAIN_ID: u64 = (1 << 53) - 1;

/// Drops `offlineKey`, which release 6eadb4c accepted and never used. Beside the newer `maxLogBytes` it stays an error, since it
/// is then a misspelling of `offlineKeys`.
fn without_legacy_fields(axolotl: &Value) -> Value {
    let mut axolotl = axolotl.clone();
    if let Some(fields) = axolotl.as_object_mut()
        && !fields.contains_key("maxLogBytes")
        && !fields.get("offlineKey").is_some_and(Value::is_object)
    {
        fields.remove("offlineKey");
    }
    axolotl
}

impl AxolotlGenesis {
    /// Returns the keys that may change the validators.
    pub fn authorities(&self) -> Authorities {
        Authorities {
            first: self.authority_key,
            offline: self.offline_keys.clone(),
        }
    }

    fn ownership(&self) -> Result<Option<Ownership>, OwnerFault> {
        let is_owned = !self.owners.is_empty();
        let ownership = is_owned.then(|| Founder::ownership(&self.owners, &self.validators));
        let charter = self.fault_model.map(Charter::from);
        let ownership = ownership
            .transpose()?
            .map(|owned| Ownership { charter, ..owned });
        ownership
            .iter()
            .try_for_each(|owned| owned.check_quorum(self.quorum))?;
        Ok(ownership)
    }

    /// Returns the time for which a change of the validators must be known before they vote for it.
    pub fn change_delay(&self) -> Duration {
        let delay = self.change_delay_ms.unwrap_or(DEFAULT_CHANGE_DELAY_MS);
        Duration::from_millis(if self.offline_keys.is_some() {
            delay
        } else {
            0
        })
    }

    /// Checks that the values are consistent.
    fn check(&self) -> Result<(), GenesisError> {
        let fault = |field, fault| Err(GenesisError::Field { field, fault });
        if self.validators.is_empty() || self.validators.len() > MAX_MEMBERS {
            return fault(
                "axolotl.validators",
                FieldFault::Validators(self.validators.len()),
            );
        }
        for (i, member) in self.validators.iter().enumerate() {
            let twice = self.validators[..i].iter().any(|other| {
                other.public_key == member.public_key
                    || other.node_id == member.node_id
                    || other.volume_id == member.volume_id
            });
            if twice {
                return fault(
                    "axolotl.validators",
                    FieldFault::Shared(member.node_id.clone()),
                );
            }
        }
        let t = &self.timing;
        let timeouts = [
            t.empty_block_interval_ms,
            t.propose_ms,
            t.prevote_ms,
            t.precommit_ms,
            t.max_timeout_ms,
            t.rebroadcast_ms,
            t.seal_veto_ms,
        ];
        if timeouts.contains(&0) {
            return fault("axolotl.timing", FieldFault::ZeroTime);
        }
        if t.exit_veto_ms.is_some_and(|veto| veto < MIN_VETO_MS) {
            return fault("axolotl.timing.exitVetoMs", FieldFault::ShortExitVeto);
        }
        if t.empty_block_interval_ms > t.max_empty_block_interval_ms() {
            return fault(
                "axolotl.timing.emptyBlockIntervalMs",
                FieldFault::EmptyBlockInterval {
                    interval_ms: t.empty_block_interval_ms,
                    seal_veto_ms: t.seal_veto_ms,
                },
            );
        }
        if t.pause_ms() > t.empty_block_interval_ms {
            return fault(
                match t.min_block_interval_ms {
                    0 => "axolotl.timing.batchTimeoutMs",
                    _ => "axolotl.timing.minBlockIntervalMs",
                },
                FieldFault::MinBlockInterval {
                    interval_ms: t.pause_ms(),
                    empty_ms: t.empty_block_interval_ms,
                },
            );
        }
        if let Some(Err(why)) = self.offline_keys.as_ref().map(OfflineKeys::check) {
            return fault("axolotl.offlineKeys", FieldFault::OfflineKeys(why));
        }
        if let Err(why) = self.ownership() {
            return fault("axolotl.owners", FieldFault::Owners(why));
        }
        if self.fault_model.is_some() && self.owners.is_empty() {
            return fault("axolotl.owners", FieldFault::Missing);
        }
        let needs_authority = self.offline_keys.is_some() || !self.owners.is_empty();
        if needs_authority && self.authority_key.is_none() {
            return fault("axolotl.authorityKey", FieldFault::Missing);
        }
        let delay = self.change_delay_ms.unwrap_or_default();
        if delay > MAX_CHANGE_DELAY_MS {
            return fault(
                "axolotl.changeDelayMs",
                FieldFault::Range {
                    min: 0,
                    max: MAX_CHANGE_DELAY_MS,
                },
            );
        }
        if delay > 0 && self.offline_keys.is_none() {
            return fault("axolotl.changeDelayMs", FieldFault::DelayWithoutKeys);
        }
        if self.leader_term_blocks == 0 {
            return fault("axolotl.leaderTermBlocks", FieldFault::Zero);
        }
        if self.min_term_blocks == Some(0) {
            return fault("axolotl.minTermBlocks", FieldFault::Zero);
        }
        let sizes = [
            (
                "axolotl.maxBlockBytes",
                Some(self.max_block_bytes),
                BLOCK_BYTES,
            ),
            (
                "axolotl.maxTransactionBytes",
                self.max_transaction_bytes,
                TRANSACTION_BYTES,
            ),
            ("axolotl.maxCodeBytes", self.max_code_bytes, CODE_BYTES),
        ];
        for (field, size, range) in sizes {
            if size.is_some_and(|size| !range.contains(&size)) {
                let (min, max) = range.into_inner();
                return fault(field, FieldFault::Range { min, max });
            }
        }
        if let Some(bytes) = self.max_log_bytes.filter(|b| *b < MIN_MAX_LOG_BYTES) {
            return fault("axolotl.maxLogBytes", FieldFault::LogBytes(bytes));
        }
        Ok(())
    }
}

/// Chain id of the development genesis.
pub const DEV_CHAIN_ID: u64 = 7777;

/// The ten accounts of the mnemonic "test test test test test test test test test test test junk", prefunded by the
/// development genesis. Their keys are public.
pub const DEV_ACCOUNTS: [&str; 10] = [
    "0xf39Fd6e51aad88F6F4ce6aB8827279cffFb92266",
    "0x70997970C51812dc3A010C7d01b50e0d17dc79C8",
    "0x3C44CdDdB6a900fa2b585dd299e03d12FA4293BC",
    "0x90F79bf6EB2c4f870365E785982E1f101E93b906",
    "0x15d34AAf54267DB7D7c367839AAf71A00a2C6A65",
    "0x9965507D1a55bcC2695C58ba16FB37d819B0A4dc",
    "0x976EA74026E726554dB657fA54763abd0C3a0aa9",
    "0x14dC79964da2C08b23698B3D3cc7Ca32193d9955",
    "0x23618e81E3f5cdF7f54C3d65f7FBc0aBf5B21E8f",
    "0xa0Ee7A142d267C1f36714E4a8F75612F20a79720",
];

/// Balance of each development account, wei: 10,000 ether.
pub const DEV_BALANCE_HEX: &str = "0x21e19e0c9bab2400000";

/// Returns the `config` object of a new chain, complete as geth requires it: every fork up to Osaka from block 0 on.
/// The blob schedule is that of Ethereum; a chain of Axolotl accepts no blobs.
pub fn chain_config(chain_id: u64) -> Value {
    serde_json::json!({
        "chainId": chain_id,
        "homesteadBlock": 0,
        "eip150Block": 0,
        "eip155Block": 0,
        "eip158Block": 0,
        "byzantiumBlock": 0,
        "constantinopleBlock": 0,
        "petersburgBlock": 0,
        "istanbulBlock": 0,
        "berlinBlock": 0,
        "londonBlock": 0,
        "terminalTotalDifficulty": 0,
        "shanghaiTime": 0,
        "cancunTime": 0,
        "pragueTime": 0,
        "osakaTime": 0,
        "blobSchedule": {
            "cancun": { "target": 3, "max": 6, "baseFeeUpdateFraction": 3_338_477 },
            "prague": { "target": 6, "max": 9, "baseFeeUpdateFraction": 5_007_716 },
            "osaka": { "target": 6, "max": 9, "baseFeeUpdateFraction": 5_007_716 },
        },
    })
}

/// Returns the development genesis document for these validators, by the rules of this release: those of Osaka, with
/// bounded logs, and with transactions without a chain id, which development tools send. `timestamp` is in seconds since 1970.
pub fn dev_genesis(axolotl: &AxolotlGenesis, timestamp: u64) -> Value {
    let mut axolotl = axolotl.clone();
    axolotl.max_log_bytes.get_or_insert(DEFAULT_MAX_LOG_BYTES);
    axolotl.unprotected_transactions = true;
    serde_json::json!({
        "config": chain_config(DEV_CHAIN_ID),
        "timestamp": format!("0x{timestamp:x}"),
        "gasLimit": format!("{:#x}", default_gas_limit(&axolotl.timing)),
        "alloc": dev_alloc(),
        "axolotl": axolotl,
    })
}

/// Returns the accounts of the development genesis.
pub fn dev_alloc() -> serde_json::Map<String, Value> {
    let funded = |address: &&str| {
        let account = serde_json::json!({ "balance": DEV_BALANCE_HEX });
        ((*address).to_owned(), account)
    };
    DEV_ACCOUNTS.iter().map(funded).collect()
}

#[cfg(test)]
mod tests;
