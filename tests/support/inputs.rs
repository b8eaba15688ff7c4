//! The only source of seeds and sizes for random tests.

use std::env::{self, VarError};
use std::ops::Range;
use std::str::FromStr;

use fastrand::Rng;

/// Returns `size` multiplied by `KVORUM_TEST_SCALE`, rounded up.
///
/// # Panics
/// If the variable is not a positive number.
#[must_use]
pub fn scaled(size: u64) -> u64 {
    let factor: f64 = number("KVORUM_TEST_SCALE").unwrap_or(1.0);
    assert!(factor > 0.0, "KVORUM_TEST_SCALE must be above 0");
    (size as f64 * factor).ceil() as u64
}

/// Returns `KVORUM_TEST_SEED`, or 1 if it is not set. Prints the seed, for the output of a failed test.
///
/// # Panics
/// If the variable is not a whole number.
#[must_use]
pub fn seed() -> u64 {
    let seed = number("KVORUM_TEST_SEED").unwrap_or(1);
    eprintln!("KVORUM_TEST_SEED={seed}");
    seed
}

/// Returns the seeds of `count` independent runs, [`scaled`], starting at [`seed`].
///
/// They are consecutive, so setting `KVORUM_TEST_SEED` to the one that failed runs it first.
#[must_use]
pub fn seeds(count: u64) -> Range<u64> {
    let first = seed();
    first..first + scaled(count)
}

/// Returns a generator that starts from [`seed`].
#[must_use]
pub fn seeded_rng() -> Rng {
    Rng::with_seed(seed())
}

fn number<T: FromStr>(variable: &str) -> Option<T> {
    let text = match env::var(variable) {
        Err(VarError::NotPresent) => return None,
        text => text.unwrap_or_else(|error| panic!("{variable}: {error}")),
    };

    let number = text.replace('_', "").parse();
    Some(number.unwrap_or_else(|_| panic!("{variable}={text} is not a valid number")))
}
