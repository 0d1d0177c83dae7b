//! The rules of each old block, from the old genesis.
//!
//! | Chain | `COINBASE` | Fees and reward go to | Reward |
//! |---|---|---|---|
//! | Besu's QBFT and IBFT 2 | `miningbeneficiary`, or `miner` | the same | `blockreward` |
//! | GoQuorum's QBFT | `miner` | `miningBeneficiary`, or the same | `blockReward` |
//! | GoQuorum's IBFT | signer of the seal | `miningBeneficiary`, or the same | none |
//! | Clique | signer of the seal | the same | none |
//! | Ethash, Raft | `miner` | the same | 5, 3 or 2 ether, by the fork |
//!
//! Not implemented: Constantinople without Petersburg (EIP-1283), the DAO fork, and Besu's
//! `evmStackSize`.

use alloy_primitives::{Address, U256};
use revm::primitives::{eip170::MAX_CODE_SIZE, hardfork::SpecId};

use super::{ReplayFault, block::FullBlock};
use crate::import::{
    fields::{Field, Fields},
    transitions::{EARLIEST_TIMESTAMP, first_fork_time, follows_fork_by_time},
    translate::Client,
};

/// Forks that change execution. As in Besu, the latest active fork implies all earlier ones.
const FORKS: [(&str, SpecId); 15] = [
    ("homesteadblock", SpecId::HOMESTEAD),
    ("eip150block", SpecId::TANGERINE),
    ("eip158block", SpecId::SPURIOUS_DRAGON),
    ("byzantiumblock", SpecId::BYZANTIUM),
    ("constantinopleblock", SpecId::PETERSBURG),
    ("constantinoplefixblock", SpecId::PETERSBURG),
    ("petersburgblock", SpecId::PETERSBURG),
    ("istanbulblock", SpecId::ISTANBUL),
    ("muirglacierblock", SpecId::ISTANBUL),
    ("berlinblock", SpecId::BERLIN),
    ("londonblock", SpecId::LONDON),
    ("arrowglacierblock", SpecId::LONDON),
    ("grayglacierblock", SpecId::LONDON),
    ("yolov3block", SpecId::BERLIN),
    ("mergenetsplitblock", SpecId::MERGE),
];
const FORKS_BY_TIME: [(&str, SpecId); 4] = [
    ("shanghaitime", SpecId::SHANGHAI),
    ("cancuntime", SpecId::CANCUN),
    ("praguetime", SpecId::PRAGUE),
    ("osakatime", SpecId::OSAKA),
];
const ETHER: u64 = 1_000_000_000_000_000_000;

#[derive(Clone, Copy, PartialEq)]
enum Engine {
    Bft,
    Clique,
    Ethash,
    Raft,
}

/// The values of a setting, each with the height or the time from which it applies. For a block,
/// the last value that it has reached is in force.
struct Schedule<T>(Vec<(Start, T)>);

/// The block from which a value applies.
#[derive(Clone, Copy)]
enum Start {
    Height(u64),
    Time(u64),
}

impl<T: Copy> Schedule<T> {
    fn at(&self, block: &FullBlock) -> Option<T> {
        let is_reached = |start: Start| match start {
            Start::Height(height) => block.number() >= height,
            Start::Time(time) => block.timestamp.to::<u64>() >= time,
        };
        self.0
            .iter()
            .rev()
            .find_map(|(from, value)| is_reached(*from).then_some(*value))
    }
}

/// The execution rules of the old chain, with all their changes over time.
pub(super) struct Rules {
    client: Client,
    engine: Engine,
    forks: Vec<(u64, SpecId)>,
    forks_by_time: Vec<(u64, SpecId)>,
    max_code_bytes: Schedule<usize>,
    reward: Schedule<U256>,
    beneficiary: Schedule<Option<Address>>,
    /// Whether GoQuorum's private transactions are switched on.
    has_privacy: bool,
}

/// The rules of one block.
pub(super) struct BlockRules {
    pub(super) spec: SpecId,
    pub(super) max_code_bytes: usize,
    pub(super) coinbase: Address,
    /// The account that receives the fees and the reward.
    pub(super) payee: Address,
    pub(super) reward: U256,
    pub(super) has_privacy: bool,
}

