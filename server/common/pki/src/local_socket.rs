//! Unix sockets in the data directory. They require no password or certificate: a process with access to them can also
//! read and replace all files of the member.
//!
//! The kernel tells a member only that its client is root, and the member's sandbox hides other processes. So a client states
//! the account behind `sudo` in the abstract address of its own socket, which serves every protocol alike. The name is
//! only recorded, and grants nothing.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;

use rustix::net::{self, AddressFamily, SocketAddrUnix, SocketFlags, SocketType};

use crate::safe_path;

/// Name of the socket that serves the client API to administrators.
pub const CLIENT_SOCKET: &str = "client.sock";
/// Name of the socket that serves the admin API.
pub const ADMIN_SOCKET: &str = "admin.sock";
/// Longest path in `sun_path`, without its terminator (unix(7)).
const ADDRESS_BYTES_MAX: usize = 107;
/// Start of a client's address. A random number and the account follow, each after a slash.
const CLIENT_ADDRESS: &str = "kvorum-client";
/// Longest name of an account that is recorded, in bytes.
const ACCOUNT_BYTES_MAX: usize = 64;
/// Longest name of a member that is recorded with it, in bytes.
const HOST_BYTES_MAX: usize = 64;

/// Binds a non-blocking socket. Replaces a stale socket left by a crash, so the caller must hold the directory lock.
pub fn listen(dir: &Path, name: &str) -> io::Result<UnixListener> {
    let path = dir.join(name);
    match fs::remove_file(&path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }

    let listener = with_short_path(dir, name, |path| UnixListener::bind(path))?;
    fs::set_permissions(&path, fs::Permissions::from_mode(0o600))?;
    listener.set_nonblocking(true)?;
    Ok(listener)
}

/// Connects to a socket.
pub fn connect(dir: &Path, name: &str) -> io::Result<UnixStream> {
    if !rustix::process::geteuid().is_root() {
        return with_short_path(dir, name, connect_with_account);
    }

    // The member's user could link to the socket of a service that trusts root.
    let socket = safe_path::resolve(&dir.join(name))?;
    let resolved = format!("/proc/self/fd/{}", socket.as_raw_fd());
    match connect_with_account(Path::new(&resolved)) {
        // /proc is not mounted, as in a chroot.
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            connect_with_account(&dir.join(name))
        }
        connected => connected,
    }
}

fn connect_with_account(path: &Path) -> io::Result<UnixStream> {
    let account = std::env::var("SUDO_USER").or_else(|_| std::env::var("USER"));
    let account = account.ok().filter(|account| is_account(account));

    // Abstract addresses have no permissions, so another user could take a predictable one.
    let number = getrandom::u64().map_err(|error| io::Error::other(error.to_string()))?;
    let address = format!(
        "{CLIENT_ADDRESS}/{number:x}/{}",
        account.unwrap_or_default()
    );

    let socket = net::socket_with(
        AddressFamily::UNIX,
        SocketType::STREAM,
        SocketFlags::CLOEXEC,
        None,
    )?;
    net::bind(
        &socket,
        &SocketAddrUnix::new_abstract_name(address.as_bytes())?,
    )?;
    net::connect(&socket, &SocketAddrUnix::new(path)?)?;
    Ok(socket.into())
}

fn is_account(name: &str) -> bool {
    (1..=ACCOUNT_BYTES_MAX).contains(&name.len()) && !name.contains(kvorum_types::is_invisible)
}

/// Returns the name under which the changes of an accepted client are recorded, such as `alice on kv1`. Returns `None`, and
/// the client must be rejected, unless it is root or the user of this process.
#[must_use]
pub fn administrator(socket: &tokio::net::UnixStream, host: &str) -> Option<String> {
    let uid = socket.peer_cred().ok()?.uid();
    if uid != 0 && uid != rustix::process::geteuid().as_raw() {
        return None;
    }

    let account = match stated_account(socket) {
        Some(account) => account,
        None if uid == 0 => "root".to_owned(),
        None => format!("uid {uid}"),
    };
    let host = &host[..host.floor_char_boundary(HOST_BYTES_MAX)];
    Some(format!("{account} on {host}"))
}

fn stated_account(socket: &tokio::net::UnixStream) -> Option<String> {
    let address = socket.peer_addr().ok()?;
    let address = str::from_utf8(address.as_abstract_name()?).ok()?;
    let account = address
        .strip_prefix(CLIENT_ADDRESS)?
        .splitn(3, '/')
        .nth(2)?;
    is_account(account).then(|| account.to_owned())
}

/// Calls `open` with a path that fits into a socket address even if that of the directory does not: the kernel resolves
/// `/proc/self/fd/N` to the directory opened as N.
fn with_short_path<T>(
    dir: &Path,
    name: &str,
    open: impl FnOnce(&Path) -> io::Result<T>,
) -> io::Result<T> {
    let path = dir.join(name);
    if path.as_os_str().as_bytes().len() <= ADDRESS_BYTES_MAX {
        return open(&path);
    }

    let dir = File::open(dir)?;
    open(Path::new(&format!(
        "/proc/self/fd/{}/{name}",
        dir.as_raw_fd()
    )))
}
