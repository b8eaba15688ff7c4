//! Runs every target on its seeds and on a fixed number of mutations, which are the same in every run.

use std::panic::{AssertUnwindSafe, catch_unwind};

use kvorum_tests::harness::generate::SeededRandom;

use crate::mutate::mutate;
use crate::{TARGETS, Target};

fn feed(target: &Target, bytes: &[u8]) {
    if catch_unwind(AssertUnwindSafe(|| (target.run)(bytes))).is_err() {
        let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        panic!(
            "{} panics on these bytes; write them to a file and replay it with \
             `cargo xtask fuzz {} --replay FILE`:\n{hex}",
            target.name, target.name
        );
    }
}

fn play(name: &str, mutations: u32) {
    let target = crate::find(name).expect("a target");
    let seeds = (target.seeds)();
    assert!(!seeds.is_empty(), "{name} has nothing to begin from");

    for seed in &seeds {
        assert!(seed.len() <= target.input_bytes_max, "a seed is too long");
        feed(target, seed);
    }

    feed(target, &[]);

    let mut dice = SeededRandom::new(1);
    for _ in 0..mutations {
        let mut input = dice.pick(&seeds);
        let other = dice.pick(&seeds);
        mutate(&mut input, &other, &mut dice);
        input.truncate(target.input_bytes_max);
        feed(target, &input);
    }
}

macro_rules! targets {
    ($($name:ident: $mutations:literal,)*) => {
        $(#[test] fn $name() { play(stringify!($name), $mutations); })*

        #[test]
        fn every_target_has_a_test() {
            let names: Vec<&str> = TARGETS.iter().map(|target| target.name).collect();
            assert_eq!(names, [$(stringify!($name)),*]);
        }
    };
}

// Slow targets get fewer mutations.
targets! {
    replica: 20_000,
    grpc_request: 2_000,
    grpc_framing: 20_000,
    log_file: 2_000,
    snapshot_reader: 2_000,
    snapshot_sink: 2_000,
    gateway: 20_000,
    peer_listener: 500,
    keys: 20_000,
    pki: 2_000,
}
