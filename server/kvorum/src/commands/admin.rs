//! `kvorum admin`: recovers console access through the member's admin socket.

use anyhow::Result;
use clap::Subcommand;
use kvorum_console::admin_socket;

use super::endpoint::LocalMember;
use crate::commands::output::time;

#[derive(Debug, Subcommand)]
pub(crate) enum AdminCommand {
    /// Print a single-use console login link, valid for 15 minutes
    LoginLink {
        /// User whose password the link resets [default: root]
        #[arg(long, value_name = "NAME")]
        user: Option<String>,
        #[command(flatten)]
        member: LocalMember,
    },
    /// Revoke all console sessions and print a link to reset the root password
    Reset(LocalMember),
}

impl AdminCommand {
    pub(super) fn run(self) -> Result<String> {
        let link = match self {
            Self::LoginLink { user, member } => {
                admin_socket::login_link(&member.data_dir(), user.as_deref())?
            }
            Self::Reset(member) => admin_socket::reset(&member.data_dir())?,
        };

        let expiry = time::format_utc(link.expires_unix_ms / 1000);
        Ok(format!("{}\nsingle use, expires {expiry}\n", link.url))
    }
}
