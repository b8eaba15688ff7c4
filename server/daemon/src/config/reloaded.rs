//! Determines which changed settings a running member can apply.

use kvorum_settings::{Reload, SettingDefinition, host_settings};

use super::settings::HostSettings;
use super::sources::TABLES;

impl HostSettings {
    /// Returns the names of settings that differ in `new` and take effect only after a restart.
    pub(crate) fn needs_restart(&self, new: &Self) -> Vec<&'static str> {
        host_settings()
            .filter(|option| !self.can_apply(new, option))
            .map(|option| option.name)
            .collect()
    }

    /// Copies the values from `new` that do not need a restart.
    pub(crate) fn apply_reloaded(&mut self, new: &Self) {
        self.logging.level = new.logging.level;
        self.formation.clone_from(&new.formation);
        self.applications.clone_from(&new.applications);
        self.users.clone_from(&new.users);
        self.channels.clone_from(&new.channels);

        let reloaded = host_settings()
            .filter(|option| option.reload != Reload::Never && self.can_apply(new, option));
        let names: Vec<_> = reloaded.map(|option| option.name).chain(TABLES).collect();
        for name in names {
            match new.given.get(name) {
                Some(given) => self.given.insert(name, given.clone()),
                None => self.given.remove(name),
            };
        }
    }

    fn can_apply(&self, new: &Self, option: &SettingDefinition) -> bool {
        let old = self.given.get(option.name).map(|given| &given.value);
        let new = new.given.get(option.name).map(|given| &given.value);
        match option.reload {
            Reload::Never => old == new,
            Reload::File => old.is_some() == new.is_some(),
            Reload::Always => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::config;

    #[test]
    fn only_reloadable_settings_are_applied() {
        let read = |flags: &[(&'static str, &str)]| {
            let flags = flags.iter().map(|(key, value)| (*key, (*value).to_owned()));
            let dir = ("data-dir", std::env::temp_dir().display().to_string());
            let flags = flags.chain([dir]).collect();
            config::read(flags, std::iter::empty()).expect("well formed")
        };
        let mut running = read(&[("max-txn-ops", "5")]);
        let new = read(&[("log-level", "debug"), ("max-txn-ops", "6")]);
        assert_eq!(running.needs_restart(&new), ["max-txn-ops"]);

        running.apply_reloaded(&new);
        let reports = running.effective();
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
