//! Plaintext listeners, which must be permitted explicitly.

use kvorum_settings as catalog;

use crate::config::parser::ConfigParser;
use crate::config::url::{ListenUrl, Scheme};

/// Rejects `http://` URLs unless they are explicitly allowed. Metrics and health checks on loopback are exempt, because
/// they expose no keys.
pub(crate) fn check(
    parser: &mut ConfigParser,
    clients: &[ListenUrl],
    metrics: &[ListenUrl],
    console: &[ListenUrl],
) {
    let clients_allowed = parser.flag(catalog::CLIENT_ALLOW_PLAINTEXT);
    let console_allowed = parser.flag(catalog::CONSOLE_ALLOW_PLAINTEXT);
    let (Some(clients_allowed), Some(console_allowed)) = (clients_allowed, console_allowed) else {
        return;
    };

    if !clients_allowed && clients.iter().any(|url| url.scheme == Scheme::Http) {
        parser.add_error(
            catalog::LISTEN_CLIENT_URLS,
            "without TLS, keys and passwords are exposed on the network; use https://, or \
             --client-allow-plaintext=true on a trusted network",
        );
    }

    let is_exposed =
        |url: &ListenUrl| url.scheme == Scheme::Http && !url.address.ip().is_loopback();
    if !clients_allowed && metrics.iter().any(is_exposed) {
        parser.add_error(
            catalog::LISTEN_METRICS_URLS,
            "http:// is only allowed on loopback; use https://, or --client-allow-plaintext=true on a trusted network",
        );
    }

    if !console_allowed && console.iter().any(|url| url.scheme == Scheme::Http) {
        parser.add_error(
            catalog::LISTEN_CONSOLE_URL,
            "without TLS, passwords and sessions are exposed on the network; use https://, or --console-allow-plaintext=true",
        );
    }
}
