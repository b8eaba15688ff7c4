//! The releases that can run beside this one.

use semver::Version;

/// Earliest release that runs beside this one, and to which a member can be downgraded.
pub const EARLIEST_PEER: Version = Version::new(0, 6, 0);

/// How to upgrade a cluster that has members before [`EARLIEST_PEER`].
pub const OUTDATED_ADVICE: &str =
    "upgrade all members to 0.6.0 first, or stop all of them before you start the new version";

/// Returns `true` if a version of kvorum, such as "0.5.0", is before [`EARLIEST_PEER`].
#[must_use]
pub fn is_outdated(version: &str) -> bool {
    Version::parse(version).is_ok_and(|version| version < EARLIEST_PEER)
}
