//! Unix sockets in the data directory. They require no password or certificate: a process with access to them can also
//! read and replace all files of the member.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;

use crate::safe_path;

/// Name of the socket that serves the client API to administrators.
pub const CLIENT_SOCKET: &str = "client.sock";
/// Name of the socket that serves the admin API.
pub const ADMIN_SOCKET: &str = "admin.sock";
/// Longest path in `sun_path`, without its terminator (unix(7)).
const ADDRESS_BYTES_MAX: usize = 107;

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
        return with_short_path(dir, name, |path| UnixStream::connect(path));
    }

    // The member's user could link to the socket of a service that trusts root.
    let socket = safe_path::resolve(&dir.join(name))?;
    let resolved = format!("/proc/self/fd/{}", socket.as_raw_fd());
    match UnixStream::connect(resolved) {
        // /proc is not mounted, as in a chroot.
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            UnixStream::connect(dir.join(name))
        }
        connected => connected,
    }
}

/// Returns `true` for root and for the user of this process.
#[must_use]
pub fn is_trusted(uid: u32) -> bool {
    uid == 0 || uid == rustix::process::geteuid().as_raw()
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
