//! Runs a single order with `rustls-acme` and translates its errors.

use futures_util::StreamExt as _;
use rustls_acme::acme::{AcmeError as ProtocolError, Directory, Identifier, Problem};
use rustls_acme::{AcmeConfig, EventError, EventOk, OrderError};

use super::AcmeOptions;
use super::error::AcmeError;
use super::resolver::AcmeResolver;
use super::store::AcmeStore;
use crate::secret_files::SecretFileError;

/// Orders a certificate and stores it.
pub(super) async fn order(
    options: &AcmeOptions,
    store: &AcmeStore,
    resolver: &AcmeResolver,
) -> Result<(), AcmeError> {
    let client_config = kvorum_net::tls_config(options.directory_ca_pem.as_deref())?;
    let url = &options.directory_url;

    // Connect first, because the errors of an order do not distinguish a rejection from an unreachable CA.
    Directory::discover(&client_config, url)
        .await
        .map_err(|error| AcmeError::Connect {
            url: url.clone(),
            error: Box::new(error),
        })?;

    // Dropped after one order, because the library would retry within seconds.
    let mut state = AcmeConfig::new_with_client_config(&options.names, client_config)
        .directory(url)
        .contact(&options.contacts)
        .cache(store.clone())
        .state();
    resolver.set_challenges(state.resolver());

    while let Some(event) = state.next().await {
        let event = event.map_err(|error| convert_error(error, store))?;
        if matches!(event, EventOk::CertCacheStore) {
            break;
        }
    }

    Ok(())
}

fn convert_error(
    error: EventError<SecretFileError, SecretFileError>,
    store: &AcmeStore,
) -> AcmeError {
    match error {
        EventError::AccountCacheLoad(error)
        | EventError::AccountCacheStore(error)
        | EventError::CertCacheStore(error) => error.into(),
        EventError::Order(OrderError::BadAuth(auth)) => {
            let Identifier::Dns(name) = &auth.identifier;
            let mut problems = auth
                .challenges
                .iter()
                .filter_map(|challenge| challenge.error.as_ref());
            let detail = problems.find_map(|problem| problem.detail.as_deref());
            AcmeError::Validation {
                name: name.clone(),
                detail: detail.unwrap_or("no details").to_owned(),
            }
        }
        EventError::Order(OrderError::TooManyAttemptsAuth(name)) => AcmeError::Validation {
            name,
            detail: "validation is still pending".to_owned(),
        },
        EventError::Order(OrderError::Acme(ProtocolError::KeyRejected(_))) => {
            AcmeError::CorruptAccountKey(store.account_path().to_string_lossy().into_owned())
        }
        other => {
            let text = other.to_string();
            AcmeError::Rejected(problem_detail(&text).unwrap_or(text))
        }
    }
}

/// Extracts the CA's problem detail from an error message. The library exposes the response in no other form.
fn problem_detail(error: &str) -> Option<String> {
    let quoted = error.get(error.find('"')?..=error.rfind('"')?)?;
    let response: String = serde_json::from_str(quoted).ok()?;
    serde_json::from_str::<Problem>(&response).ok()?.detail
}
