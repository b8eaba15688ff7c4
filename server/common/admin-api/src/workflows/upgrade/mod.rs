//! Rolling upgrade: restarts the members one at a time into the binary that is installed on their hosts.
//!
//! There is no stored progress. Each member compares its running binary with the installed one, and the
//! [`UpgradePlan`] follows from these reports. [`RollingUpgrade`] repeatedly fetches the plan and restarts its next
//! member. It runs in `kvorum upgrade` or in the browser, so it survives the restart of every member.

mod plan;
mod rolling;

pub use plan::{BinaryState, FinalizedUpgrade, RestartMemberRequest, UpgradeMember, UpgradePlan};
pub use rolling::{RollingUpgrade, UpgradeClient, UpgradeError, UpgradeOutcome};

#[cfg(test)]
mod tests;
