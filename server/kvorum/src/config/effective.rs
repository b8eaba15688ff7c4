//! Settings in force, for the console: the value of each setting with its source.

use std::fmt::Display;

use kvorum_console_api::SettingReport;

use super::logging::LogFormat;
use super::options::{self, ConfigOption, KEYS};
use super::settings::{ClientAddress, Config};
use super::sources::ConfigSource;
use super::units;

/// Settings that members need not agree on: names, addresses and files of their own, and what only their first start
/// reads.
const OWN: [&str; 18] = [
    options::DATA_DIR,
    options::NAME,
    options::ADVERTISE,
    options::LISTEN_CLIENT_URLS,
    options::ADVERTISE_CLIENT_URLS,
    options::LISTEN_METRICS_URLS,
    options::LISTEN_CONSOLE_URL,
    options::CONSOLE_ACME_NAMES,
    options::CERT_FILE,
    options::KEY_FILE,
    options::LISTEN_PEER_URLS,
    options::INITIAL_ADVERTISE_PEER_URLS,
    options::PEER_CERT_FILE,
    options::PEER_KEY_FILE,
    options::PEER_CLIENT_CERT_FILE,
    options::PEER_CLIENT_KEY_FILE,
    options::INITIAL_CLUSTER,
    options::INITIAL_CLUSTER_STATE,
];

impl Config {
    /// Returns all settings as this process uses them. They contain no secrets: keys are given as files, of which only
    /// the names are returned.
    pub(crate) fn in_force(&self) -> Vec<SettingReport> {
        KEYS.iter().map(|option| self.report(option)).collect()
    }

    fn report(&self, option: &ConfigOption) -> SettingReport {
        let given = self.given.get(option.name);
        let given = given.filter(|given| given.source != ConfigSource::Default);
        let default = option.default.map(|text| comparable(option, text));
        let value = match given {
            Some(given) => Some(comparable(option, &given.value)),
            None => self.derived(option.name).or_else(|| default.clone()),
        };

        let source = match given {
            Some(given) => given.source.to_string(),
            None if value == default => ConfigSource::Default.to_string(),
            None => "derived".to_owned(),
        };

        SettingReport {
            name: option.name.to_owned(),
            help: option.help.to_owned(),
            value,
            default,
            source,
            is_set: given.is_some(),
            is_own: OWN.contains(&option.name),
        }
    }

    /// Returns the value of a setting that nobody has set, if it follows from other settings or from the machine.
    fn derived(&self, name: &str) -> Option<String> {
        let clients = self.listen.clients.iter().copied();
        let value = match name {
            options::NAME => self.name.clone(),
            options::LISTEN_CLIENT_URLS => list(clients.flat_map(ClientAddress::urls)),
            options::ADVERTISE_CLIENT_URLS => list(&self.advertise_client_urls),
            options::LISTEN_PEER_URLS => list(&self.listen.peers),
            options::INITIAL_ADVERTISE_PEER_URLS => list(&self.peers.advertise),
            options::CLIENT_CERT_AUTH => self.trust.client_cert_auth.to_string(),
            options::IO_THREADS => self.io_threads.to_string(),
            options::LOG_LEVEL => self.logging.level.as_str().to_ascii_lowercase(),
            options::LOG_FORMAT => match self.logging.format {
                LogFormat::Json => "json".to_owned(),
                LogFormat::Text => "text".to_owned(),
            },
            options::WELCOME => self.logging.welcome.to_string(),
            _ => return None,
        };
        (!value.is_empty()).then_some(value)
    }
}

fn list(items: impl IntoIterator<Item: Display>) -> String {
    let items: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    items.join(",")
}

/// Returns a value as it is compared and shown: sizes in their largest unit, and URLs without a password.
fn comparable(option: &ConfigOption, value: &str) -> String {
    if option.value == "BYTES"
        && let Ok(bytes) = units::bytes(value)
    {
        return units::show_bytes(bytes);
    }

    let hidden = value.split_once("://").and_then(|(scheme, rest)| {
        let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let (_, host) = authority.rsplit_once('@')?;
        Some(format!("{scheme}://…@{host}{path}"))
    });
    hidden.unwrap_or_else(|| value.to_owned())
}
