#![no_main]

use kvorum_libfuzzer::{init, run};

libfuzzer_sys::fuzz_target!(init: init("gateway"), |input: &[u8]| run(input));
