//! The configured channels and their credentials: validation and changes.

use std::collections::BTreeMap;
use std::net::IpAddr;

use hyper::Uri;
use kvorum_admin_api::Secret;
use kvorum_admin_api::notifications::{
    ChannelKind, EmailSettings, NotificationChannel, SaveChannelRequest, SmtpSecurity,
};
use lettre::message::Mailbox;
use rustls::pki_types::ServerName;
use serde::{Deserialize, Serialize};

const CHANNELS_MAX: usize = 10;
const NAME_BYTES_MAX: usize = 40;
const RECIPIENTS_MAX: usize = 10;
const URL_BYTES_MAX: usize = 1024;
const SECRET_BYTES_MAX: usize = 2048;
const ADDRESS_BYTES_MAX: usize = 254;

/// Error in the configuration of a channel. It never contains a URL or another credential.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum ChannelError {
    #[error("not a JSON list of channels ({0}); use `kvorum notify` to change them")]
    Json(String),
    #[error(
        "the name must have 1 to {NAME_BYTES_MAX} letters, digits, spaces, dots, hyphens or underscores"
    )]
    Name,
    #[error("a channel named {0:?} already exists; replace it, or choose another name")]
    Exists(String),
    #[error("no channel is named {0:?}")]
    NotFound(String),
    #[error("at most {CHANNELS_MAX} channels are supported; remove one first")]
    TooMany,
    #[error("invalid URL: {0}")]
    Url(&'static str),
    #[error(
        "an email channel needs SMTP settings and no URL; the other types need a URL and no SMTP settings"
    )]
    Mismatch,
    #[error(
        "invalid SMTP server; enter a host name or IP address without a scheme, and a port from 1 to 65535"
    )]
    SmtpServer,
    #[error("{0:?} is not an email address")]
    Address(String),
    #[error("enter 1 to {RECIPIENTS_MAX} recipients")]
    Recipients,
    #[error("an SMTP login needs both a user name and a password")]
    Login,
    #[error("the password would be sent unencrypted; choose STARTTLS or TLS")]
    UnencryptedLogin,
    #[error("the token, user name or password is too long or contains invalid characters")]
    Secret,
    #[error(
        "the server or user has changed, so the stored token or password is not reused; enter it again or remove it"
    )]
    ServerChanged,
    #[error(
        "the credentials are missing or were stored for another server; edit the channel and enter them again"
    )]
    CredentialsUnavailable,
}

/// Credentials of one channel.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Credentials {
    /// The only server that may receive them. The channel list is a separate setting, which can be changed on its own.
    server: String,
    url: Option<Secret>,
    secret: Option<Secret>,
}

/// A channel with its credentials.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    pub(crate) channel: NotificationChannel,
    /// Full URL; empty for email.
    pub(crate) url: Secret,
    /// Bearer token or SMTP password.
    pub(crate) secret: Option<Secret>,
}

impl Target {
    /// Describes where notifications go, without credentials.
    #[must_use]
    pub fn destination(&self) -> String {
        // The path of a webhook can be a secret, also where the cluster cannot encrypt it.
        let server = parse_url(&self.channel.url).map(|url| origin(&url));
        server.unwrap_or_else(|_| self.channel.destination())
    }
}

/// Contents of the settings `notification-channels` and `notification-secrets`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Channels {
    list: Vec<NotificationChannel>,
    credentials: BTreeMap<String, Credentials>,
}

impl Channels {
    /// Parses the two settings. Unreadable credentials affect only the channels that need them.
    ///
    /// # Errors
    /// Returns an error if a channel is invalid.
    pub fn parse(channels: Option<&str>, secrets: Option<&str>) -> Result<Self, ChannelError> {
        let list: Vec<NotificationChannel> = serde_json::from_str(channels.unwrap_or("[]"))
            .map_err(|error| ChannelError::Json(error.to_string()))?;
        if list.len() > CHANNELS_MAX {
            return Err(ChannelError::TooMany);
        }

        for (index, channel) in list.iter().enumerate() {
            validate(channel)?;
            if list[..index].iter().any(|other| other.name == channel.name) {
                return Err(ChannelError::Exists(channel.name.clone()));
            }
        }

        let credentials = secrets.and_then(|secrets| serde_json::from_str(secrets).ok());
        Ok(Self {
            list,
            credentials: credentials.unwrap_or_default(),
        })
    }

