//! Setup shared by the libFuzzer binaries in `fuzz_targets/`. The targets themselves are in `kvorum-fuzz`.

use std::path::Path;
use std::sync::OnceLock;
use std::{env, fs};

use kvorum_fuzz::Target;
use rustix::process::{Resource, Rlimit, setrlimit};

/// Without a sanitizer, libFuzzer limits only resident memory. This limit also catches a huge allocation that is
/// never written to.
const ADDRESS_SPACE_BYTES_MAX: u64 = 2 << 30;

static TARGET: OnceLock<&Target> = OnceLock::new();

/// Selects the target, and writes its seeds to the directory in `KVORUM_TEST_FUZZ_SEEDS` if that is set. libFuzzer
/// calls this before it reads the corpus directories.
pub fn init(name: &str) {
    let target = TARGET.get_or_init(|| kvorum_fuzz::find(name).expect("unknown target"));

    let limit = Rlimit {
        current: Some(ADDRESS_SPACE_BYTES_MAX),
        maximum: Some(ADDRESS_SPACE_BYTES_MAX),
    };
    setrlimit(Resource::As, limit).expect("failed to limit the address space");

    if let Some(dir) = env::var_os("KVORUM_TEST_FUZZ_SEEDS") {
        for (number, seed) in (target.seeds)().iter().enumerate() {
            let path = Path::new(&dir).join(format!("seed-{number:04}"));
            fs::write(path, seed).expect("failed to write a seed");
        }
    }
}

/// Runs the selected target on one input, truncated to the target's maximum length.
pub fn run(input: &[u8]) {
    let target = TARGET.get().expect("`init` was called");
    (target.run)(&input[..input.len().min(target.input_bytes_max)]);
}
