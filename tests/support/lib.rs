//! What the tests of every crate share: the seed and size of a run, and temporary directories.
//!
//! Two variables vary a run. Without them, a commit always gets the same inputs.
//!
//! | Variable | Default | Effect |
//! |---|---|---|
//! | `KVORUM_TEST_SCALE` | 1 | multiplies the number of seeds, requests, rounds or seconds of every soak or random test |
//! | `KVORUM_TEST_SEED` | 1 | the seed of every random test, or the first of its seeds |
//!
//! This crate depends on no part of kvorum. The harness for real processes is `kvorum-tests`.

mod hostile;
mod inputs;
mod temp_dir;

pub use fastrand::Rng;
pub use hostile::hostile_text;
pub use inputs::{scaled, seed, seeded_rng, seeds};
pub use temp_dir::TempDir;
