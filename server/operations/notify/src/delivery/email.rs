//! Delivery by SMTP, with the meaning that RFC 5321 gives to replies and silence.

use std::io;
use std::net::SocketAddr;
use std::time::{Duration, SystemTime};

use kvorum_admin_api::Secret;
use kvorum_admin_api::notifications::{EmailSettings, SmtpSecurity};
use lettre::message::header::ContentType;
use lettre::transport::smtp::Error as SmtpError;
use lettre::transport::smtp::authentication::{Credentials, DEFAULT_MECHANISMS};
use lettre::transport::smtp::client::{AsyncSmtpConnection, CertificateStore, TlsParameters};
use lettre::transport::smtp::commands::{Data, Mail, Rcpt};
use lettre::transport::smtp::extension::{ClientId, Extension, MailBodyParameter, MailParameter};
use tokio::time::timeout;

use super::message::Message;
use super::{DeliveryError, TIMEOUT};
use crate::channels::parse_mailbox;

/// Time for the greeting and for each reply. (Section 4.5.3.2)
const REPLY_TIMEOUT: Duration = Duration::from_mins(5);
/// Time for the reply to the message. The server may be delivering it already, so giving up sends it twice.
const MESSAGE_TIMEOUT: Duration = Duration::from_mins(10);
/// The message is already accepted when the connection is closed.
const QUIT_TIMEOUT: Duration = Duration::from_secs(2);

/// A login or STARTTLS is required, which concerns the channel and not the message. (RFC 4954, section 6)
const LOGIN_REQUIRED: u16 = 530;
/// In reply to a recipient, this is to be treated as temporary. (Section 4.5.3.1.10)
const MAILBOX_FULL: u16 = 552;
/// The server is closing the connection.
const CLOSING: u16 = 421;

/// Sends the message to `recipients`, or to all if that is empty.
pub(super) async fn send(
    settings: &EmailSettings,
    password: Option<&Secret>,
    message: Message<'_>,
    recipients: &[String],
) -> Result<(), DeliveryError> {
    let (email, domain) = compose(settings, message)?;
    let mut session = Session::open(settings, &ClientId::Domain(domain)).await?;
    if let Some(password) = password {
        session.log_in(&settings.user, password).await?;
    }

    let result = session.transact(&email, recipients).await;
    tokio::spawn(async move { timeout(QUIT_TIMEOUT, session.connection.quit()).await });
    result
}

/// Connection to a server that has greeted.
struct Session {
    connection: AsyncSmtpConnection,
    server: String,
}

impl Session {
    /// Connects to the first address of the server that is ready for mail.
    async fn open(settings: &EmailSettings, hello: &ClientId) -> Result<Self, DeliveryError> {
        let server = format!("{}:{}", settings.host, settings.port);
        let tls = match settings.security {
            SmtpSecurity::None => None,
            _ => Some(tls_parameters(&settings.host).await?),
        };

        let connecting = async {
            let addresses = kvorum_net::resolve(&settings.host, settings.port).await?;
            let attempt = |address| greet(address, hello, settings.security, tls.clone());
            kvorum_net::first_success(addresses.into_iter().map(attempt).collect()).await
        };
        match reply(&server, REPLY_TIMEOUT, connecting).await? {
            Ok(connection) => Ok(Self { connection, server }),
            Err(error) => Err(unavailable(&server, error)),
        }
    }

    async fn log_in(&mut self, user: &str, password: &Secret) -> Result<(), DeliveryError> {
        let credentials = Credentials::new(user.to_owned(), password.0.clone());
        let login = self.connection.auth(DEFAULT_MECHANISMS, &credentials);
        let Err(error) = reply(&self.server, REPLY_TIMEOUT, login).await? else {
            return Ok(());
        };

        // The text of the reply may quote the credentials.
        let reason = match error.status() {
            Some(code) if error.is_permanent() => {
                return Err(DeliveryError::SmtpLogin(code.to_string()));
            }
            Some(code) => format!("the login is temporarily unavailable, with code {code}"),
            None if error.is_client() => "neither a PLAIN nor a LOGIN login is offered".to_owned(),
            None => "the connection failed during the login".to_owned(),
        };
        Err(unavailable(&self.server, reason))
    }

    /// Sends the email to each recipient that the server accepts. lettre's own `send` ends at the first that it does not.
    async fn transact(
        &mut self,
        email: &lettre::Message,
        recipients: &[String],
    ) -> Result<(), DeliveryError> {
        let (envelope, content) = (email.envelope(), email.formatted());
        let mail = Mail::new(envelope.from().cloned(), self.parameters(&content));
        self.require(mail).await?;

        let is_first_attempt = recipients.is_empty();
        let (mut accepted, mut reasons, mut deferred) = (0, Vec::new(), Vec::new());
        for address in envelope.to() {
            if !is_first_attempt && !recipients.contains(&address.to_string()) {
                continue;
            }

            let command = (self.connection).command(Rcpt::new(address.clone(), Vec::new()));
            let Err(error) = reply(&self.server, REPLY_TIMEOUT, command).await? else {
                accepted += 1;
                continue;
            };
            match error.status().map(u16::from) {
                None | Some(CLOSING | LOGIN_REQUIRED) => return Err(self.classify(&error)),
                Some(..500 | MAILBOX_FULL) => deferred.push(address.to_string()),
                Some(_) => {}
            }
            reasons.push(format!("{address}: {error}"));
        }

        let reason = reasons.join("; ");
        if accepted > 0 {
            self.require(Data).await?;
            let sending = self.connection.message(&content);
            let sent = reply(&self.server, MESSAGE_TIMEOUT, sending).await?;
            sent.map_err(|error| self.classify(&error))?;
        } else if is_first_attempt && deferred.is_empty() {
            let server = self.server.clone();
            return Err(DeliveryError::SmtpRejected { server, reason });
        } else if is_first_attempt {
            return Err(unavailable(&self.server, reason));
        }

        if reasons.is_empty() {
            return Ok(());
        }
        Err(DeliveryError::SmtpRecipients { reason, deferred })
    }

