//! `kvorum notify`: notification channels, through the member's admin socket.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use clap::{ArgGroup, Args, Subcommand, ValueEnum};
use kvorum_admin_api::notifications::{
    ChannelKind, ChannelRef, ChannelStatus, Delivery, EmailSettings, NotificationsResponse,
    SaveChannelRequest, SavedChannel, SmtpSecurity,
};
use kvorum_admin_api::{Empty, Secret, endpoints, format};
use kvorum_pki::{redact, text_file};
use kvorum_types::shell_quote;

use crate::advice;
use crate::client::EndpointArgs;
use crate::output::confirm::YesFlag;
use crate::output::report::{JsonFlag, table};

#[derive(Debug, Subcommand)]
pub(crate) enum NotifyCommand {
    /// Add a channel, or replace one
    Add(Box<AddArgs>),
    /// List channels
    List(ListArgs),
    /// Remove a channel and its credentials
    Remove {
        #[command(flatten)]
        yes: YesFlag,
        #[command(flatten)]
        channel: ChannelArgs,
    },
    /// Send a test notification from the local member
    Test(ChannelArgs),
}

#[derive(Debug, Args)]
pub(crate) struct ChannelArgs {
    /// Channel name
    name: String,
    #[command(flatten)]
    cluster: EndpointArgs,
}

#[derive(Debug, Args)]
pub(crate) struct ListArgs {
    #[command(flatten)]
    json: JsonFlag,
    #[command(flatten)]
    cluster: EndpointArgs,
}

#[derive(Debug, Args)]
#[command(
    group(ArgGroup::new("destination").required(true).args(["webhook", "slack", "ntfy", "email"])),
    after_help = "To keep a URL out of the shell history, pass - and write it to standard input."
)]
pub(crate) struct AddArgs {
    /// Channel name
    name: String,
    /// Post JSON to this URL
    #[arg(long, value_name = "URL")]
    webhook: Option<String>,
    /// Post to this incoming webhook of Slack or a compatible service
    #[arg(long, value_name = "URL")]
    slack: Option<String>,
    /// Publish to this ntfy topic
    #[arg(long, value_name = "URL")]
    ntfy: Option<String>,
    /// File with a bearer token for the URL
    #[arg(long, value_name = "FILE", conflicts_with = "email")]
    token_file: Option<PathBuf>,
    /// Send email to these addresses, separated by commas
    #[arg(long, value_name = "ADDRESSES", value_delimiter = ',', requires_all = ["smtp_host", "from"])]
    email: Vec<String>,
    /// Sender address
    #[arg(long, value_name = "ADDRESS", requires = "email")]
    from: Option<String>,
    /// SMTP server
    #[arg(long, value_name = "HOST", requires = "email")]
    smtp_host: Option<String>,
    /// SMTP port [default: 587 for starttls, 465 for tls, 25 for none]
    #[arg(long, value_name = "PORT", requires = "email")]
    smtp_port: Option<u16>,
    /// Encryption of the SMTP connection
    #[arg(long, value_name = "MODE", default_value = "starttls")]
    smtp_security: Security,
    /// SMTP user name
    #[arg(long, value_name = "NAME", requires = "email")]
    smtp_user: Option<String>,
    /// File with the SMTP password
    #[arg(long, value_name = "FILE", requires = "smtp_user")]
    smtp_password_file: Option<PathBuf>,
    /// Replace the channel of this name; its token or password is kept if the server is unchanged
    #[arg(long)]
    replace: bool,
    #[command(flatten)]
    cluster: EndpointArgs,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Security {
    Starttls,
    Tls,
    None,
}

impl NotifyCommand {
    pub(crate) fn run(self) -> Result<String> {
        match self {
            Self::Add(args) => {
                let SavedChannel { is_changed } = args
                    .cluster
                    .client()?
                    .call(endpoints::SaveChannel, &args.request()?)?;
                let name = &args.name;
                if !is_changed {
                    return Ok(format!(
                        "channel {name} exists as requested; nothing changed\n"
                    ));
                }
                let test = advice::command(&format!("notify test {}", shell_quote(name)));
                Ok(format!("channel {name} is saved; test it with `{test}`\n"))
            }
            Self::Remove {
                yes,
                channel: ChannelArgs { name, cluster },
            } => {
                let client = cluster.client()?;
                yes.ask(&format!("Remove channel {name} and its credentials?"))?;

                let channel = ChannelRef { name };
                let Empty {} = client.call(endpoints::RemoveChannel, &channel)?;
                Ok(format!("channel {} is removed\n", channel.name))
            }
            Self::Test(ChannelArgs { name, cluster }) => {
                let channel = ChannelRef { name };
                let Empty {} = cluster.client()?.call(endpoints::TestChannel, &channel)?;
                Ok(format!("test notification sent to {}\n", channel.name))
            }
            Self::List(args) => {
                let NotificationsResponse { channels, .. } =
                    args.cluster.client()?.get(endpoints::ListNotifications)?;
                args.json.render(&channels, |channels| {
                    let header = ["NAME", "TYPE", "DESTINATION", "QUEUED", "LAST DELIVERY"];
                    table(header, channels.iter().map(row))
                })
            }
        }
    }
}

impl AddArgs {
    fn request(&self) -> Result<SaveChannelRequest> {
        let (kind, url) = match (&self.webhook, &self.slack, &self.ntfy) {
            (Some(url), ..) => (ChannelKind::Webhook, Some(url)),
            (_, Some(url), _) => (ChannelKind::Slack, Some(url)),
            (.., Some(url)) => (ChannelKind::Ntfy, Some(url)),
            _ => (ChannelKind::Email, None),
        };
        let url = url.map(|url| match url.as_str() {
            "-" => read_secret(Path::new("/dev/stdin")),
            _ => Ok(Secret(url.clone())),
        });

        let security = match self.smtp_security {
            Security::Starttls => SmtpSecurity::Starttls,
            Security::Tls => SmtpSecurity::Tls,
            Security::None => SmtpSecurity::None,
        };
        let email = self.smtp_host.clone().map(|host| EmailSettings {
            host,
            port: self.smtp_port.unwrap_or(security.default_port()),
            security,
            user: self.smtp_user.clone().unwrap_or_default(),
            from: self.from.clone().unwrap_or_default(),
            to: self
                .email
                .iter()
                .map(|address| address.trim().to_owned())
                .collect(),
        });

        let secret_file = self
            .token_file
            .as_deref()
            .or(self.smtp_password_file.as_deref());
        Ok(SaveChannelRequest {
            name: self.name.clone(),
            kind,
            replace: self.replace,
            url: url.transpose()?,
            secret: secret_file.map(read_secret).transpose()?,
            email,
        })
    }
}

fn read_secret(path: &Path) -> Result<Secret> {
    let text = text_file::read_to_string(path)
        .with_context(|| format!("failed to read the secret in {}", redact::secret_path(path)))?;
    Ok(Secret(text.trim_end_matches(['\r', '\n']).to_owned()))
}

fn format_result(delivery: &Delivery) -> String {
    let state = delivery.state.label().to_lowercase();
    let time = format::moment(delivery.unix_ms.cast_signed());
    match delivery.error.as_str() {
        "" => format!("{state} {time}"),
        error => format!("{state} {time}: {error}"),
    }
}

fn row(status: &ChannelStatus) -> [String; 5] {
    let channel = &status.channel;
    [
        channel.name.clone(),
        channel.kind.label().to_lowercase(),
        channel.destination(),
        status.queued.to_string(),
        status.last.as_ref().map(format_result).unwrap_or_default(),
    ]
}