    /// Returns the value of `notification-channels`; `None` without channels.
    #[must_use]
    pub fn channels_setting(&self) -> Option<String> {
        let json = serde_json::to_string(&self.list).ok();
        json.filter(|_| !self.list.is_empty())
    }

    /// Returns the value of `notification-secrets`; `None` without credentials.
    #[must_use]
    pub fn secrets_setting(&self) -> Option<String> {
        let json = serde_json::to_string(&self.credentials).ok();
        json.filter(|_| !self.credentials.is_empty())
    }

    /// Returns the name of each channel, and its JSON with the credentials. Members compare that text, so a later release must
    /// produce the same for the same channel.
    pub fn export(&self) -> impl Iterator<Item = (&str, Secret)> {
        self.list.iter().map(|channel| {
            let json = serde_json::to_string(&(channel, self.credentials.get(&channel.name)));
            (channel.name.as_str(), Secret(json.expect("plain data")))
        })
    }

    /// Adds a channel from [`export`](Self::export).
    ///
    /// # Errors
    /// Returns an error if the text is no channel, or if there are too many.
    pub fn import(&mut self, json: &[u8]) -> Result<(), ChannelError> {
        let (channel, credentials): (NotificationChannel, Option<Credentials>) =
            serde_json::from_slice(json)
                .map_err(|error| ChannelError::Json(format!("{:?}", error.classify())))?;
        validate(&channel)?;
        if self.list.len() >= CHANNELS_MAX {
            return Err(ChannelError::TooMany);
        }

        self.credentials
            .extend(credentials.map(|credentials| (channel.name.clone(), credentials)));
        self.list.push(channel);
        Ok(())
    }

    /// Returns the channels.
    #[must_use]
    pub fn list(&self) -> &[NotificationChannel] {
        &self.list
    }

    fn find(&self, name: &str) -> Result<&NotificationChannel, ChannelError> {
        let found = self.list.iter().find(|channel| channel.name == name);
        found.ok_or_else(|| ChannelError::NotFound(name.to_owned()))
    }

    /// Returns the credentials that were stored for the channel's current server.
    fn credentials(&self, channel: &NotificationChannel) -> Credentials {
        let stored = self
            .credentials
            .get(&channel.name)
            .filter(|stored| server(channel).is_ok_and(|now| now == stored.server));
        stored.cloned().unwrap_or_default()
    }

    /// Returns a channel with its credentials.
    ///
    /// # Errors
    /// Returns an error if there is no such channel, or its credentials are unavailable.
    pub fn target(&self, name: &str) -> Result<Target, ChannelError> {
        let channel = self.find(name)?;
        let stored = self.credentials(channel);
        let secret = stored.secret.filter(|_| channel.has_secret);
        if channel.has_secret && secret.is_none() {
            return Err(ChannelError::CredentialsUnavailable);
        }

        Ok(Target {
            url: self.full_url(channel)?,
            channel: channel.clone(),
            secret,
        })
    }

    /// Returns a number that changes with a channel's settings and credentials; 0 if there is no such channel.
    #[must_use]
    pub fn checksum(&self, name: &str) -> u32 {
        let Ok(channel) = self.find(name) else {
            return 0;
        };

        // It is stored unencrypted, so it is too short to identify a password.
        let json = serde_json::to_vec(&(channel, self.credentials(channel))).unwrap_or_default();
        crc32c::crc32c(&json) % 0xffff + 1
    }

