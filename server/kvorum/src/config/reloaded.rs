//! Comparison of the settings of a running member with those that it has read again.

use super::options::{self, KEYS};
use super::settings::Config;

/// Settings whose files are read again. Whether there are such files at all is decided at the start.
const FILES: [&str; 10] = [
    options::CLIENT_CRL_FILE,
    options::PEER_CRL_FILE,
    options::PEER_CLIENT_CERT_FILE,
    options::PEER_CLIENT_KEY_FILE,
    options::CERT_FILE,
    options::KEY_FILE,
    options::TRUSTED_CA_FILE,
    options::PEER_CERT_FILE,
    options::PEER_KEY_FILE,
    options::PEER_TRUSTED_CA_FILE,
];

impl Config {
    /// Returns the names of settings that differ in `new` and take effect only with a restart.
    pub(crate) fn needs_restart(&self, new: &Self) -> Vec<&'static str> {
        let names = KEYS.iter().map(|key| key.name);
        names.filter(|name| !self.can_take(new, name)).collect()
    }

    /// Takes the values of `new` that need no restart.
    pub(crate) fn take_reloaded(&mut self, new: &Self) {
        self.logging.level = new.logging.level;
        for name in FILES.into_iter().chain([options::LOG_LEVEL]) {
            if self.can_take(new, name) {
                match new.given.get(name) {
                    Some(given) => drop(self.given.insert(name, given.clone())),
                    None => drop(self.given.remove(name)),
                }
            }
        }
    }

    fn can_take(&self, new: &Self, name: &str) -> bool {
        let value = |config: &Self| config.given.get(name).map(|given| given.value.clone());
        let old = value(self);
        let new = value(new);
        match name {
            options::LOG_LEVEL => true,
            _ if FILES.contains(&name) => old.is_some() == new.is_some(),
            _ => old == new,
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::config;

    #[test]
    fn only_settings_that_a_running_member_cannot_take_need_a_restart() {
        let read = |flags: &[(&'static str, &str)]| {
            let flags = flags.iter().map(|(key, value)| (*key, (*value).to_owned()));
            let dir = ("data-dir", std::env::temp_dir().display().to_string());
            let flags = flags.chain([dir]).collect();
            config::read(flags, std::iter::empty()).expect("well formed")
        };
        let mut running = read(&[("max-txn-ops", "5")]);
        let new = read(&[("log-level", "debug"), ("max-txn-ops", "6")]);
        assert_eq!(running.needs_restart(&new), ["max-txn-ops"]);

        running.take_reloaded(&new);
        let reports = running.in_force();
        let value = |name| {
            reports
                .iter()
                .find(|r| r.name == name)
                .and_then(|r| r.value.clone())
        };
        assert_eq!(value("log-level").as_deref(), Some("debug"));
        assert_eq!(value("max-txn-ops").as_deref(), Some("5"));
    }
}
