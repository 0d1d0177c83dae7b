//! Random moments and choices, from a seed that is printed.

use std::time::Duration;

/// A small generator (SplitMix64, Steele, Lea and Flood 2014). `AXOLOTL_SEED` chooses the seed.
///
/// A seed gives the same choices again, but processes have their own timing: it makes a failure
/// likely to come back, no more.
#[derive(Debug)]
pub struct Dice {
    seed: u64,
    state: u64,
}

impl Dice {
    /// Creates a generator and prints its seed. The default seed is 1, or random in a soak run.
    pub fn new(test: &str) -> Self {
        Self::with_default(test, 1)
    }

    /// Works like [`Self::new`], with another fixed seed.
    pub fn with_default(test: &str, fixed: u64) -> Self {
        let given = std::env::var("AXOLOTL_SEED").ok();
        let seed = match given.and_then(|seed| seed.parse().ok()) {
            Some(seed) => seed,
            None if crate::soak() => u64::from_le_bytes(axolotl_common::crypto::random_bytes()),
            None => fixed,
        };
        println!("{test}: AXOLOTL_SEED={seed}");
        Self::seeded(seed)
    }

    fn seeded(seed: u64) -> Self {
        Self { seed, state: seed }
    }

    /// Returns the seed, for a failure that says how to replay it.
    pub fn seed(&self) -> u64 {
        self.seed
    }

    /// Returns a second generator of the same seed, whose draws do not shift those of this one.
    pub fn fork(&self) -> Self {
        Self::seeded(!self.state)
    }

    /// Returns a generator for one part of a test. However much that part draws, the later parts
    /// get the same choices.
    #[must_use]
    pub fn split(&mut self) -> Self {
        Self::seeded(self.next())
    }

    fn next(&mut self) -> u64 {
        self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.state;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// Returns a number below `bound`, which is not 0.
    pub fn below(&mut self, bound: u64) -> u64 {
        self.next() % bound
    }

    /// Returns true with a probability of one in `times`.
    pub fn one_in(&mut self, times: u64) -> bool {
        self.below(times) == 0
    }

    /// Picks one of the items at random.
    pub fn pick<T: Clone>(&mut self, items: &[T]) -> T {
        items[self.below(items.len() as u64) as usize].clone()
    }

    /// Picks an item with a probability proportional to its weight. At least one weight must be
    /// positive.
    pub fn weighted<T: Clone>(&mut self, items: &[(T, usize)]) -> T {
        let tickets = items
            .iter()
            .flat_map(|(item, weight)| std::iter::repeat_n(item, *weight));
        self.pick(&Vec::from_iter(tickets)).clone()
    }

    /// Returns a random duration up to `longest`.
    pub fn moment(&mut self, longest: Duration) -> Duration {
        let micros = u64::try_from(longest.as_micros()).unwrap_or(u64::MAX);
        Duration::from_micros(self.below(micros.max(1)))
    }

    /// Puts things in a random order.
    pub fn shuffle<T>(&mut self, items: &mut [T]) {
        for last in (1..items.len()).rev() {
            let other = self.below(last as u64 + 1);
            items.swap(last, usize::try_from(other).unwrap_or(0));
        }
    }
}
