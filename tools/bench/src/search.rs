//! The search for the highest rate that a system sustains: doubles the rate until it is too high,
//! then bisects. The module is pure; [`super::highest`] runs the steps.

/// The search ends when the lowest rate that was too high is within this factor of the highest
/// sustained rate. More precision would be noise: runs at the same rate differ by as much.
const PRECISION: f64 = 1.05;
/// Below this rate, transactions a second, the search gives up.
const LOWEST_RATE: f64 = 1.0;

/// The outcome of a step at one rate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RateTrialOutcome {
    /// The rate was sustained.
    Sustained,
    /// The rate was nearly sustained. It is tried once more, in case the machine merely stalled.
    Missed,
    /// The rate was far too high.
    Overloaded,
}

/// The state of a search.
#[derive(Clone, Copy, Debug)]
pub(super) struct HighestRateSearch {
    candidate_rate: f64,
    highest_sustained_rate: Option<f64>,
    lowest_failed_rate: Option<f64>,
    /// Whether the next rate was missed once.
    has_candidate_failed_once: bool,
}

impl HighestRateSearch {
    /// Starts a search with this rate.
    pub(super) fn new(first: f64) -> Self {
        Self {
            candidate_rate: first.max(LOWEST_RATE),
            highest_sustained_rate: None,
            lowest_failed_rate: None,
            has_candidate_failed_once: false,
        }
    }

    /// Returns the rate to try next, or `None` when the search is over.
    pub(super) fn next_rate(&self) -> Option<f64> {
        let is_too_low = self.candidate_rate < LOWEST_RATE;
        let is_already_decided = [self.highest_sustained_rate, self.lowest_failed_rate]
            .contains(&Some(self.candidate_rate));
        let is_precise_enough = self
            .highest_sustained_rate
            .zip(self.lowest_failed_rate)
            .is_some_and(|(low, high)| high / low <= PRECISION);

        let is_over = is_too_low || is_already_decided || is_precise_enough;
        (!is_over).then_some(self.candidate_rate)
    }

    /// Returns the highest rate that was sustained.
    pub(super) fn highest(&self) -> Option<f64> {
        self.highest_sustained_rate
    }

    /// Records the outcome of a step at the rate of [`Self::next_rate`].
    pub(super) fn record(&mut self, outcome: RateTrialOutcome) {
        let rate = self.candidate_rate;
        match outcome {
            RateTrialOutcome::Sustained => self.highest_sustained_rate = Some(rate),
            RateTrialOutcome::Missed if !self.has_candidate_failed_once => {
                self.has_candidate_failed_once = true;
                return;
            }
            RateTrialOutcome::Missed | RateTrialOutcome::Overloaded => {
                self.lowest_failed_rate = Some(rate);
            }
        }

        self.has_candidate_failed_once = false;
        self.candidate_rate = match (self.highest_sustained_rate, self.lowest_failed_rate) {
            (Some(low), Some(high)) => (low * high).sqrt().round(),
            (Some(low), None) => low * 2.0,
            (None, _) => rate / 2.0,
        };
    }

    /// Returns about how many steps are left.
    pub(super) fn steps_left(&self) -> usize {
        if self.next_rate().is_none() {
            return 0;
        }

        match (self.highest_sustained_rate, self.lowest_failed_rate) {
            (Some(low), Some(high)) => bisections(high / low),
            // Assume one more doubling or halving, and then a bisection between those two rates.
            _ => 1 + bisections(2.0),
        }
    }
}

/// Returns how many bisections narrow the `factor` between two rates down to [`PRECISION`].
fn bisections(factor: f64) -> usize {
    (factor.ln() / PRECISION.ln()).log2().ceil().max(0.0) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Searches a system that sustains `limit` and nearly sustains 5 % more.
    fn find(first: f64, limit: f64) -> (HighestRateSearch, Vec<f64>) {
        let (mut search, mut tried) = (HighestRateSearch::new(first), Vec::new());
        while let Some(rate) = search.next_rate() {
            assert!(search.steps_left() > 0 && tried.len() < 30, "{search:?}");
            tried.push(rate);
            search.record(match rate {
                rate if rate <= limit => RateTrialOutcome::Sustained,
                rate if rate <= limit * 1.05 => RateTrialOutcome::Missed,
                _ => RateTrialOutcome::Overloaded,
            });
        }
        assert_eq!(search.steps_left(), 0);
        (search, tried)
    }

    #[test]
    fn the_highest_rate_is_found_from_below_and_from_above() {
        for (first, limit) in [(500.0, 2_600.0), (9_000.0, 2_600.0), (2_600.0, 2_600.0)] {
            let (search, tried) = find(first, limit);
            let highest = search.highest().unwrap();
            let close = highest <= limit && highest * PRECISION * 1.01 >= limit;
            assert!(close, "{first}: {highest} of {limit} by {tried:?}");
            assert!(tried.len() <= 12, "{tried:?}");
        }
    }

    #[test]
    fn a_rate_that_was_nearly_sustained_is_tried_twice() {
        let mut search = HighestRateSearch::new(100.0);
        search.record(RateTrialOutcome::Missed);
        assert_eq!(search.next_rate(), Some(100.0));
        search.record(RateTrialOutcome::Sustained);
        assert_eq!(search.highest(), Some(100.0));
        assert_eq!(search.next_rate(), Some(200.0));
        search.record(RateTrialOutcome::Missed);
        search.record(RateTrialOutcome::Missed);
        assert_eq!(search.next_rate(), Some(141.0));
    }

    #[test]
    fn a_system_that_sustains_nothing_ends_the_search() {
        let (search, tried) = find(8.0, 0.0);
        assert_eq!(search.highest(), None);
        assert_eq!(tried, [8.0, 4.0, 2.0, 1.0]);
    }
}
