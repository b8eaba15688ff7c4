//! The flags with which a printed command acts on the same cluster as the command that prints it.
//!
//! It may be pasted into a shell with other variables or another working directory, so it gets flags for whatever
//! selected the cluster, and absolute paths. It never gets a password.

use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use kvorum_ctl::Endpoint;
use kvorum_types::shell_quote;

use crate::output::escape::shell_key;

/// Connection flags as shell words. The default has none.
#[derive(Clone, Debug, Default)]
pub(crate) struct ConnectionFlags {
    /// Each flag follows a space.
    flags: String,
    user: Option<String>,
    is_local: bool,
}

impl ConnectionFlags {
    pub(crate) fn local(data_dir: &Path) -> Self {
        Self {
            flags: path_flag("data-dir", data_dir),
            user: None,
            is_local: true,
        }
    }

    /// All endpoints must have the same files.
    pub(super) fn remote(endpoints: &[Endpoint], user: Option<&str>) -> Self {
        let urls = Vec::from_iter(endpoints.iter().map(Endpoint::url));
        let mut flags = format!(" --endpoints {}", shell_quote(&urls.join(",")));

        if let Some(first) = endpoints.first() {
            let files = [
                ("cacert", &first.trusted_ca),
                ("cert", &first.cert),
                ("key", &first.key),
            ];
            for (name, path) in files {
                flags.extend(path.as_deref().map(|path| path_flag(name, path)));
            }
        }

        Self {
            flags,
            user: user.map(shell_quote),
            is_local: false,
        }
    }

    /// Returns `true` if the only flag is `--data-dir`.
    pub(crate) const fn is_local(&self) -> bool {
        self.is_local
    }

    /// Returns the flags, each after a space, for a command that takes the user with `--USER_FLAG`.
    pub(crate) fn words(&self, user_flag: &str) -> String {
        match &self.user {
            Some(name) => format!("{} --{user_flag}={name}", self.flags),
            None => self.flags.clone(),
        }
    }

    /// Returns the command line `kvorum ARGUMENTS` with the flags. The command must have no `--user` of its own.
    pub(crate) fn command(&self, arguments: &str) -> String {
        format!("kvorum {arguments}{}", self.words("user"))
    }
}

fn path_flag(name: &str, path: &Path) -> String {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    format!(" --{name} {}", shell_key(path.as_os_str().as_bytes()))
}
