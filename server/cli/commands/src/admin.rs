//! `kvorum admin`: administrator certificates, the keys of declared users, and access to the console.

use anyhow::Result;
use clap::Subcommand;
use kvorum_admin_api::{CreateSetupLinkRequest, JoinTokenRole, SetupLink, endpoints};
use kvorum_types::Timestamp;

use crate::client::{AdminClient, ClientError, EndpointArgs, rename_user_flag};
use crate::credentials::{Holder, IssueArgs, KeygenArgs, RENEW_HELP, RenewArgs};
use crate::output::confirm::YesFlag;
use crate::output::report::JsonFlag;

#[derive(Debug, Subcommand)]
pub(crate) enum AdminCommand {
    /// Give a user the root role and a certificate, which allows every kvorum command from any host
    Add(IssueArgs),
    /// Renew the administrator certificates in a directory
    #[command(after_help = RENEW_HELP)]
    Renew(RenewArgs),
    /// Generate a key on this host that works at every site, and print its section for kvorum.toml
    Keygen(KeygenArgs),
    /// Print a single-use console login link, valid for 15 minutes
    #[command(mut_arg("login", rename_user_flag))]
    LoginLink {
        /// User whose password the link resets [default: root; with a declared key, the link signs in its own user]
        #[arg(long, value_name = "NAME")]
        user: Option<String>,
        #[command(flatten)]
        json: JsonFlag,
        #[command(flatten)]
        cluster: EndpointArgs,
    },
    /// Revoke all console sessions and the root password, and print a link to set a new one
    Reset {
        #[command(flatten)]
        yes: YesFlag,
        #[command(flatten)]
        json: JsonFlag,
        #[command(flatten)]
        cluster: EndpointArgs,
    },
}

impl AdminCommand {
    pub(crate) fn run(self) -> Result<String> {
        let (client, json, user, end_sessions) = match self {
            Self::Add(args) => return args.report(args.run(&Administrator)?),
            Self::Renew(args) => return args.run(),
            Self::Keygen(args) => return args.run(),
            Self::LoginLink {
                user,
                json,
                cluster,
            } => (cluster.client()?, json, user, false),
            Self::Reset { yes, json, cluster } => {
                let client = cluster.client()?;
                yes.ask("Revoke all console sessions and the root password?")?;
                (client, json, None, true)
            }
        };
        let link = setup_link(&client, &CreateSetupLinkRequest { user, end_sessions })?;

        let expiry = Timestamp::from_unix_ms(link.expires_unix_ms);
        json.render(&link, |link| {
            format!("{}\nsingle use, expires {expiry}\n", link.url.0)
        })
    }
}

/// The cluster grants the root role together with the certificate.
struct Administrator;

impl Holder for Administrator {
    const ROLE: JoinTokenRole = JoinTokenRole::Admin;
    const COMMAND: &str = "admin";

    fn grant(&self, _: &AdminClient, _: &str) -> Result<()> {
        Ok(())
    }

    fn check(&self, _: &AdminClient, _: &str) -> Result<()> {
        Ok(())
    }

    fn suits_kubernetes(&self) -> bool {
        false
    }
}

pub(crate) fn setup_link(
    client: &AdminClient,
    request: &CreateSetupLinkRequest,
) -> Result<SetupLink, ClientError> {
    client.call(endpoints::CreateSetupLink, request)
}
