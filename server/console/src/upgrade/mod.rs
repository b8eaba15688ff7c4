//! Rolling upgrade: restarts the members one at a time into the binary that is installed on their hosts.
//!
//! There is no stored progress. Each member compares its running binary with the installed one ([`executable`]), and
//! the [`plan`] follows from these reports. `kvorum upgrade` repeatedly fetches the plan and restarts its next member.

pub(crate) mod executable;
pub(crate) mod handlers;
pub(crate) mod plan;
