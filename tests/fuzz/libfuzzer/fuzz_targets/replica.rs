#![no_main]

use kvorum_libfuzzer::{init, run};

libfuzzer_sys::fuzz_target!(init: init("replica"), |input: &[u8]| run(input));
