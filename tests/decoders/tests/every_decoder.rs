//! Each decoder against thousands of mutated inputs, which are the same at every run.
//!
//! `AXOLOTL_SEED` chooses others; `AXOLOTL_SOAK=1` takes a hundred times as many.
#![allow(clippy::unwrap_used, reason = "a test that fails should say where")]

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    time::Instant,
};

use allocation_counter::measure;
use axolotl_decoders::{DECODERS, Decoder, find, max_memory, mutated};

/// Inputs for each decoder.
const INPUTS: u64 = 10_000;

/// Decodes an input. Panics unless the decoder keeps its promises.
fn decode(decoder: &Decoder, input: &[u8]) {
    let mut fault = Ok(());
    let taken = measure(|| fault = decoder.check(input)).bytes_max;
    assert_eq!(fault, Ok(()));
    assert!(
        taken <= max_memory(input),
        "{taken} bytes of memory for {} bytes",
        input.len()
    );
}

#[test]
fn no_mutated_input_makes_a_decoder_panic_or_use_much_memory() {
    let variable = |name: &str| std::env::var(name).ok();
    let seed = variable("AXOLOTL_SEED").and_then(|seed| seed.parse().ok());
    let seed: u64 = seed.unwrap_or(1);
    let is_soak = variable("AXOLOTL_SOAK").is_some_and(|value| value == "1");
    let inputs = if is_soak { 100 * INPUTS } else { INPUTS };
    for decoder in DECODERS {
        let (name, started) = (decoder.name, Instant::now());
        let samples = (decoder.samples)();
        for sample in &samples {
            let read = (decoder.recode)(sample);
            assert!(
                read.is_some(),
                "{name} refuses a sample: {}",
                hex::encode(sample)
            );
            decode(decoder, sample);
        }
        let mut accepted = 0;
        for number in 0..inputs {
            let input = mutated(seed.wrapping_mul(1 << 32) + number, &samples);
            if catch_unwind(AssertUnwindSafe(|| decode(decoder, &input))).is_err() {
                panic!(
                    "{name}: AXOLOTL_SEED={seed}, input {number}: {}",
                    hex::encode(input)
                );
            }
            accepted += u64::from((decoder.recode)(&input).is_some());
        }
        println!(
            "{name}: {accepted} of {inputs} inputs accepted, {:.1?}",
            started.elapsed()
        );
    }
}

/// JSON in which every two bytes are a value, inside of `around`: as it is for `LIST`, in a string for `HIDDEN`.
fn dense_json(around: &str) -> Vec<u8> {
    let list = format!("[{}0]", "0,".repeat(500_000));
    let hidden = r#"{"$serde_json::private::RawValue":"LIST"}"#;
    around
        .replace("HIDDEN", hidden)
        .replace("LIST", &list)
        .into_bytes()
}

/// A block of which every byte is an item of the list of transactions.
fn dense_block() -> Vec<u8> {
    let block = (find("block").unwrap().samples)().swap_remove(0);
    let mut rest = &block[..];
    let mut body = alloy_rlp::Header::decode_bytes(&mut rest, true).unwrap();
    let header = alloy_rlp::Header::decode_bytes(&mut body, true).unwrap();
    let list = |payload: &[u8]| {
        let mut out = Vec::new();
        let (list, payload_length) = (true, payload.len());
        alloy_rlp::Header {
            list,
            payload_length,
        }
        .encode(&mut out);
        out.extend_from_slice(payload);
        out
    };
    list(&[list(header), list(&[0x80; 1 << 20]), list(&[])].concat())
}

#[test]
fn inputs_packed_with_tiny_elements_are_refused_within_the_memory_limit() {
    let notice = r#"{"code":"x","message":"x","data":LIST}"#;
    let answer = format!(r#"{{"node_id":"node1","number":1,"refusal":{notice}}}"#);
    for (name, input) in [
        ("control-answer", dense_json(&answer)),
        ("control-answer", dense_json(r#"{"unknown":LIST}"#)),
        ("heartbeat", dense_json(r#"{"reachable":LIST}"#)),
        ("register-answer", dense_json(r#"{"genesis":LIST}"#)),
        ("json-rpc", dense_json("LIST")),
        (
            "json-rpc",
            dense_json(r#"{"jsonrpc":"2.0","method":"","params":[0,0,{"tracerConfig":LIST}]}"#),
        ),
        (
            "json-rpc",
            dense_json(r#"{"jsonrpc":"2.0","method":"","params":[0,0,{"tracerConfig":HIDDEN}]}"#),
        ),
        ("register-answer", dense_json(r#"{"genesis":HIDDEN}"#)),
        ("gateway-call", dense_json("LIST")),
        ("block", dense_block()),
    ] {
        let decoder = find(name).unwrap();
        assert_eq!((decoder.recode)(&input), None, "{name}");
        decode(decoder, &input);
    }
}