    /// Returns the extensions that the content needs, as far as the server has them. Only an address can be other than ASCII.
    fn parameters(&self, content: &[u8]) -> Vec<MailParameter> {
        let eight_bit = MailParameter::Body(MailBodyParameter::EightBitMime);
        let extensions = [
            (Extension::SmtpUtfEight, MailParameter::SmtpUtfEight),
            (Extension::EightBitMime, eight_bit),
        ];

        let server = self.connection.server_info();
        (extensions.into_iter())
            .filter(|(extension, _)| !content.is_ascii() && server.supports_feature(*extension))
            .map(|(_, parameter)| parameter)
            .collect()
    }

    /// Sends a command that must succeed.
    async fn require(&mut self, command: impl std::fmt::Display) -> Result<(), DeliveryError> {
        let sending = self.connection.command(command);
        let result = reply(&self.server, REPLY_TIMEOUT, sending).await?;
        result.map(drop).map_err(|error| self.classify(&error))
    }

    /// A permanent error must not be repeated. (Section 4.2.5)
    fn classify(&self, error: &SmtpError) -> DeliveryError {
        if error.is_permanent() && error.status().map(u16::from) != Some(LOGIN_REQUIRED) {
            return DeliveryError::SmtpRejected {
                server: self.server.clone(),
                reason: error.to_string(),
            };
        }
        unavailable(&self.server, error)
    }
}

/// Connects to one address, and sets up the encryption.
async fn greet(
    address: SocketAddr,
    hello: &ClientId,
    security: SmtpSecurity,
    tls: Option<TlsParameters>,
) -> io::Result<AsyncSmtpConnection> {
    let (implicit_tls, starttls) = match security {
        SmtpSecurity::Tls => (tls, None),
        SmtpSecurity::Starttls | SmtpSecurity::None => (None, tls),
    };
    let mut connection =
        AsyncSmtpConnection::connect_tokio1(address, Some(TIMEOUT), hello, implicit_tls, None)
            .await
            .map_err(io::Error::other)?;

    if let Some(tls) = starttls {
        if !connection.can_starttls() {
            let reason = "STARTTLS is not offered; check the port and the encryption";
            return Err(io::Error::other(reason));
        }
        let upgrade = connection.starttls(tls, hello).await;
        upgrade.map_err(io::Error::other)?;
    }
    Ok(connection)
}

async fn reply<T>(
    server: &str,
    time_limit: Duration,
    step: impl Future<Output = T>,
) -> Result<T, DeliveryError> {
    let minutes = time_limit.as_secs() / 60;
    let result = timeout(time_limit, step).await;
    result.map_err(|_| unavailable(server, format!("no reply within {minutes} minutes")))
}

fn unavailable(server: &str, reason: impl std::fmt::Display) -> DeliveryError {
    DeliveryError::Smtp {
        server: server.to_owned(),
        reason: reason.to_string(),
    }
}

/// Returns the email, and the domain of its sender.
fn compose(
    settings: &EmailSettings,
    message: Message<'_>,
) -> Result<(lettre::Message, String), DeliveryError> {
    let from = parse_mailbox(&settings.from)?;
    let domain = from.email.domain().to_owned();
    let created = SystemTime::UNIX_EPOCH + Duration::from_millis(message.notification.unix_ms);

    let mut email = lettre::Message::builder()
        .from(from)
        .subject(message.title())
        .date(created)
        .message_id(Some(format!("<{}@{domain}>", message.notification.id)))
        .header(ContentType::TEXT_PLAIN);
    for recipient in &settings.to {
        email = email.to(parse_mailbox(recipient)?);
    }

    let email = email.body(message.text()).map_err(DeliveryError::prepare)?;
    Ok((email, domain))
}

async fn tls_parameters(host: &str) -> Result<TlsParameters, DeliveryError> {
    let builder = TlsParameters::builder(host.to_owned());
    let built = tokio::task::spawn_blocking(move || {
        let store = if rustls_native_certs::load_native_certs().certs.is_empty() {
            CertificateStore::WebpkiRoots
        } else {
            CertificateStore::Default
        };
        builder.certificate_store(store).build()
    });

    let built = built.await.map_err(DeliveryError::prepare)?;
    built.map_err(DeliveryError::prepare)
}
