//! The search for the highest rate that a system sustains: doubles the rate until one is too high, then bisects. Pure;
//! [`super::run`] runs the steps.

/// The search ends when the lowest rate that was too high is at most this factor above the highest that was not: runs
/// of the same rate differ as much.
const PRECISION: f64 = 1.05;
/// Below this rate, transactions a second, the search gives up.
const LOWEST_RATE: f64 = 1.0;

/// The outcome of a step at one rate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// The rate was sustained.
    Sustained,
    /// The rate was nearly sustained: a pause of the machine may be the cause, so that it is tried once more.
    Missed,
    /// The rate was far too high.
    Overloaded,
}

/// The state of a search.
#[derive(Clone, Copy, Debug)]
pub(super) struct Search {
    next: f64,
    sustained: Option<f64>,
    too_high: Option<f64>,
    /// Whether the next rate was missed once.
    repeats: bool,
}

impl Search {
    /// Starts a search with this rate.
    pub(super) fn new(first: f64) -> Self {
        Self {
            next: first.max(LOWEST_RATE),
            sustained: None,
            too_high: None,
            repeats: false,
        }
    }

    /// Returns the rate to try next, or `None` when the search is over.
    pub(super) fn next_rate(&self) -> Option<f64> {
        let narrow = |(low, high): (f64, f64)| high / low <= PRECISION;
        let over = self.next < LOWEST_RATE
            || [self.sustained, self.too_high].contains(&Some(self.next))
            || self.sustained.zip(self.too_high).is_some_and(narrow);
        (!over).then_some(self.next)
    }

    /// Returns the highest rate that was sustained.
    pub(super) fn highest(&self) -> Option<f64> {
        self.sustained
    }

    /// Records the outcome of a step at the rate of [`Self::next_rate`].
    pub(super) fn record(&mut self, outcome: Outcome) {
        let rate = self.next;
        match outcome {
            Outcome::Sustained => self.sustained = Some(rate),
            Outcome::Missed if !self.repeats => {
                self.repeats = true;
                return;
            }
            Outcome::Missed | Outcome::Overloaded => self.too_high = Some(rate),
        }
        self.repeats = false;
        self.next = match (self.sustained, self.too_high) {
            (Some(low), Some(high)) => (low * high).sqrt().round(),
            (Some(low), None) => low * 2.0,
            (None, _) => rate / 2.0,
        };
    }

    /// Returns about how many steps are left.
    pub(super) fn steps_left(&self) -> usize {
        let (low, high) = match (self.sustained, self.too_high) {
            _ if self.next_rate().is_none() => return 0,
            (Some(low), Some(high)) => (low, high),
            // Another doubling or halving, then the bisection between two rates.
            _ => return 1 + bisections(2.0),
        };
        bisections(high / low)
    }
}

/// Returns how often a factor between two rates is halved until it is below the precision.
fn bisections(factor: f64) -> usize {
    (factor.ln() / PRECISION.ln()).log2().ceil().max(0.0) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Searches a system that sustains `limit` and nearly sustains 5 % more.
    fn find(first: f64, limit: f64) -> (Search, Vec<f64>) {
        let (mut search, mut tried) = (Search::new(first), Vec::new());
        while let Some(rate) = search.next_rate() {
            assert!(search.steps_left() > 0 && tried.len() < 30, "{search:?}");
            tried.push(rate);
            search.record(match rate {
                rate if rate <= limit => Outcome::Sustained,
                rate if rate <= limit * 1.05 => Outcome::Missed,
                _ => Outcome::Overloaded,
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
        let mut search = Search::new(100.0);
        search.record(Outcome::Missed);
        assert_eq!(search.next_rate(), Some(100.0));
        search.record(Outcome::Sustained);
        assert_eq!(search.highest(), Some(100.0));
        assert_eq!(search.next_rate(), Some(200.0));
        search.record(Outcome::Missed);
        search.record(Outcome::Missed);
        assert_eq!(search.next_rate(), Some(141.0));
    }

    #[test]
    fn a_system_that_sustains_nothing_ends_the_search() {
        let (search, tried) = find(8.0, 0.0);
        assert_eq!(search.highest(), None);
        assert_eq!(tried, [8.0, 4.0, 2.0, 1.0]);
    }
}
