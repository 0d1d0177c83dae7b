//! Assertions that only the simulator checks.
//!
//! A pure core states with [`sim_assert!`](crate::sim_assert!) what it relies on. In the product the
//! condition is never evaluated: an assertion that is wrong on one validator would be wrong on all
//! of them, and stop the chain. Nothing here panics in the simulator either. The simulator collects
//! the failure, and reports it like a broken invariant, with the seed that replays it.

use std::{cell::Cell, fmt, marker::PhantomData};

thread_local! {
    static IS_ENABLED: Cell<bool> = const { Cell::new(false) };
    static FIRST_FAILURE: Cell<Option<FailedAssertion>> = const { Cell::new(None) };
}

/// Asserts a condition in the simulator's runs, and does nothing elsewhere.
///
/// The condition must concern the core's own state, and have no side effect. Data from a peer or a
/// disk can be anything, so it needs a check that is also made in the product.
#[macro_export]
macro_rules! sim_assert {
    ($condition:expr, $expectation:literal $(,)?) => {
        if $crate::sim_assert::is_enabled() {
            $crate::sim_assert::check($condition, $expectation);
        }
    };
}

/// An assertion whose condition was false.
#[derive(Clone, Copy, Debug)]
pub struct FailedAssertion {
    location: &'static std::panic::Location<'static>,
    expectation: &'static str,
}

impl fmt::Display for FailedAssertion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: expected that {}", self.location, self.expectation)
    }
}

/// Enables the assertions on this thread, until it is dropped.
#[derive(Debug)]
pub struct SimAssertionsGuard {
    /// Keeps the guard on the thread whose assertions it has enabled.
    not_send: PhantomData<*const ()>,
}

impl SimAssertionsGuard {
    /// Enables the assertions, and forgets the failure of an earlier run.
    pub fn enable() -> Self {
        IS_ENABLED.set(true);
        FIRST_FAILURE.set(None);
        Self {
            not_send: PhantomData,
        }
    }

    /// Returns the first assertion that has failed since they were enabled.
    pub fn first_failure(&self) -> Option<FailedAssertion> {
        FIRST_FAILURE.get()
    }
}

impl Drop for SimAssertionsGuard {
    fn drop(&mut self) {
        IS_ENABLED.set(false);
    }
}

#[doc(hidden)]
#[inline]
pub fn is_enabled() -> bool {
    IS_ENABLED.get()
}

#[doc(hidden)]
#[track_caller]
pub fn check(holds: bool, expectation: &'static str) {
    if !holds && FIRST_FAILURE.get().is_none() {
        FIRST_FAILURE.set(Some(FailedAssertion {
            location: std::panic::Location::caller(),
            expectation,
        }));
    }
}

#[cfg(test)]
mod tests {
    use super::SimAssertionsGuard;

    #[test]
    fn the_condition_is_not_evaluated_unless_assertions_are_enabled() {
        let evaluations = std::cell::Cell::new(0);
        let evaluate = || evaluations.replace(evaluations.get() + 1) < 9;

        sim_assert!(evaluate(), "it is skipped before");
        let assertions = SimAssertionsGuard::enable();
        sim_assert!(evaluate(), "it is evaluated");
        drop(assertions);
        sim_assert!(evaluate(), "it is skipped afterwards");

        assert_eq!(evaluations.get(), 1);
    }

    #[test]
    fn the_first_failure_is_reported_with_its_location_and_only_to_its_own_run() {
        let assertions = SimAssertionsGuard::enable();
        sim_assert!(true, "this one holds");
        assert!(assertions.first_failure().is_none());

        sim_assert!(false, "the first fails");
        sim_assert!(false, "the second fails");
        let failure = assertions.first_failure().unwrap().to_string();
        assert!(failure.starts_with(file!()), "{failure}");
        assert!(
            failure.ends_with("expected that the first fails"),
            "{failure}"
        );

        drop(assertions);
        assert!(SimAssertionsGuard::enable().first_failure().is_none());
    }
}
