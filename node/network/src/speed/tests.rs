use std::{
    future::{pending, poll_fn},
    task::Poll,
};

use super::*;

const PERIOD: Duration = Duration::from_millis(50);

/// Runs a transfer that moves `bytes` whenever it is polled, which is at least once a period, and
/// that ends after ten periods.
async fn transfer(speed: MinSpeed, bytes: usize) -> Result<(), TransferTooSlow> {
    let counter = ByteCounter::default();
    let mut polls = 0;
    let moving = poll_fn(|_| {
        counter.add(bytes);
        polls += 1;
        if polls > 20 {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    });
    speed.enforce(&counter, moving).await
}

#[tokio::test]
async fn a_transfer_that_keeps_its_speed_outlasts_many_periods() {
    assert_eq!(transfer(MinSpeed::floor(PERIOD), 1 << 10).await, Ok(()));
}

#[tokio::test]
async fn a_transfer_that_drips_bytes_is_given_up() {
    let too_slow = transfer(MinSpeed::floor(PERIOD), 1).await.unwrap_err();
    assert!(!too_slow.is_silence());
}

#[tokio::test]
async fn a_transfer_that_goes_silent_after_a_large_burst_times_out() {
    let counter = ByteCounter::default();
    let burst_then_silence = async {
        counter.add(10 << 20);
        pending::<()>().await;
    };
    let outcome = MinSpeed::floor(PERIOD)
        .enforce(&counter, burst_then_silence)
        .await;
    assert!(outcome.unwrap_err().is_silence());
}

#[tokio::test]
async fn a_fixed_deadline_ends_even_a_fast_transfer() {
    assert!(transfer(MinSpeed::deadline(PERIOD), 1 << 30).await.is_err());
}

#[test]
fn lowering_the_minimum_speed_repeatedly_ends_at_zero() {
    let lowest = (0..9).fold(MinSpeed::PREFERRED, |speed, _| speed.lowered());
    assert_eq!(lowest.check(0), Ok(()));
}
