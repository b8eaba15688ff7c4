#![no_main]

use kvorum_libfuzzer::{init, run};

libfuzzer_sys::fuzz_target!(init: init("snapshot_reader"), |input: &[u8]| run(input));
