//! One order with `rustls-acme`, and its errors in plain words.

use std::sync::Arc;

use futures_util::StreamExt as _;
use rustls::{ClientConfig, RootCertStore};
use rustls_acme::acme::{AcmeError, Directory, Identifier, Problem};
use rustls_acme::{AcmeConfig, EventError, EventOk, OrderError};

use super::AcmeOptions;
use super::resolver::AcmeResolver;
use super::store::AcmeStore;
use crate::certificates_from_pem;
use crate::crypto_provider::provider;
use crate::secret_files::SecretFileError;

/// Orders a certificate and stores it. Returns what to do about an error.
pub(super) async fn order(
    options: &AcmeOptions,
    store: &AcmeStore,
    resolver: &AcmeResolver,
) -> Result<(), String> {
    let client_config = client_config(options.directory_ca_pem.as_deref())?;
    let url = &options.directory_url;

    // The errors of an order do not tell a CA that refuses from one that cannot be reached.
    let reached = Directory::discover(&client_config, url).await;
    reached.map_err(|error| {
        format!(
            "the CA cannot be reached at {url}: check that this machine can connect to it, and set \
             console-acme-ca-file if the CA is your own ({error})"
        )
    })?;

    // Used for one order only. It would begin the next one after seconds.
    let mut state = AcmeConfig::new_with_client_config(&options.names, client_config)
        .directory(url)
        .contact(&options.contacts)
        .cache(store.clone())
        .state();
    resolver.set_challenges(state.resolver());

    while let Some(event) = state.next().await {
        let event = event.map_err(|error| describe(&error, store))?;
        if matches!(event, EventOk::CertCacheStore) {
            break;
        }
    }

    Ok(())
}

/// Returns the TLS configuration for connections to the CA, with the given roots or those of the system.
fn client_config(ca_pem: Option<&[u8]>) -> Result<Arc<ClientConfig>, String> {
    let roots = match ca_pem {
        Some(pem) => certificates_from_pem(pem).map_err(|error| error.to_string())?,
        None => rustls_native_certs::load_native_certs().certs,
    };
    let mut store = RootCertStore::empty();
    store.add_parsable_certificates(roots);

    if store.is_empty() {
        return Err(
            "there are no root certificates to verify the CA's address with: apt-get install \
                    ca-certificates, or set console-acme-ca-file"
                .to_owned(),
        );
    }

    let config = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(|error| error.to_string())?;
    let config = config.with_root_certificates(store).with_no_client_auth();
    Ok(Arc::new(config))
}

fn describe(error: &EventError<SecretFileError, SecretFileError>, store: &AcmeStore) -> String {
    match error {
        EventError::AccountCacheLoad(error)
        | EventError::AccountCacheStore(error)
        | EventError::CertCacheStore(error) => error.to_string(),
        EventError::Order(OrderError::BadAuth(auth)) => {
            let Identifier::Dns(name) = &auth.identifier;
            let mut problems = auth
                .challenges
                .iter()
                .filter_map(|tried| tried.error.as_ref());
            let detail = problems.find_map(|problem| problem.detail.as_deref());
            describe_validation(name, detail.unwrap_or("nothing more"))
        }
        EventError::Order(OrderError::TooManyAttemptsAuth(name)) => {
            describe_validation(name, "it is not finished yet")
        }
        EventError::Order(OrderError::Acme(AcmeError::KeyRejected(_))) => {
            store.describe_damaged_account()
        }
        other => {
            let text = other.to_string();
            format!("the CA refused: {}", explanation(&text).unwrap_or(text))
        }
    }
}

/// Describes that the CA did not reach the console at a name.
fn describe_validation(name: &str, detail: &str) -> String {
    format!(
        "the CA could not validate {name}. It always connects to port 443 of {name}: check that the DNS record leads to \
         this console, and that the console's port is 443, or 443 is forwarded to it, and open in the firewall. The CA \
         says: {detail}"
    )
}

/// Returns the CA's explanation from an error that quotes its response, which the library offers in no other form.
fn explanation(error: &str) -> Option<String> {
    let quoted = error.get(error.find('"')?..=error.rfind('"')?)?;
    let response: String = serde_json::from_str(quoted).ok()?;
    serde_json::from_str::<Problem>(&response).ok()?.detail
}
