//! Runs every target on its seeds and on random variations of them.

use std::panic::{AssertUnwindSafe, catch_unwind};

use kvorum_oracle::generate::SeededRandom;
use kvorum_test_support::{scaled, seed};

use crate::{TARGETS, Target};

fn run_input(target: &Target, bytes: &[u8]) {
    if catch_unwind(AssertUnwindSafe(|| (target.run)(bytes))).is_err() {
        let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        panic!(
            "{} panics on these bytes; write them to a file and replay it with \
             `cargo xtask fuzz {} --replay FILE`:\n{hex}",
            target.name, target.name
        );
    }
}

/// Returns a seed with a few bytes overwritten, and sometimes a short range replaced with a part of another seed.
fn random_input(seeds: &[Vec<u8>], rng: &mut SeededRandom) -> Vec<u8> {
    let mut input = rng.pick(seeds);
    let short_range = |len: usize, rng: &mut SeededRandom| {
        let start = rng.index(len + 1);
        start..len.min(start + rng.index(64))
    };

    if rng.one_in(2) {
        let other = rng.pick(seeds);
        let piece = &other[short_range(other.len(), rng)];
        let range = short_range(input.len(), rng);
        input.splice(range, piece.iter().copied());
    }

    for _ in 0..=rng.below(3) {
        let offset = rng.index(input.len() + 1);
        if let Some(byte) = input.get_mut(offset) {
            let random = rng.any() as u8;
            *byte = rng.pick(&[0, 0xff, byte.wrapping_add(1), random]);
        }
    }

    input
}

fn run_target(name: &str, random_inputs: u64) {
    let target = crate::find(name).expect("a target");
    let seeds = (target.seeds)();
    assert!(!seeds.is_empty(), "{name} has no seeds");

    for seed in &seeds {
        assert!(seed.len() <= target.input_bytes_max, "a seed is too long");
        run_input(target, seed);
    }

    run_input(target, &[]);

    let mut rng = SeededRandom::new(seed());
    for _ in 0..scaled(random_inputs) {
        let mut input = random_input(&seeds, &mut rng);
        input.truncate(target.input_bytes_max);
        run_input(target, &input);
    }
}

macro_rules! targets {
    ($($name:ident: $random_inputs:literal,)*) => {
        $(#[test] fn $name() { run_target(stringify!($name), $random_inputs); })*

        #[test]
        fn every_target_has_a_test() {
            let names: Vec<&str> = TARGETS.iter().map(|target| target.name).collect();
            assert_eq!(names, [$(stringify!($name)),*]);
        }
    };
}

#[test]
fn every_target_has_a_libfuzzer_binary() {
    let manifest = include_str!("../libfuzzer/Cargo.toml");
    for Target { name, .. } in TARGETS {
        let path = format!("fuzz_targets/{name}.rs");
        assert!(manifest.contains(&path), "add {path} to libfuzzer/");
    }
}

// Slow targets get fewer inputs.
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
    key_files: 5_000,
    pki: 2_000,
}