impl Rules {
    /// Reads the rules from the fields of the old genesis.
    pub(super) fn of(fields: &Fields) -> Result<Self, ReplayFault> {
        let client = Client::of(fields);
        if !matches!(client, Client::Besu | Client::GoQuorum | Client::Geth) {
            return Err(ReplayFault::Client(client));
        }

        let is_goquorum = client == Client::GoQuorum;
        let bft_keys = [
            ".config.qbft",
            ".config.ibft2",
            ".config.ibft",
            ".config.istanbul",
            ".config.transitions.algorithm",
        ];
        let engine = if fields.has(&[".config.clique"]) {
            Engine::Clique
        } else if fields.has(&bft_keys) {
            Engine::Bft
        } else if is_goquorum && !fields.has(&[".config.ethash"]) {
            Engine::Raft
        } else {
            Engine::Ethash
        };

        let config_number = |name: &str| {
            let field = fields
                .iter()
                .find(|field| field.key.strip_prefix(".config.") == Some(name));
            field?.number().ok()
        };
        let forks = |names: &[(&str, SpecId)]| {
            let is_implemented = |spec: SpecId| match client {
                // GoQuorum is based on geth 1.10.3, and ignores later forks.
                Client::GoQuorum => spec <= SpecId::BERLIN,
                // In geth, `mergeNetsplitBlock` only separates peers.
                Client::Geth => spec != SpecId::MERGE,
                _ => true,
            };
            names
                .iter()
                .filter(|(_, spec)| is_implemented(*spec))
                .filter_map(|(name, spec)| Some((config_number(name)?, *spec)))
                .collect()
        };

        // A Besu chain that moves from IBFT to QBFT has the settings of both. Those of QBFT apply
        // only from its start block.
        let qbft_start = config_number("qbft.startblock").unwrap_or(0);
        let first_time = first_fork_time(fields);
        // Returns the settings with one of these names, in the order in which they take effect.
        let settings_named = |names: &[&str]| {
            let start = |field: &Field| match field.key.as_str() {
                ".config.maxcodesize" => config_number("maxcodesizechangeblock").unwrap_or(0),
                key if key.contains(".qbft.") => field.from_block.max(qbft_start),
                _ => field.from_block,
            };
            let matching = names
                .iter()
                .flat_map(|name| fields.iter().filter(move |field| field.is(name)));
            let mut settings = Vec::from_iter(matching.map(|field| (start(field), field)));

            // With the same start, a transition overrides a plain setting.
            settings.sort_by_key(|(from, field)| (*from, field.key.contains(".transitions.")));
            settings.into_iter().map(move |(from, field)| {
                let is_time = from >= EARLIEST_TIMESTAMP || follows_fork_by_time(field, first_time);
                let start = if is_time { Start::Time } else { Start::Height };
                (start(from), field)
            })
        };

        let code_bytes = |(from, field): (Start, &Field)| {
            let size = usize::try_from(field.number().ok()?)
                .ok()
                .filter(|size| *size > 0)?;
            // GoQuorum states the size in KiB.
            let bytes = if is_goquorum {
                size.saturating_mul(1 << 10).max(MAX_CODE_SIZE)
            } else {
                size
            };
            Some((from, bytes))
        };
        let sizes = settings_named(&["maxcodesize", "maxcodesizeconfig.size"])
            .chain(settings_named(&["contractsizelimit"]));

        let rewards = settings_named(&["blockreward"])
            .filter_map(|(from, field)| Some((from, field.amount().ok()?)));

        // A beneficiary of `None` means that the block's author is paid.
        let beneficiary = |(from, field): (Start, &Field)| {
            if field.is("beneficiarymode") {
                let mode = field.value.as_str()?.to_lowercase();
                mode.starts_with("validator").then_some((from, None))
            } else if client == Client::Besu {
                // Besu pays the zero address too, whereas GoQuorum reads it as no beneficiary.
                Some((from, field.any_address().ok()?))
            } else {
                Some((from, field.address().ok()?))
            }
        };
        let beneficiaries =
            settings_named(&["miningbeneficiary", "beneficiarymode"]).filter_map(beneficiary);

        let disables_privacy =
            |field: &Field| field.is("config.isquorum") && matches!(field.switch(), Ok(false));
        Ok(Self {
            client,
            engine,
            forks: forks(&FORKS),
            forks_by_time: forks(&FORKS_BY_TIME),
            max_code_bytes: Schedule(sizes.filter_map(code_bytes).collect()),
            reward: Schedule(rewards.collect()),
            beneficiary: Schedule(beneficiaries.collect()),
            has_privacy: is_goquorum && !fields.iter().any(disables_privacy),
        })
    }

    /// Returns whether no block is ever replaced.
    pub(super) fn has_finality(&self) -> bool {
        matches!(self.engine, Engine::Bft | Engine::Raft)
    }

    /// Returns the rules that apply to `block`.
    pub(super) fn at(&self, block: &FullBlock) -> BlockRules {
        let spec = self.spec(block);

        // Do not recover the signer of an empty block. That would cost more than all the rest of
        // its replay, and under these engines an empty block pays nobody.
        let has_transactions = !block.transactions.is_empty();
        let signer = match self.engine {
            Engine::Clique if has_transactions => block.clique_signer(),
            Engine::Bft if has_transactions && self.client == Client::GoQuorum => {
                block.ibft_proposer()
            }
            _ => None,
        };
        let author = signer.unwrap_or(block.miner);
        let payee = self.beneficiary.at(block).flatten().unwrap_or(author);
        let coinbase = if self.client == Client::Besu {
            payee
        } else {
            author
        };

        let reward = match self.engine {
            Engine::Bft if signer.is_none() => self.reward.at(block).unwrap_or_default(),
            Engine::Ethash | Engine::Raft if spec < SpecId::BYZANTIUM => U256::from(5 * ETHER),
            Engine::Ethash | Engine::Raft if spec < SpecId::PETERSBURG => U256::from(3 * ETHER),
            Engine::Ethash | Engine::Raft if spec < SpecId::MERGE => U256::from(2 * ETHER),
            _ => U256::ZERO,
        };
        let default_code_bytes = if spec >= SpecId::SPURIOUS_DRAGON {
            MAX_CODE_SIZE
        } else {
            usize::MAX
        };

        BlockRules {
            spec,
            max_code_bytes: self.max_code_bytes.at(block).unwrap_or(default_code_bytes),
            coinbase,
            payee,
            reward,
            has_privacy: self.has_privacy,
        }
    }

    fn spec(&self, block: &FullBlock) -> SpecId {
        let latest = |forks: &[(u64, SpecId)], now: u64| {
            forks
                .iter()
                .filter(|(from, _)| *from <= now)
                .map(|(_, spec)| *spec)
                .max()
        };
        let spec = latest(&self.forks, block.number())
            .max(latest(&self.forks_by_time, block.timestamp.to()));
        match spec.unwrap_or(SpecId::FRONTIER) {
            // No setting gives the height of the merge, but blocks after it have no difficulty.
            SpecId::LONDON if block.difficulty.is_zero() => SpecId::MERGE,
            spec => spec,
        }
    }
}
