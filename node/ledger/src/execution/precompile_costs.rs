//! What a call of a precompile costs, known before it runs. revm tells the price only afterwards.
//!
//! These figures decide when a call is started, never its result.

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

/// Gas that MODEXP burns in a microsecond at its worst input, before EIP-7883 (11.8 Mgas/s measured).
const PRAGUE_MODEXP_RATE: u64 = 10;
/// The same for all other long calls (30 Mgas/s measured, BLS12-381).
const RATE: u64 = 25;

/// Returns the gas that a call costs; zero for a precompile that takes a few milliseconds at most, and for most malformed input.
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
    let formula = match spec.is_enabled_in(SpecId::OSAKA) {
        true => modexp::osaka_gas_calc,
        false => modexp::berlin_gas_calc,
    };
    let mut price = 0;
    // Without gas, revm parses the input, asks for the price, and stops.
    let _ = modexp::run_inner::<_, false>(input, 0, 0, |base, exponent, modulus, head| {
        price = formula(base, exponent, modulus, head);
        u64::MAX
    });
    price
}

/// Returns how long the slowest call of this price takes on the reference machine.
pub(super) fn time(precompile: &Address, spec: SpecId, price: u64) -> Duration {
    let is_underpriced = *precompile == MODEXP && !spec.is_enabled_in(SpecId::OSAKA);
    Duration::from_micros(
        price
            / if is_underpriced {
                PRAGUE_MODEXP_RATE
            } else {
                RATE
            },
    )
}

#[cfg(test)]
mod tests;