    fn full_url(&self, channel: &NotificationChannel) -> Result<Secret, ChannelError> {
        if channel.is_url_sealed {
            let url = self.credentials(channel).url;
            url.ok_or(ChannelError::CredentialsUnavailable)
        } else {
            Ok(Secret(channel.url.clone()))
        }
    }

    /// Adds or replaces a channel. Adding an identical one again changes nothing.
    ///
    /// Any URL can hold a secret: those of Discord and Mattermost have it in the path. So it is sealed whenever `can_seal`
    /// says that the cluster can store credentials.
    ///
    /// # Errors
    /// Returns an error if the request is invalid. The channels are then unchanged.
    pub fn save(
        &mut self,
        request: SaveChannelRequest,
        can_seal: bool,
    ) -> Result<(), ChannelError> {
        let old = match (self.find(&request.name), request.replace) {
            (Ok(_), false) if self.contains(&request, can_seal) => return Ok(()),
            (Ok(_), false) => return Err(ChannelError::Exists(request.name)),
            (Err(_), false) if self.list.len() >= CHANNELS_MAX => {
                return Err(ChannelError::TooMany);
            }
            (Err(_), false) => None,
            (found, true) => Some(found?),
        };

        let mut channel = NotificationChannel {
            name: request.name,
            kind: request.kind,
            email: request.email,
            ..NotificationChannel::default()
        };
        let url = match (request.url, old) {
            (None, Some(old)) if old.kind == channel.kind && old.email.is_none() => {
                Some(self.full_url(old)?)
            }
            (url, _) => url,
        };
        if let Some(Secret(url)) = &url {
            let uri = parse_url(url)?;
            if channel.kind == ChannelKind::Ntfy && uri.path().trim_matches('/').is_empty() {
                return Err(ChannelError::Url("it must end with the name of the topic"));
            }

            // Slack and ntfy URLs always are credentials, and a query usually holds one. Without a way to seal them, the
            // caller rejects the channel.
            channel.is_url_sealed =
                can_seal || channel.kind != ChannelKind::Webhook || uri.query().is_some();
            channel.url = if channel.is_url_sealed {
                origin(&uri)
            } else {
                url.clone()
            };
        }

        let secret = match request.secret {
            Some(secret) => Some(secret).filter(|secret| !secret.0.is_empty()),
            None => self.reusable_secret(old, &channel)?,
        };
        channel.has_secret = secret.is_some();
        validate(&channel)?;
        validate_secret(channel.kind, secret.as_ref())?;

        let credentials = Credentials {
            server: server(&channel)?,
            url: url.filter(|_| channel.is_url_sealed),
            secret,
        };
        self.credentials.remove(&channel.name);
        if channel.is_url_sealed || channel.has_secret {
            self.credentials.insert(channel.name.clone(), credentials);
        }

        self.list.retain(|other| other.name != channel.name);
        self.list.push(channel);
        self.list.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(())
    }

    /// Returns `true` if the channel that `request` would add exists, with the same credentials.
    fn contains(&self, request: &SaveChannelRequest, can_seal: bool) -> bool {
        let mut requested = Self::default();
        requested.save(request.clone(), can_seal).is_ok()
            && requested.target(&request.name) == self.target(&request.name)
    }

    /// Returns the token or password of `old` for a request that keeps it.
    fn reusable_secret(
        &self,
        old: Option<&NotificationChannel>,
        new: &NotificationChannel,
    ) -> Result<Option<Secret>, ChannelError> {
        let has_no_login = new
            .email
            .as_ref()
            .is_some_and(|email| email.user.is_empty());
        let Some(old) = old.filter(|old| old.has_secret && !has_no_login) else {
            return Ok(None);
        };
        if server(old)? != server(new)? {
            return Err(ChannelError::ServerChanged);
        }

        let secret = self.credentials(old).secret;
        secret.map(Some).ok_or(ChannelError::CredentialsUnavailable)
    }

