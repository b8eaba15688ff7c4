//! A member's part in a rolling upgrade. [`kvorum_admin_api::upgrade`] has the plan and the loop that follows it.

pub(crate) mod executable;
pub(crate) mod handlers;
