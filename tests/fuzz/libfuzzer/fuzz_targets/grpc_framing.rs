#![no_main]

use kvorum_libfuzzer::{init, run};

libfuzzer_sys::fuzz_target!(init: init("grpc_framing"), |input: &[u8]| run(input));
