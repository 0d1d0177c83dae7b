use revm::{
    precompile::{PrecompileSpecId, Precompiles},
    primitives::U256,
};

use super::*;

/// Fails when revm changes a price, or gains a precompile that can run for long.
#[test]
fn prices_are_those_that_revm_charges() {
    let mut inputs =
        Vec::from([64, 128, 160, 288, 384, 5_760, 57_600].map(|length| vec![0; length]));
    inputs.push([&70_000u32.to_be_bytes()[..], &[0; 209]].concat());
    let lengths = [256, 64, 256].map(|length| U256::from(length).to_be_bytes::<32>());
    inputs.push([lengths.concat(), vec![0xff; 576]].concat());
    for spec in [SpecId::PRAGUE, SpecId::OSAKA] {
        let mut priced = std::collections::BTreeSet::new();
        for (address, precompile) in Precompiles::new(PrecompileSpecId::from_spec_id(spec)).inner()
        {
            for input in &inputs {
                let output = precompile.execute(input, 30_000_000, 0).unwrap();
                match price(address, spec, input) {
                    _ if output.halt_reason().is_some() => {}
                    0 => assert!(output.gas_used <= 50_000, "{address} has no price"),
                    price => {
                        assert_eq!(price, output.gas_used, "{address}, {} bytes", input.len());
                        priced.insert(address);
                    }
                }
            }
        }
        assert_eq!(priced.len(), 8);
    }
}
