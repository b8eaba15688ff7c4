//! Requests of a running member, without a network.

mod auth;
mod damaged_files;
mod key_search;
mod large_responses;

use std::path::PathBuf;
use std::sync::atomic::{AtomicU32, Ordering};

use kvorum_member::{Member, MemberHandle, MemberOptions};
use kvorum_peer::{PeerOptions, Peers};

/// Running member, stopped on drop.
struct Running {
    member: Option<Member>,
    handle: MemberHandle,
    directory: PathBuf,
}

impl Running {
    async fn start() -> Self {
        static DIRECTORIES: AtomicU32 = AtomicU32::new(0);
        let number = DIRECTORIES.fetch_add(1, Ordering::Relaxed);
        let name = format!("kvorum-requests-{}-{number}", std::process::id());
        Self::start_in(std::env::temp_dir().join(name)).await
    }

    async fn start_in(directory: PathBuf) -> Self {
        let options = MemberOptions {
            data_dir: directory.clone(),
            log_segment_bytes: 1 << 20,
            ..Default::default()
        };
        let peers = Peers::start(PeerOptions::default()).expect("a thread");
        let member = Member::start(options, peers).expect("a member starts");
        let handle = member.spawn_handle().expect("a handle");
        member.ready().await;

        Self {
            member: Some(member),
            handle,
            directory,
        }
    }

    /// Restarts the member with its data directory.
    async fn restart(mut self) -> Self {
        self.member.take().expect("it runs").stop();
        Self::start_in(std::mem::take(&mut self.directory)).await
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if let Some(member) = self.member.take() {
            member.stop();
            // Each test has its own directory.
            let _ = std::fs::remove_dir_all(&self.directory);
        }
    }
}
