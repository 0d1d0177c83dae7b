use axolotl_common::KeyPair;

use super::*;

#[test]
fn peers_are_ordered_by_newest_epoch_and_then_by_having_served_the_interrupted_download() {
    let peer = |seed: u8| KeyPair::from_seed(&[seed; 32]).public();
    let peers = [1, 2, 3, 4].map(peer).to_vec();
    let newer = |key: &PublicKey| Epoch(if *key == peer(3) { 7 } else { 5 });
    let order = |former| sort_by_preference(peers.clone(), &newer, former);
    assert_eq!(order(None), [3, 1, 2, 4].map(peer));
    assert_eq!(order(Some(peer(4))), [3, 4, 1, 2].map(peer));
    assert_eq!(order(Some(peer(3))), [3, 1, 2, 4].map(peer));
    assert_eq!(order(Some(peer(9))), [3, 1, 2, 4].map(peer));
}

#[test]
fn a_peer_below_the_minimum_speed_for_a_whole_period_is_too_slow() {
    let begun = Instant::now();
    let mut speed = PeerSpeedMonitor {
        min_speed: MinSpeed::PREFERRED,
        period_started_at: begun,
        bytes_before_period: 100,
    };
    let period = MinSpeed::PREFERRED.period();
    let enough = (64 << 10) * period.as_secs();
    let almost = begun + period - Duration::from_millis(1);
    assert_eq!(speed.check_at(almost, 100), Ok(()), "it may be busy");
    assert_eq!(speed.check_at(begun + period, 100 + enough), Ok(()));

    // What came before does not help.
    let too_slow = speed.check_at(begun + 2 * period, 99 + 2 * enough);
    let failure = StateSyncAttemptError::from(too_slow.unwrap_err());
    assert!(failure.deserves_backoff() && !failure.is_wrong_answer());
    assert!(!StateSyncAttemptError::NotServed.deserves_backoff());
}
