//! Makes a printed command act on the same cluster as the command that prints it.
//!
//! It may be pasted into a shell with other variables or another working directory, so it gets flags for whatever
//! selected the cluster, and absolute paths. It never gets a password.

use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use kvorum_ctl::Endpoint;
use kvorum_types::shell_quote;

use crate::output::escape::shell_key;

/// The commands that advice names, and that change a cluster.
const CHANGING_COMMANDS: [&str; 20] = [
    "app update",
    "auth enable",
    "backup now",
    "backup setup",
    "ca rotate",
    "cert revoke",
    "cert unrevoke",
    "config set",
    "config unset",
    "keys delete-prefix",
    "keys rollback",
    "member add",
    "member admit",
    "member promote",
    "member remove",
    "member replace",
    "notify test",
    "upgrade",
    "user add",
    "user grant-role",
];

/// Connection flags as shell words. The default has none.
#[derive(Clone, Debug, Default)]
pub(crate) struct ConnectionFlags {
    /// Each flag follows a space.
    flags: String,
    user: Option<String>,
}

impl ConnectionFlags {
    pub(crate) fn local(data_dir: &Path) -> Self {
        Self {
            flags: path_flag("data-dir", data_dir),
            user: None,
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
        }
    }

    /// Returns the command line `kvorum ARGUMENTS` with the flags.
    pub(crate) fn command(&self, arguments: &str) -> String {
        // `kvorum cert` has a `--user` of its own.
        let user_flag = if arguments.starts_with("cert ") {
            "login"
        } else {
            "user"
        };
        let user = self
            .user
            .as_ref()
            .map(|name| format!(" --{user_flag}={name}"));

        let flags = &self.flags;
        format!("kvorum {arguments}{flags}{}", user.unwrap_or_default())
    }

    /// Adds the flags to the commands in backticks that would otherwise change another cluster.
    pub(crate) fn add_to_advice(&self, text: &str) -> String {
        let mut parts = text.split("`kvorum ");
        let mut result = parts.next().unwrap_or_default().to_owned();

        for part in parts {
            let is_changing = CHANGING_COMMANDS.iter().any(|name| part.starts_with(name));
            result += &match part.split_once('`').filter(|_| is_changing) {
                Some((chain, rest)) => {
                    let commands = chain
                        .split(" && kvorum ")
                        .map(|arguments| self.command(arguments));
                    format!("`{}`{rest}", Vec::from_iter(commands).join(" && "))
                }
                None => format!("`kvorum {part}"),
            };
        }
        result
    }
}

fn path_flag(name: &str, path: &Path) -> String {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    format!(" --{name} {}", shell_key(path.as_os_str().as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advice_gets_the_connection_without_a_password() {
        let endpoint = Endpoint {
            address: "https://ada:hush@a:2379".into(),
            trusted_ca: Some("/my certs/ca.crt".into()),
            ..Endpoint::default()
        };
        let flags = ConnectionFlags::remote(&[endpoint], Some("ada"));

        assert_eq!(
            flags.add_to_advice(
                "see `kvorum recover plan`, or run `kvorum cert unrevoke --user=app`."
            ),
            "see `kvorum recover plan`, or run `kvorum cert unrevoke --user=app --endpoints https://a:2379 \
             --cacert '/my certs/ca.crt' --login=ada`."
        );
    }
}
