//! Predicts the gas and time of a precompile call. revm reports the price only after the call.
//!
//! These figures decide whether a call is started, and never affect its result.

use std::time::Duration;

use revm::{
    precompile::{
        bls12_381_const as bls, bls12_381_utils::msm_required_gas, bn254, calc_linear_cost, modexp,
        u64_to_address,
    },
    primitives::{Address, hardfork::SpecId},
};

const SHA256: Address = u64_to_address(2);
const RIPEMD160: Address = u64_to_address(3);
const MODEXP: Address = u64_to_address(5);
const BN254_PAIRING: Address = u64_to_address(8);
const BLAKE2F: Address = u64_to_address(9);

/// The rate of MODEXP on its worst input, before EIP-7883 (11.8 Mgas/s measured).
const PRAGUE_MODEXP_GAS_PER_MICROSECOND: u64 = 10;
/// The worst rate of all other long-running precompiles (30 Mgas/s measured, for BLS12-381).
const GAS_PER_MICROSECOND: u64 = 25;

/// Returns the gas that a call costs. Returns zero for a precompile that takes a few milliseconds
/// at most, and for most malformed input.
pub(super) fn price(precompile: &Address, spec: SpecId, input: &[u8]) -> u64 {
    let length = input.len();
    match *precompile {
        SHA256 => calc_linear_cost(length, 60, 12),
        RIPEMD160 => calc_linear_cost(length, 600, 120),
        MODEXP => modexp_price(spec, input),
        BN254_PAIRING => {
            let pairs = (length / bn254::PAIR_ELEMENT_LEN) as u64;
            bn254::pair::ISTANBUL_PAIR_BASE + pairs * bn254::pair::ISTANBUL_PAIR_PER_POINT
        }
        // EIP-152: one gas for each round.
        BLAKE2F if length == 213 => input
            .first_chunk()
            .map_or(0, |rounds| u32::from_be_bytes(*rounds).into()),
        bls::G1_MSM_ADDRESS => msm_required_gas(
            length / bls::G1_MSM_INPUT_LENGTH,
            &bls::DISCOUNT_TABLE_G1_MSM,
            bls::G1_MSM_BASE_GAS_FEE,
        ),
        bls::G2_MSM_ADDRESS => msm_required_gas(
            length / bls::G2_MSM_INPUT_LENGTH,
            &bls::DISCOUNT_TABLE_G2_MSM,
            bls::G2_MSM_BASE_GAS_FEE,
        ),
        bls::PAIRING_ADDRESS => {
            let pairs = (length / bls::PAIRING_INPUT_LENGTH) as u64;
            bls::PAIRING_OFFSET_BASE + pairs * bls::PAIRING_MULTIPLIER_BASE
        }
        _ => 0,
    }
}

fn modexp_price(spec: SpecId, input: &[u8]) -> u64 {
    let formula = if spec.is_enabled_in(SpecId::OSAKA) {
        modexp::osaka_gas_calc
    } else {
        modexp::berlin_gas_calc
    };

    // With a gas limit of zero, revm parses the input, asks the closure for the price, and stops.
    let mut price = 0;
    let _ = modexp::run_inner::<_, false>(input, 0, 0, |base, exponent, modulus, head| {
        price = formula(base, exponent, modulus, head);
        u64::MAX
    });
    price
}

/// Returns how long the slowest call of this price takes on the reference machine.
pub(super) fn time(precompile: &Address, spec: SpecId, price: u64) -> Duration {
    let is_underpriced = *precompile == MODEXP && !spec.is_enabled_in(SpecId::OSAKA);
    let gas_per_microsecond = if is_underpriced {
        PRAGUE_MODEXP_GAS_PER_MICROSECOND
    } else {
        GAS_PER_MICROSECOND
    };
    Duration::from_micros(price / gas_per_microsecond)
}

#[cfg(test)]
mod tests;
