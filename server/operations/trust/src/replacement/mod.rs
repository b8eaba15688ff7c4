//! Automatic replacement of a member with corrupt data: requests a new member ID from a peer, sets the data aside,
//! and rejoins.
//!
//! The member must not return under its old ID, because the lost files may contain entries that it acknowledged. A
//! marker file records the progress, so that the process resumes after a crash; it is removed once the new identity is
//! durable. A member without known peers cannot be replaced and fails to start.
//!
//! Start reading at [`start_member`], on the member that needs the replacement. [`serve`] runs on its peers.

mod client;
mod server;

use kvorum_member::{Member, MemberOptions, StartError};
use kvorum_peer::Peers;
use kvorum_storage::data_dir::Marker;

pub use client::{ReplacementError, notice, reason, write_marker};
pub use server::serve;

/// Starts a member. If its files are corrupt and it has peers, first replaces it, which blocks until a quorum has agreed.
///
/// # Errors
/// Returns [`ReplacementError::RestartRequired`] if the replacement has changed the member's certificate.
pub fn start_member(options: MemberOptions, peers: Peers) -> Result<Member, ReplacementError> {
    // An administrator may have repaired the files since the start that found them corrupt, so those are opened again
    // first. A fenced member keeps its files untouched, and opening them reports the fence.
    let is_fenced = Marker::Fenced.is_set(&options.data_dir);
    let is_reexamined = !is_fenced && client::may_be_obsolete(&options.data_dir);
    if !is_fenced && !is_reexamined {
        client::resume(&options, &peers)?;
    }

    let files = loop {
        match Member::open(&options, &peers) {
            Err(StartError::NeedsReplacement(reason)) => {
                client::replace(&options, &peers, &reason)?
            }
            opened => break opened?,
        }
    };
    if is_reexamined {
        client::remove_marker(&options.data_dir)?;
    }

    Ok(Member::run(files, options, peers)?)
}
