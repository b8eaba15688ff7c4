//! The console's TLS certificate and its verification of admin certificates.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use kvorum_admin_api::health::{CheckName, CheckSeverity};
use kvorum_member::MemberHandle;
use kvorum_pki::acme::{ACME_TLS_ALPN_NAME, AcmeManager, AcmeResolver, AcmeStatus};
use kvorum_pki::{PkiError, ReloadableTls, text_file, tls};
use kvorum_telemetry::Condition;
use kvorum_trust::{CertificateManager, ClientCertAuthenticator};
use kvorum_types::Timestamp;
use kvorum_v3rpc::ListenerTls;
use rustls::ServerConfig;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::certificate_names::certificate_names;
use crate::config::{HostSettings, InvalidValue};
use crate::exit::{ProcessExit, system_error};
use crate::listeners::AdvertisedUrls;

const PROTOCOL: &[u8] = b"http/1.1";

const PUBLIC_RENEWAL_FAILING: Condition = Condition::new(
    CheckName::CertificateRenewal,
    CheckSeverity::Warning,
    "Public certificate not renewed",
)
.with_link("View certificates", "/certificates");
/// With more time left than this, a failed order is the CA's passing trouble.
const PUBLIC_WARNING_TIME: Duration = Duration::from_hours(14 * 24);

/// Certificate of an `https://` console.
pub(crate) struct ConsoleCertificate {
    live: ReloadableTls,
    pub(super) names: Vec<String>,
    /// Verifier of administrator certificates, if the cluster has a CA.
    pub(super) trust: Option<ClientCertAuthenticator>,
}

impl ConsoleCertificate {
    /// Returns the certificate: from the configured files, or else from the cluster CA. `None` for a plaintext
    /// console.
    pub(crate) fn new(
        settings: &HostSettings,
        urls: &AdvertisedUrls,
        certificates: Option<&CertificateManager>,
    ) -> Result<Option<Self>, ProcessExit> {
        if !super::uses_tls(settings) {
            return Ok(None);
        }

        if let (Some(config), Some(files)) = (&settings.tls, &settings.tls_files) {
            let config = Self::config(settings, config)
                .map_err(|error| system_error("configure TLS for the console", &error))?;
            return Ok(Some(Self {
                live: ReloadableTls::new(config),
                names: names_in(&files.cert),
                trust: None,
            }));
        }

        match certificates {
            Some(certificates) => Ok(Some(Self {
                live: certificates.listeners.console.clone(),
                names: certificate_names(settings, urls),
                trust: Some(certificates.listeners.authenticator.clone()),
            })),
            None => Err(system_error(
                "configure TLS for the console",
                &"no certificate available",
            )),
        }
    }

    /// Builds the console's TLS configuration with the client listeners' certificate.
    pub(crate) fn config(
        settings: &HostSettings,
        clients: &ServerConfig,
    ) -> Result<Arc<ServerConfig>, PkiError> {
        let resolver = Arc::clone(&clients.cert_resolver);
        tls::console_server_config(&settings.tls_policy, resolver, None, &[PROTOCOL]).map(Arc::new)
    }

    /// Returns the reloadable configuration if the certificate comes from files.
    pub(crate) fn reloadable(&self) -> Option<ReloadableTls> {
        self.trust.is_none().then(|| self.live.clone())
    }

    /// Returns the TLS configuration of the listener, which always has the current certificate.
    pub(super) fn tls(&self, public: Option<&PublicCertificate>) -> ListenerTls {
        let mut own = self.live.subscribe();
        let Some(resolver) = public.map(|public| Arc::clone(&public.resolver)) else {
            return own;
        };

        let with_public = move |own: &ServerConfig| {
            let mut config = own.clone();
            config.cert_resolver = resolver.clone();
            config.alpn_protocols.push(ACME_TLS_ALPN_NAME.to_vec());
            Arc::new(config)
        };
        let current = with_public(&own.borrow_and_update());
        let configs = ReloadableTls::new(current);
        let tls = configs.subscribe();
        tokio::spawn(async move {
            while own.changed().await.is_ok() {
                let current = with_public(&own.borrow_and_update());
                configs.send_replace(current);
            }
        });
        tls
    }
}

/// ACME certificate for the console's public names. It is renewed in the background until this is dropped.
pub(super) struct PublicCertificate {
    resolver: Arc<AcmeResolver>,
    pub(super) status: watch::Receiver<AcmeStatus>,
    _renewal: JoinSet<()>,
}

impl PublicCertificate {
    /// Starts the renewal if public names are configured. For other names, the console keeps its own certificate.
    pub(super) fn start(
        settings: &HostSettings,
        own: Option<&ConsoleCertificate>,
        member: &MemberHandle,
    ) -> Option<Self> {
        let options = settings.console_acme.clone()?;
        let own = own?;
        let acme = AcmeManager::new(options, own.live.clone());
        let (resolver, status) = (acme.resolver(), acme.status());

        let mut renewal = JoinSet::new();
        renewal.spawn(report_renewal(status.clone(), member.clone()));
        renewal.spawn(acme.run());
        Some(Self {
            resolver,
            status,
            _renewal: renewal,
        })
    }
}

/// Keeps the health check of the public certificate current. The status changes with each attempt.
async fn report_renewal(mut status: watch::Receiver<AcmeStatus>, member: MemberHandle) {
    loop {
        let detail = describe_failing_renewal(&status.borrow_and_update(), Timestamp::now());
        member.local_checks().set(PUBLIC_RENEWAL_FAILING, detail);
        if status.changed().await.is_err() {
            return;
        }
    }
}

fn describe_failing_renewal(status: &AcmeStatus, now: Timestamp) -> Option<String> {
    let names = status.names.join(", ");
    let state = match status.not_after {
        _ if status.failures == 0 => return None,
        Some(end) if end.since(now) > PUBLIC_WARNING_TIME => return None,
        Some(end) => format!("The console's certificate for {names} is valid until {end}"),
        None => format!("The console has no certificate for {names}"),
    };

    let cause = (status.last_error.as_ref()).map_or(String::new(), |error| format!(": {error}"));
    Some(format!("{state}, and ordering one has failed{cause}."))
}

/// Returns the subject alternative names in an already validated certificate file.
fn names_in(path: &Path) -> Vec<String> {
    let names = text_file::read(path)
        .map_err(InvalidValue::new)
        .and_then(|pem| crate::config::names_in(&pem));
    names.unwrap_or_else(|error| {
        tracing::warn!(%error, path = %path.display(), "failed to read the console certificate's names");
        Vec::new()
    })
}
