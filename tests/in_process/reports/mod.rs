//! Reports of a running member.

use crate::running::Running;

mod key_search;
mod permissions;
