//! The two variables that vary a test run. Without them, a commit always gets the same inputs.
//!
//! | Variable | Default | Effect |
//! |---|---|---|
//! | `KVORUM_TEST_SCALE` | 1 | multiplies the number of seeds, requests, rounds or seconds of every soak or random test |
//! | `KVORUM_TEST_SEED` | chosen by each test | the seed of a random test, or the first of its seeds, unless it needs particular ones |

use std::env::{self, VarError};

/// Returns `size` multiplied by `KVORUM_TEST_SCALE`.
///
/// # Panics
/// If the variable is not a positive whole number.
#[must_use]
pub fn scaled(size: u64) -> u64 {
    let factor = number("KVORUM_TEST_SCALE").unwrap_or(1);
    assert!(factor > 0, "KVORUM_TEST_SCALE must be at least 1");
    size * factor
}

/// Returns `KVORUM_TEST_SEED`, or `default` if it is not set. Prints the seed, for the output of a failed test.
///
/// # Panics
/// If the variable is not a whole number.
#[must_use]
pub fn seed_or(default: u64) -> u64 {
    let seed = number("KVORUM_TEST_SEED").unwrap_or(default);
    eprintln!("KVORUM_TEST_SEED={seed}");
    seed
}

fn number(variable: &str) -> Option<u64> {
    let text = match env::var(variable) {
        Err(VarError::NotPresent) => return None,
        text => text.unwrap_or_else(|error| panic!("{variable}: {error}")),
    };

    let number = text.replace('_', "").parse();
    Some(number.unwrap_or_else(|_| panic!("{variable}={text} is not a whole number")))
}
