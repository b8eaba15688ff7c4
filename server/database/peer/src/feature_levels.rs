//! Feature levels of this build, which the handshake reports to the peers.

use std::sync::LazyLock;

use kvorum_core::feature_level::SupportedLevels;

/// Returns the feature levels at which this process can run.
///
/// The test level is included with the Cargo feature `test-level`. A build with debug assertions also includes it if a
/// file with the extension `test-level` is next to its binary at startup, so that tests need no second build.
#[must_use]
pub fn supported_levels() -> SupportedLevels {
    static HAS_MARKER: LazyLock<bool> = LazyLock::new(|| {
        std::env::current_exe().is_ok_and(|binary| binary.with_extension("test-level").exists())
    });

    if cfg!(feature = "test-level") || (cfg!(debug_assertions) && *HAS_MARKER) {
        SupportedLevels::TEST
    } else {
        SupportedLevels::RELEASE
    }
}
