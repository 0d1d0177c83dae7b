use super::*;

fn text(length: usize) -> Vec<u8> {
    (0..length).map(|at| (at * 7 + at / 64) as u8).collect()
}

#[test]
fn the_hash_equals_sha_256_wherever_the_text_is_split() {
    for length in 0..300 {
        let text = text(length);
        let expected = Hash::sha256(&text);
        for cut in 0..=length {
            let mut hasher = TextHasher::default();
            hasher.update(&text[..cut]);
            let beginning = hasher.hashed_prefix();
            hasher.update(&text[cut..]);
            assert_eq!(hasher.finish(), expected, "{length} cut at {cut}");
            assert_eq!(beginning.hash_with(&text[cut..]), Some(expected));
        }
    }
}

#[test]
fn resuming_with_altered_text_or_state_changes_the_hash_and_an_inconsistent_state_is_refused() {
    let text = text(200);
    let mut hasher = TextHasher::default();
    hasher.update(&text[..150]);
    let beginning = hasher.hashed_prefix();
    let expected = Some(Hash::sha256(&text));
    assert_ne!(beginning.hash_with(&text[151..]), expected);
    assert_ne!(beginning.hash_with(b""), expected);
    let mut other = beginning.clone();
    other.sha256_state[3] ^= 1;
    assert_ne!(other.hash_with(&text[150..]), expected);
    other = beginning.clone();
    other.hashed_byte_count += 64;
    assert_ne!(other.hash_with(&text[150..]), expected);

    // No text has such a beginning.
    for (bytes, rest) in [(127, 0), (u64::MAX - 63, 0), (128, 64)] {
        other = HashedPrefix {
            hashed_byte_count: bytes,
            unhashed_tail: vec![0; rest],
            ..beginning.clone()
        };
        assert_eq!(other.hash_with(&text), None, "{bytes} {rest}");
    }
}
