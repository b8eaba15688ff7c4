#![no_main]

use kvorum_libfuzzer::{init, run};

libfuzzer_sys::fuzz_target!(init: init("grpc_request"), |input: &[u8]| run(input));
