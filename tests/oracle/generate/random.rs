//! Random numbers from a seed, by the SplitMix64 algorithm (Steele, Lea, Flood: Fast splittable pseudorandom number
//! generators, 2014).
//!
//! The simulator's recorded seeds depend on this exact sequence, which an update of a library could change. Tests that
//! share no code with the simulator use `fastrand`.

/// A deterministic random number generator.
#[derive(Clone, Debug)]
pub struct SeededRandom {
    state: u64,
}

impl SeededRandom {
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self { state: seed }
    }

    /// Returns a uniformly distributed `u64`.
    pub fn any(&mut self) -> u64 {
        self.state = self.state.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mixed = (self.state ^ (self.state >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        mixed ^ (mixed >> 31)
    }

    /// Returns a number in `0..bound`, or 0 if that range is empty.
    pub fn below(&mut self, bound: u64) -> u64 {
        self.any().checked_rem(bound).unwrap_or(0)
    }

    /// Returns a number in `0..=max`. It is signed, like etcd's revisions and TTLs.
    pub fn up_to(&mut self, max: i64) -> i64 {
        let bound = u64::try_from(max).unwrap_or(0).saturating_add(1);
        i64::try_from(self.below(bound)).unwrap_or(0)
    }

    /// Returns an index into a slice of length `len`.
    pub fn index(&mut self, len: usize) -> usize {
        usize::try_from(self.below(len as u64)).unwrap_or(0)
    }

    /// Returns `true` with a probability of 1 in `times`.
    pub fn one_in(&mut self, times: u64) -> bool {
        self.below(times) == 0
    }

    /// Returns a random element of `choices`.
    pub fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.index(choices.len())].clone()
    }
}
