//! Reports of a running member.

mod key_search;
mod permissions;
#[allow(dead_code, reason = "the member's own tests use the rest")]
#[path = "../../../../../database/member/tests/requests/running.rs"]
mod running;

use running::Running;