    /// Removes a channel and its credentials.
    ///
    /// # Errors
    /// Returns an error if there is no such channel.
    pub fn remove(&mut self, name: &str) -> Result<(), ChannelError> {
        self.find(name)?;
        self.list.retain(|channel| channel.name != name);
        self.credentials.remove(name);
        Ok(())
    }
}

/// Identifies the recipient of a channel's credentials, including the encryption on the way there.
fn server(channel: &NotificationChannel) -> Result<String, ChannelError> {
    let Some(email) = &channel.email else {
        return Ok(origin(&parse_url(&channel.url)?));
    };

    let scheme = match email.security {
        SmtpSecurity::Starttls => "smtp+starttls",
        SmtpSecurity::Tls => "smtps",
        SmtpSecurity::None => "smtp",
    };
    Ok(format!(
        "{scheme}://{}@{}:{}",
        email.user, email.host, email.port
    ))
}

fn origin(uri: &Uri) -> String {
    let authority = uri.authority().map_or("", |authority| authority.as_str());
    let scheme = uri.scheme_str().unwrap_or_default();
    format!("{scheme}://{}", authority.to_ascii_lowercase())
}

pub(crate) fn parse_url(url: &str) -> Result<Uri, ChannelError> {
    if url.len() > URL_BYTES_MAX {
        return Err(ChannelError::Url("it is too long"));
    }
    if !url.starts_with("https://") && !url.starts_with("http://") {
        return Err(ChannelError::Url("it must start with https:// or http://"));
    }

    let uri: Uri = url
        .parse()
        .map_err(|_| ChannelError::Url("check the host, and percent-encode special characters"))?;
    let authority = uri.authority().map_or("", |authority| authority.as_str());
    if authority.contains('@') {
        return Err(ChannelError::Url(
            "it must not contain a user name or password; use a token",
        ));
    }

    let host = uri.host().unwrap_or_default();
    let has_valid_port = authority == host || uri.port_u16().is_some_and(|port| port > 0);
    if ServerName::try_from(host.trim_matches(['[', ']'])).is_err() || !has_valid_port {
        return Err(ChannelError::Url("check the host and the port"));
    }

    Ok(uri)
}

pub(crate) fn parse_mailbox(address: &str) -> Result<Mailbox, ChannelError> {
    let mailbox = address.parse().ok();
    mailbox
        .filter(|_| address.len() <= ADDRESS_BYTES_MAX && !address.contains(char::is_control))
        .ok_or_else(|| ChannelError::Address(address.chars().take(80).collect()))
}

fn validate(channel: &NotificationChannel) -> Result<(), ChannelError> {
    let name = &channel.name;
    let is_allowed = |c: char| c.is_alphanumeric() || " .-_".contains(c);
    if !(1..=NAME_BYTES_MAX).contains(&name.len())
        || name.trim() != name
        || !name.chars().all(is_allowed)
    {
        return Err(ChannelError::Name);
    }

    match (&channel.email, channel.kind == ChannelKind::Email) {
        (Some(email), true) if channel.url.is_empty() => validate_email(email, channel.has_secret),
        (None, false) => parse_url(&channel.url).map(drop),
        _ => Err(ChannelError::Mismatch),
    }
}

fn validate_email(email: &EmailSettings, has_password: bool) -> Result<(), ChannelError> {
    if ServerName::try_from(email.host.as_str()).is_err() || email.port == 0 {
        return Err(ChannelError::SmtpServer);
    }

    parse_mailbox(&email.from)?;
    if !(1..=RECIPIENTS_MAX).contains(&email.to.len()) {
        return Err(ChannelError::Recipients);
    }
    for recipient in &email.to {
        parse_mailbox(recipient)?;
    }

    if email.user.len() > ADDRESS_BYTES_MAX || email.user.contains(char::is_control) {
        return Err(ChannelError::Secret);
    }
    if email.user.is_empty() == has_password {
        return Err(ChannelError::Login);
    }

    let address = email.host.parse::<IpAddr>();
    let is_loopback = email.host == "localhost" || address.is_ok_and(|ip| ip.is_loopback());
    if has_password && email.security == SmtpSecurity::None && !is_loopback {
        return Err(ChannelError::UnencryptedLogin);
    }

    Ok(())
}

