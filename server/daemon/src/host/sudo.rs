//! The user who runs this command through sudo.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use kvorum_pki::safe_path;

use super::file_owner;

/// Returns the name of the ordinary user who started this process as root with sudo.
pub fn user() -> Option<String> {
    let name = std::env::var("SUDO_USER").ok()?;
    (rustix::process::geteuid().is_root() && name != "root").then_some(name)
}

/// Returns the text that a suggested command needs in front to run as root.
pub fn prefix() -> &'static str {
    if user().is_some() { "sudo " } else { "" }
}

/// Returns the user ID and group ID of the sudo user if that user owns `dir` or, if it does not exist, its nearest
/// ancestor. Credentials written there are meant for that user, who could not read a private key that belongs to root.
pub fn owner_of(dir: &Path) -> Option<(u32, u32)> {
    let (uid, gid) = file_owner::ids(&user()?)?;
    let absolute = std::path::absolute(dir).ok()?;
    let nearest = absolute
        .ancestors()
        .find_map(|dir| safe_path::metadata(dir).ok())?;
    (nearest.uid() == uid).then_some((uid, gid))
}
