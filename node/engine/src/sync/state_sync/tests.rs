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
        period_started_at: begun,
        bytes_before_period: 100,
    };
    let enough = MIN_BYTES_PER_SECOND * SPEED_PERIOD.as_secs();
    let almost = begun + SPEED_PERIOD - Duration::from_millis(1);
    assert!(!speed.is_too_slow(almost, 100), "it may be busy");
    assert!(!speed.is_too_slow(begun + SPEED_PERIOD, 100 + enough));
    // What came before does not help.
    assert!(speed.is_too_slow(begun + 2 * SPEED_PERIOD, 99 + 2 * enough));
    assert!(
        StateSyncAttemptError::PeerTooSlow.deserves_backoff()
            && !StateSyncAttemptError::PeerTooSlow.is_wrong_answer()
    );
    assert!(!StateSyncAttemptError::NotServed.deserves_backoff());
}
