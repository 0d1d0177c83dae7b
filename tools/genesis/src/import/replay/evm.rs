//! Runs revm on the state of the replay. Nothing here changes that state.

use std::collections::VecDeque;

use alloy_primitives::{Address, B256, Bytes, U256};
use redb::StorageError;
use revm::{
    Context, Database, ExecuteEvm, InspectEvm, Inspector, MainBuilder, SystemCallEvm,
    bytecode::opcode,
    context::{
        BlockEnv, CfgEnv, DBErrorMarker, TxEnv,
        result::{EVMError, ResultAndState},
    },
    context_interface::block::BlobExcessGasAndPrice,
    handler::{MainnetContext, MainnetEvm},
    interpreter::{
        CallInputs, CallOutcome, CallScheme, InstructionResult, Interpreter,
        interpreter_types::{InputsTr, Jumps},
    },
    primitives::{
        eip3860::MAX_INITCODE_SIZE, eip4844::BLOB_BASE_FEE_UPDATE_FRACTION_PRAGUE, hardfork::SpecId,
    },
    state::{AccountInfo, Bytecode},
};

use super::{block::FullBlock, rules::OldBlockRules, state::ReplayState};

/// The gas that Solidity's `transfer` and `send` give the recipient.
const STIPEND: u64 = 2_300;
/// The excess blob gas up to which the blob gas price fits into 128 bits.
const MAX_EXCESS_BLOB_GAS: u64 = 1 << 28;

/// An error of the file that holds the replay's state.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub(super) struct ReplayStoreFault(#[from] StorageError);

impl DBErrorMarker for ReplayStoreFault {}

pub(super) type Outcome = Result<ResultAndState, EVMError<ReplayStoreFault>>;

/// What a transaction can read.
pub(super) struct ReplayWorldState<'a, 'b> {
    pub(super) state: &'a mut ReplayState<'b>,
    pub(super) parent_height: u64,
    /// The hashes of the latest blocks, from the parent backwards.
    pub(super) recent_block_hashes: &'a VecDeque<B256>,
}

impl Database for ReplayWorldState<'_, '_> {
    type Error = ReplayStoreFault;

    fn basic(&mut self, address: Address) -> Result<Option<AccountInfo>, ReplayStoreFault> {
        Ok(self.state.account(address)?)
    }

    fn code_by_hash(&mut self, hash: B256) -> Result<Bytecode, ReplayStoreFault> {
        Ok(self.state.code(hash)?)
    }

    fn storage(&mut self, address: Address, slot: U256) -> Result<U256, ReplayStoreFault> {
        Ok(self.state.slot(address, slot)?)
    }

    fn block_hash(&mut self, number: u64) -> Result<B256, ReplayStoreFault> {
        let depth = self
            .parent_height
            .checked_sub(number)
            .and_then(|depth| usize::try_from(depth).ok());
        let hash = depth.and_then(|depth| self.recent_block_hashes.get(depth));
        Ok(hash.copied().unwrap_or_default())
    }
}

/// The rules and the block under which transactions run.
#[derive(Clone)]
pub(super) struct ReplayEvmEnv {
    pub(super) cfg: CfgEnv,
    pub(super) block: BlockEnv,
}

impl ReplayEvmEnv {
    pub(super) fn new(chain_id: u64, rules: &OldBlockRules, block: &FullBlock) -> Self {
        let mut cfg = CfgEnv::new_with_spec(rules.spec).with_chain_id(chain_id);
        cfg.limit_contract_code_size = Some(rules.max_code_bytes);
        // Besu keeps the initcode limit whatever its `contractSizeLimit` is, whereas revm would
        // derive it from the code size limit.
        cfg.limit_contract_initcode_size = Some(MAX_INITCODE_SIZE);

        // Turn off checks of validity: the old chain has already accepted these transactions.
        cfg.tx_chain_id_check = false;
        cfg.tx_gas_limit_cap = Some(u64::MAX);
        cfg.disable_eip3607 = true;
        cfg.disable_block_gas_limit = true;

        let excess_blob_gas = block.excess_blob_gas.unwrap_or_default().to::<u64>();
        let block = BlockEnv {
            number: U256::from(block.number()),
            beneficiary: rules.coinbase,
            timestamp: U256::from(block.timestamp),
            gas_limit: block.gas_limit.to(),
            basefee: block
                .base_fee_per_gas
                .filter(|_| rules.spec >= SpecId::LONDON)
                .unwrap_or_default()
                .to(),
            difficulty: block.difficulty,
            prevrandao: Some(block.mix_hash.unwrap_or_default()),
            blob_excess_gas_and_price: Some(BlobExcessGasAndPrice::new(
                excess_blob_gas.min(MAX_EXCESS_BLOB_GAS),
                BLOB_BASE_FEE_UPDATE_FRACTION_PRAGUE,
            )),
            ..BlockEnv::default()
        };
        Self { cfg, block }
    }

    fn evm<'w, 'a, 'b>(
        &self,
        world: &'w mut ReplayWorldState<'a, 'b>,
    ) -> MainnetEvm<MainnetContext<&'w mut ReplayWorldState<'a, 'b>>, DivergenceClues> {
        let context: MainnetContext<_> = Context::new(world, self.cfg.spec);
        let context = context
            .with_cfg(self.cfg.clone())
            .with_block(self.block.clone());
        context.build_mainnet_with_inspector(DivergenceClues::default())
    }

    pub(super) fn run(&self, world: &mut ReplayWorldState<'_, '_>, tx: &TxEnv) -> Outcome {
        self.evm(world).transact(tx.clone())
    }

    /// Runs a transaction like [`Self::run`], and also collects [`DivergenceClues`], which is slower.
    pub(super) fn inspect(
        &self,
        world: &mut ReplayWorldState<'_, '_>,
        tx: TxEnv,
    ) -> (Outcome, DivergenceClues) {
        let mut evm = self.evm(world);
        (evm.inspect_tx(tx), evm.inspector)
    }

    pub(super) fn system_call(
        &self,
        world: &mut ReplayWorldState<'_, '_>,
        contract: Address,
        data: Bytes,
    ) -> Outcome {
        self.evm(world).system_call(contract, data)
    }
}

/// Evidence of why a transaction ends differently: for each behaviour that the new rules affect,
/// the first contract that showed it.
#[derive(Default)]
pub(super) struct DivergenceClues {
    pub(super) first_stipend_failure: Option<Address>,
    pub(super) first_out_of_gas_contract: Option<Address>,
    pub(super) first_difficulty_reader: Option<Address>,
}

impl<C> Inspector<C> for DivergenceClues {
    fn step(&mut self, interpreter: &mut Interpreter, _: &mut C) {
        if interpreter.bytecode.opcode() == opcode::DIFFICULTY {
            self.first_difficulty_reader
                .get_or_insert(interpreter.input.target_address());
        }
    }

    fn call_end(&mut self, _: &mut C, call: &CallInputs, outcome: &mut CallOutcome) {
        use InstructionResult::{MemoryOOG, OutOfGas, PrecompileOOG, ReentrancySentryOOG};

        let result = outcome.result.result;
        let has_only_stipend = call.scheme == CallScheme::Call && call.gas_limit <= STIPEND;
        let is_out_of_gas = matches!(
            result,
            OutOfGas | MemoryOOG | PrecompileOOG | ReentrancySentryOOG
        );

        if !result.is_ok() && has_only_stipend {
            self.first_stipend_failure
                .get_or_insert(call.target_address);
        } else if is_out_of_gas {
            self.first_out_of_gas_contract
                .get_or_insert(call.target_address);
        }
    }
}
