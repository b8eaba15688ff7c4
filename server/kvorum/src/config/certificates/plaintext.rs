//! Plaintext listeners, which must be permitted explicitly.

use crate::config::options;
use crate::config::parser::ConfigParser;
use crate::config::url::{ListenUrl, Scheme};

/// Rejects `http://` URLs without a permission. Metrics and health checks on loopback need none, as they contain no
/// keys.
pub(crate) fn check(
    reader: &mut ConfigParser,
    clients: &[ListenUrl],
    metrics: &[ListenUrl],
    console: &[ListenUrl],
) {
    let clients_may = reader.flag(options::CLIENT_ALLOW_PLAIN);
    let console_may = reader.flag(options::CONSOLE_ALLOW_PLAIN);
    let (Some(clients_may), Some(console_may)) = (clients_may, console_may) else {
        return;
    };

    if !clients_may && clients.iter().any(|url| url.scheme == Scheme::Http) {
        reader.add_error(
            options::LISTEN_CLIENT_URLS,
            "without TLS every key and password can be read on the network: use https://, or --client-allow-plain=true \
             on a network that nobody else can reach",
        );
    }

    let bare = |url: &ListenUrl| url.scheme == Scheme::Http && !url.address.ip().is_loopback();
    if !clients_may && metrics.iter().any(bare) {
        reader.add_error(
            options::LISTEN_METRICS_URLS,
            "http:// is for loopback: use https:// to be reached from other machines, or --client-allow-plain=true on \
             a network that nobody else can reach",
        );
    }

    if !console_may && console.iter().any(|url| url.scheme == Scheme::Http) {
        reader.add_error(
            options::LISTEN_CONSOLE_URL,
            "without TLS passwords and sessions can be read on the network: use https://, or --console-allow-plain=true",
        );
    }
}
