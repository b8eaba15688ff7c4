//! Effective settings for the console: each setting's value and source.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::Path;

use kvorum_admin::OTHER_FILES;
use kvorum_admin_api::SettingReport;
use kvorum_admin_api::settings::LocalSetting;
use kvorum_notify::Channels;
use kvorum_settings::{self as catalog, SettingDefinition, SettingKind, host_settings};

use super::settings::HostSettings;
use super::sources::{ConfigSource, NOTIFICATIONS};
use super::units;
use super::url::ClientAddress;
use crate::logging::LogFormat;

impl HostSettings {
    /// Returns the effective value of every setting that is listed or set. No secrets are included: keys are configured
    /// as files, and only the paths are returned.
    pub fn effective(&self) -> Vec<SettingReport> {
        let is_set = |name| {
            let given = self.given.get(name);
            given.is_some_and(|given| {
                !matches!(
                    given.source,
                    ConfigSource::Default | ConfigSource::EtcdDefault
                )
            })
        };

        let shown = host_settings().filter(|option| !option.is_hidden || is_set(option.name));
        shown.map(|option| self.report(option)).collect()
    }

    /// Returns the cluster settings that a flag, a variable or the configuration file overrides on this member. The channels
    /// that are in effect at the site, if the member knows them, take the place of the file's.
    pub(crate) fn local_settings(
        &self,
        site_channels: Option<&Channels>,
    ) -> BTreeMap<String, LocalSetting> {
        let mut local = BTreeMap::new();
        for (name, given) in &self.given {
            let is_default = matches!(
                given.source,
                ConfigSource::Default | ConfigSource::EtcdDefault
            );
            if !is_default && catalog::cluster_setting(name).is_some() {
                let setting = LocalSetting {
                    value: given.value.clone(),
                    source: given.source.to_string(),
                };
                local.insert((*name).to_owned(), setting);
            }
        }

        let own_source = self
            .given
            .get(NOTIFICATIONS)
            .map(|given| given.source.to_string());
        let (channels, source) = match site_channels {
            Some(channels) if channels.list().is_empty() => (channels, None),
            Some(channels) => (
                channels,
                Some(own_source.unwrap_or_else(|| OTHER_FILES.to_owned())),
            ),
            None => (&self.channels.channels, own_source),
        };

        // Both are overridden, so that a declared channel never gets credentials that were stored for another.
        if let Some(source) = source {
            for (name, value, empty) in [
                (
                    catalog::NOTIFICATION_CHANNELS,
                    channels.channels_setting(),
                    "[]",
                ),
                (
                    catalog::NOTIFICATION_SECRETS,
                    channels.secrets_setting(),
                    "{}",
                ),
            ] {
                let setting = LocalSetting {
                    value: value.unwrap_or_else(|| empty.to_owned()),
                    source: source.clone(),
                };
                local.insert(name.to_owned(), setting);
            }
        }

        // The mode determines the unit of the retention, so both must come from the same place.
        let pair = [
            catalog::AUTO_COMPACTION_MODE,
            catalog::AUTO_COMPACTION_RETENTION,
        ];
        if let Some(first) = pair.iter().find_map(|name| local.get(*name)).cloned() {
            for option in pair.into_iter().filter_map(catalog::host_setting) {
                local
                    .entry(option.name.to_owned())
                    .or_insert_with(|| LocalSetting {
                        value: self.report(option).value.unwrap_or_default(),
                        source: first.source.clone(),
                    });
            }
        }

        local
    }

    /// Returns flags that reproduce the settings from this process's flags, variables and configuration file.
    pub fn explicit_flags(&self) -> super::Flags {
        let mut flags = Vec::new();
        for (name, given) in &self.given {
            let flag = match &given.source {
                ConfigSource::Flag(_) | ConfigSource::Variable(_) | ConfigSource::UserDefault => {
                    (*name, given.value.clone())
                }
                ConfigSource::File(path, _) => (catalog::CONFIG.name, path.display().to_string()),
                _ => continue,
            };
            if !flags.contains(&flag) {
                flags.push(flag);
            }
        }
        flags
    }

    /// Like [`explicit_flags`](Self::explicit_flags), but adds the name, address and console URL that the data directory has saved.
    pub fn flags_for_new_data_dir(&self) -> super::Flags {
        let all = self.given.iter();
        let saved = all.filter(|(_, given)| matches!(given.source, ConfigSource::Saved(_)));
        let mut flags = self.explicit_flags();
        flags.extend(saved.map(|(name, given)| (*name, given.value.clone())));
        flags
    }

    fn report(&self, option: &SettingDefinition) -> SettingReport {
        let given = self
            .given
            .get(option.name)
            .filter(|given| given.source != ConfigSource::Default);
        let default = option.default.map(|text| normalize(option, text));
        let value = match given {
            Some(given) => Some(normalize(option, &given.value)),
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
            is_per_member: option.is_per_member,
        }
    }

    /// Returns the value of an unset setting that is derived from other settings or from the host.
    fn derived(&self, name: &str) -> Option<String> {
        let clients = self.listen.clients.iter().copied();
        let value = match name {
            catalog::NAME => self.name.clone(),
            catalog::CLUSTER_NAME => self.cluster.chosen_token()?,
            catalog::LISTEN_CLIENT_URLS => list(clients.flat_map(ClientAddress::urls)),
            catalog::ADVERTISE_CLIENT_URLS => list(&self.advertise_client_urls),
            catalog::LISTEN_PEER_URLS => list(&self.listen.peers),
            catalog::INITIAL_ADVERTISE_PEER_URLS => list(&self.peers.advertise),
            catalog::CLIENT_CERT_AUTH => self.trust.client_cert_auth.to_string(),
            catalog::IO_THREADS => self.io_threads.to_string(),
            catalog::LOG_LEVEL => self.logging.level.as_str().to_ascii_lowercase(),
            catalog::LOG_FORMAT => match self.logging.format {
                LogFormat::Json => "json".to_owned(),
                LogFormat::Text => "text".to_owned(),
            },
            catalog::WELCOME => self.logging.welcome.to_string(),
            _ => return None,
        };
        (!value.is_empty()).then_some(value)
    }
}

fn list(items: impl IntoIterator<Item: Display>) -> String {
    let items: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    items.join(",")
}

/// Normalizes a value for display and comparison: sizes use their largest unit, and URL credentials are redacted.
fn normalize(option: &SettingDefinition, value: &str) -> String {
    if option.is_secret {
        return "(hidden)".to_owned();
    }
    // A member starts although this file is missing, so the value may be the secret itself.
    if option.name == catalog::BOOTSTRAP_SECRET_FILE {
        return kvorum_pki::redact::secret_path(Path::new(value));
    }
    if matches!(option.kind, SettingKind::Bytes(..))
        && let Ok(bytes) = units::bytes(value)
    {
        return units::show_bytes(bytes);
    }

    kvorum_pki::redact::message(value)
}
