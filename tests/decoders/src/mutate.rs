//! Mutations of valid inputs. A seed gives the same input on every machine.

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

/// Longest input, bytes: mutations that repeat do not run away.
const MAX_BYTES: usize = 256 << 10;
/// Bytes at the edges of numbers, tags and lengths.
const EDGES: [u8; 8] = [0x00, 0x01, 0x7f, 0x80, 0xa0, 0xc0, 0xfe, 0xff];
/// Texts that JSON may hold in a surprising place.
const TEXTS: [&str; 10] = [
    "null",
    "-1",
    "1e400",
    "18446744073709551616",
    "\"\\ud800\"",
    "{}",
    "[[[[[[[[[[[[[[[[",
    "\"data\":[0,0,0,0,0,0,0,0],",
    "\"0x\"",
    "\u{202e}",
];

/// Returns an input that is one to four changes away from one of the samples.
///
/// # Panics
/// When there is no sample.
pub fn mutated(seed: u64, samples: &[Vec<u8>]) -> Vec<u8> {
    let mut random = ChaCha8Rng::seed_from_u64(seed);
    let mut bytes = samples[random.random_range(0..samples.len())].clone();
    for _ in 0..random.random_range(1..=4) {
        let other = &samples[random.random_range(0..samples.len())];
        change(&mut random, &mut bytes, other);
        bytes.truncate(MAX_BYTES);
    }
    bytes
}

fn change(random: &mut ChaCha8Rng, bytes: &mut Vec<u8>, other: &[u8]) {
    let at = random.random_range(0..=bytes.len());
    let length = random.random_range(0..=(bytes.len() - at).min(64));
    match random.random_range(0..9) {
        0 if at < bytes.len() => bytes[at] ^= 1 << random.random_range(0..8),
        1 if at < bytes.len() => bytes[at] = EDGES[random.random_range(0..EDGES.len())],
        // A length, a height or a count.
        2 => {
            let number = [0, 1, u64::MAX, u64::from(u32::MAX), 1 << 31][random.random_range(0..5)];
            let number = number.to_le_bytes();
            let width = [2, 4, 8][random.random_range(0..3)].min(bytes.len() - at);
            bytes[at..at + width].copy_from_slice(&number[..width]);
        }
        3 => drop(bytes.drain(at..at + length)),
        4 => bytes.truncate(at),
        // Lists grow by repetition.
        5 => {
            let part = bytes[at..at + length].repeat(random.random_range(1..=300));
            bytes.splice(at..at, part);
        }
        6 => {
            let from = random.random_range(0..=other.len());
            bytes.splice(at.., other[from..].iter().copied());
        }
        7 => {
            let text = TEXTS[random.random_range(0..TEXTS.len())];
            bytes.splice(at..at + length, text.bytes());
        }
        _ => {
            let part: [u8; 8] = random.random();
            bytes.splice(at..at, part);
        }
    }
}
