//! Delivery by SMTP.

use std::time::{Duration, SystemTime};

use kvorum_admin_api::Secret;
use kvorum_admin_api::notifications::{EmailSettings, SmtpSecurity};
use lettre::message::header::ContentType;
use lettre::transport::smtp::Error as SmtpError;
use lettre::transport::smtp::authentication::{Credentials, DEFAULT_MECHANISMS};
use lettre::transport::smtp::client::{AsyncSmtpConnection, CertificateStore, TlsParameters};
use lettre::transport::smtp::extension::ClientId;

use super::DeliveryError;
use super::message::Message;
use crate::channels::parse_mailbox;

/// The message is already accepted when the connection is closed.
const QUIT_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) async fn send(
    settings: &EmailSettings,
    password: Option<&Secret>,
    message: Message<'_>,
) -> Result<(), DeliveryError> {
    let (email, domain) = compose(settings, message)?;
    let hello = ClientId::Domain(domain);
    let smtp_error = |reason: String| DeliveryError::Smtp {
        server: format!("{}:{}", settings.host, settings.port),
        reason,
    };
    let failed = |error: SmtpError| smtp_error(error.to_string());

    let (implicit_tls, starttls) = match settings.security {
        SmtpSecurity::Tls => (Some(tls_parameters(&settings.host).await?), None),
        SmtpSecurity::Starttls => (None, Some(tls_parameters(&settings.host).await?)),
        SmtpSecurity::None => (None, None),
    };
    let addresses = kvorum_net::resolve(&settings.host, settings.port)
        .await
        .map_err(|error| smtp_error(error.to_string()))?;

    let mut connection =
        AsyncSmtpConnection::connect_tokio1(&addresses[..], None, &hello, implicit_tls, None)
            .await
            .map_err(failed)?;
    if let Some(tls) = starttls {
        if !connection.can_starttls() {
            return Err(smtp_error(
                "STARTTLS is not offered; check the port and the encryption".into(),
            ));
        }
        connection.starttls(tls, &hello).await.map_err(failed)?;
    }

    if let Some(password) = password {
        let credentials = Credentials::new(settings.user.clone(), password.0.clone());
        let login = connection.auth(DEFAULT_MECHANISMS, &credentials).await;

        // The text of the reply may quote the credentials.
        login.map_err(|error| match error.status() {
            Some(code) => DeliveryError::SmtpLogin(code.to_string()),
            None if error.is_client() => {
                smtp_error("neither a PLAIN nor a LOGIN login is offered".into())
            }
            None => smtp_error("the connection failed during the login".into()),
        })?;
    }

    let sent = connection.send(email.envelope(), &email.formatted()).await;
    sent.map_err(failed)?;
    tokio::spawn(async move { tokio::time::timeout(QUIT_TIMEOUT, connection.quit()).await });
    Ok(())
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
