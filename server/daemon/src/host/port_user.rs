//! Finds the process that is listening on a port, for "address in use" errors.

use std::net::SocketAddr;

use procfs::net::{TcpState, tcp, tcp6};
use procfs::process::{FDTarget, Process, all_processes};

/// Returns the name and PID of the process listening on the port of `address`. Only root can see other users'
/// processes.
pub(crate) fn find(address: SocketAddr) -> Option<String> {
    let sockets = [tcp(), tcp6()].into_iter().flatten().flatten();
    let inodes: Vec<u64> = sockets
        .filter(|socket| socket.state == TcpState::Listen)
        .filter(|socket| socket.local_address.port() == address.port())
        .map(|socket| socket.inode)
        .collect();

    let has_socket = |process: &Process| {
        let mut files = process.fd().into_iter().flatten().flatten();
        files.any(|file| matches!(file.target, FDTarget::Socket(inode) if inodes.contains(&inode)))
    };
    let process = all_processes().ok()?.flatten().find(has_socket)?;
    let name = process.stat().ok()?.comm;
    Some(format!("{name} (process {})", process.pid()))
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn finds_listening_process() {
        let socket = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let found = find(socket.local_addr().expect("is bound")).expect("is this process");
        assert!(
            found.ends_with(&format!("(process {})", std::process::id())),
            "{found}"
        );
    }
}
