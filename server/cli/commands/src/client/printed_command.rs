//! The flags with which a printed command acts on the same cluster as the command that prints it.
//!
//! It gets the flags of that command's own line, with absolute paths, and never a password.

use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use kvorum_ctl::EndpointOptions;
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
        let options = EndpointOptions {
            data_dir: Some(data_dir.to_owned()),
            ..EndpointOptions::default()
        };
        Self::new(&options, None)
    }

    pub(crate) fn site(name: &str) -> Self {
        let options = EndpointOptions {
            site: Some(name.to_owned()),
            ..EndpointOptions::default()
        };
        Self::new(&options, None)
    }

    /// The endpoints must have no password.
    pub(super) fn new(options: &EndpointOptions, user: Option<&str>) -> Self {
        let mut flags = String::new();
        if let Some(site) = &options.site {
            flags += &format!(" --site {}", shell_quote(site));
        }
        if !options.endpoints.is_empty() {
            flags += &format!(" --endpoints {}", shell_quote(&options.endpoints.join(",")));
        }
        for (name, path) in [
            ("cacert", &options.trusted_ca),
            ("cert", &options.cert),
            ("key", &options.key),
        ] {
            flags.extend(path.as_deref().map(|path| path_flag(name, path)));
        }

        let is_local = flags.is_empty() && options.data_dir.is_some();
        flags.extend(
            options
                .data_dir
                .as_deref()
                .map(|dir| path_flag("data-dir", dir)),
        );
        Self {
            flags,
            user: user.filter(|_| !is_local).map(shell_quote),
            is_local,
        }
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.flags.is_empty()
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
