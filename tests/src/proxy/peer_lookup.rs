//! Finds the process at the other end of a connection in the kernel's tables.

use std::net::Ipv4Addr;
use std::{fs, io};

use rustix::io::Errno;
use rustix::net::{
    AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink, recv, send, socket_with,
};

/// Returns the process in `pids` that owns the loopback socket with these ports, directly or through a child (as
/// `strace` does).
pub(super) fn holder(pids: &[u32], local_port: u16, remote_port: u16) -> Option<u32> {
    // gVisor has no sock_diag.
    let inode =
        inode(local_port, remote_port).or_else(|_| inode_from_proc(local_port, remote_port));
    let inode = inode.expect("the kernel supports sock_diag or /proc/net/tcp")?;
    let socket = format!("socket:[{inode}]");
    pids.iter()
        .copied()
        .find(|pid| holds(*pid, &socket).unwrap_or(false) || child_holds(*pid, &socket))
}

fn child_holds(pid: u32, socket: &str) -> bool {
    let children = fs::read_to_string(format!("/proc/{pid}/task/{pid}/children"));
    children
        .unwrap_or_default()
        .split_ascii_whitespace()
        .filter_map(|child| child.parse().ok())
        .any(|child| holds(child, socket).unwrap_or(false))
}

/// Returns the inode of the loopback socket with these ports, if it exists. The formats are those of `sock_diag(7)`.
///
/// `/proc/net/tcp` is simpler, but lists all sockets of the host. On a busy one, members reconnect faster than it can be
/// read, and the waiting lookups then starve every test.
#[allow(clippy::host_endian_bytes, reason = "netlink uses the host's order")]
fn inode(local_port: u16, remote_port: u16) -> io::Result<Option<u32>> {
    const REQUEST_BYTES: u32 = 72;
    const SOCK_DIAG_BY_FAMILY: u16 = 20;
    const NLM_F_REQUEST: u16 = 1;
    const AF_INET: u8 = 2;
    const IPPROTO_TCP: u8 = 6;
    const ERROR_OFFSET: usize = 16;
    const INODE_OFFSET: usize = 84;

    let address = [Ipv4Addr::LOCALHOST.octets(), [0; 4], [0; 4], [0; 4]];
    let request = [
        // `nlmsghdr`, without a sequence number and a sender.
        &REQUEST_BYTES.to_ne_bytes()[..],
        &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
        &NLM_F_REQUEST.to_ne_bytes(),
        &[0; 8],
        // `inet_diag_req_v2`, for a socket in any state.
        &[AF_INET, IPPROTO_TCP, 0, 0],
        &[0xff; 4],
        // `inet_diag_sockid`, with any interface and any cookie.
        &local_port.to_be_bytes(),
        &remote_port.to_be_bytes(),
        address.as_flattened(),
        address.as_flattened(),
        &[0; 4],
        &[0xff; 8],
    ];

    let kernel = socket_with(
        AddressFamily::NETLINK,
        SocketType::DGRAM,
        SocketFlags::CLOEXEC,
        Some(netlink::SOCK_DIAG),
    )?;
    let mut response = [0; 128];
    send(&kernel, &request.concat(), SendFlags::empty())?;
    recv(&kernel, &mut response, RecvFlags::empty())?;

    let field = |offset: usize| *response[offset..].first_chunk().expect("within the buffer");
    if response[4..6] == SOCK_DIAG_BY_FAMILY.to_ne_bytes() {
        return Ok(Some(u32::from_ne_bytes(field(INODE_OFFSET))));
    }
    match Errno::from_raw_os_error(-i32::from_ne_bytes(field(ERROR_OFFSET))) {
        Errno::NOENT => Ok(None),
        error => Err(error.into()),
    }
}

/// Like [`inode`], but searches the list of all sockets.
fn inode_from_proc(local_port: u16, remote_port: u16) -> io::Result<Option<u32>> {
    const INODE_FIELD: usize = 9;

    let host = u32::from_le_bytes(Ipv4Addr::LOCALHOST.octets());
    let addresses = format!(" {host:08X}:{local_port:04X} {host:08X}:{remote_port:04X} ");
    let table = fs::read_to_string("/proc/net/tcp")?;

    let line = table.lines().find(|line| line.contains(&addresses));
    Ok(line.and_then(|line| line.split_ascii_whitespace().nth(INODE_FIELD)?.parse().ok()))
}

/// An error means that the process has exited or is exiting.
fn holds(pid: u32, socket: &str) -> io::Result<bool> {
    for entry in fs::read_dir(format!("/proc/{pid}/fd"))? {
        // A descriptor may be closed between the listing and the readlink.
        let target = fs::read_link(entry?.path());
        if target.is_ok_and(|target| target.as_os_str() == socket) {
            return Ok(true);
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn finds_owner_of_own_connection() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("loopback");
        let remote = listener.local_addr().expect("bound");
        let stream = TcpStream::connect(remote).expect("loopback");
        let local = stream.local_addr().expect("connected");
        let pids = [u32::MAX, std::process::id()];
        let found = holder(&pids, local.port(), remote.port());
        assert_eq!(found, Some(std::process::id()));
        assert_eq!(holder(&[], local.port(), remote.port()), None);
        assert_eq!(holder(&pids, local.port(), 1), None);
    }
}