fn validate_secret(kind: ChannelKind, secret: Option<&Secret>) -> Result<(), ChannelError> {
    let secret = secret.map_or("", |secret| &secret.0);
    let is_allowed = |c: char| match kind {
        ChannelKind::Email => !c.is_control(),
        _ => c.is_ascii_graphic(),
    };

    if secret.len() <= SECRET_BYTES_MAX && secret.chars().all(is_allowed) {
        Ok(())
    } else {
        Err(ChannelError::Secret)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(kind: ChannelKind, url: &str, token: Option<&str>) -> SaveChannelRequest {
        SaveChannelRequest {
            name: "ops".into(),
            kind,
            url: Some(Secret(url.into())),
            secret: token.map(|token| Secret(token.into())),
            ..SaveChannelRequest::default()
        }
    }

    #[test]
    fn credentials_stay_out_of_the_channel_list() {
        for (kind, url, token) in [
            (ChannelKind::Slack, "https://a.example/s3cret", None),
            (ChannelKind::Ntfy, "https://a.example/s3cret", None),
            (ChannelKind::Webhook, "https://a.example/hooks/s3cret", None),
            (ChannelKind::Webhook, "https://a.example/?key=s3cret", None),
            (
                ChannelKind::Webhook,
                "https://a.example/hook",
                Some("s3cret"),
            ),
        ] {
            let mut channels = Channels::default();
            channels
                .save(request(kind, url, token), true)
                .expect("the channel is valid");
            let (list, secrets) = (channels.channels_setting(), channels.secrets_setting());
            assert!(
                !format!("{list:?} {channels:?}").contains("s3cret"),
                "{url}"
            );

            let parsed =
                Channels::parse(list.as_deref(), secrets.as_deref()).expect("the settings parse");
            let target = parsed.target("ops").expect("the channel exists");
            assert_eq!(target.url.0, url);
            assert_eq!(target.secret.map(|secret| secret.0).as_deref(), token);
        }

        let mut channels = Channels::default();
        let plain = request(ChannelKind::Webhook, "http://[::1]:80/hook", None);
        channels.save(plain, false).expect("the channel is valid");
        assert_eq!(channels.secrets_setting(), None);
    }

    #[test]
    fn token_is_never_sent_to_another_server() {
        let mut channels = Channels::default();
        let first = request(ChannelKind::Webhook, "https://a.example/1", Some("token"));
        channels.save(first, false).expect("the channel is valid");
        let edit = |url| SaveChannelRequest {
            replace: true,
            ..request(ChannelKind::Webhook, url, None)
        };

        for url in [
            "https://b.example/1",
            "http://a.example/1",
            "https://a.example:444/1",
        ] {
            assert_eq!(
                channels.save(edit(url), false),
                Err(ChannelError::ServerChanged)
            );
        }
        channels
            .save(edit("https://a.example/2"), false)
            .expect("the server is the same");
        assert!(
            channels
                .target("ops")
                .expect("the channel exists")
                .secret
                .is_some()
        );

        // The list can also be changed as a setting.
        let list = channels
            .channels_setting()
            .expect("the channel exists")
            .replace("a.example", "b.example");
        let moved = Channels::parse(Some(&list), channels.secrets_setting().as_deref())
            .expect("the settings parse");
        assert_eq!(
            moved.target("ops"),
            Err(ChannelError::CredentialsUnavailable)
        );
    }

    #[test]
    fn rejects_invalid_urls() {
        for url in [
            "",
            "a.example",
            "file:///etc",
            "http://u:p@a.example",
            "http://a.example:99999",
            "http:///x",
            "http://a b",
        ] {
            let saved = Channels::default().save(request(ChannelKind::Webhook, url, None), false);
            assert!(matches!(saved, Err(ChannelError::Url(_))), "{url}");
        }
    }
}
