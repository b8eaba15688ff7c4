//! The console's listen URL that `kvorum init` or `kvorum join` has saved, used if none is configured.

use std::path::Path;

use kvorum_pki::safe_path;
use kvorum_pki::secret_files::{self, SecretFileError};
use kvorum_settings::{DATA_DIR, DATA_DIR_DEFAULT, LISTEN_CONSOLE_URL};
use kvorum_storage::data_dir::PKI;

use super::settings::HostSettings;
use super::sources::{ConfigSource, MergedConfig, RawValue};

/// Adds the saved URL if none is configured. Its file is in the `pki` directory, beside the saved address.
pub(super) fn add(merged: &mut MergedConfig) {
    let data_dir = merged
        .get(DATA_DIR)
        .map_or(DATA_DIR_DEFAULT, |given| given.value.as_str());
    let file = Path::new(data_dir).join(PKI).join(LISTEN_CONSOLE_URL);

    // An unreadable directory is reported later, when the member's keys are opened.
    if let Ok(text) = safe_path::read_to_string(&file) {
        merged.entry(LISTEN_CONSOLE_URL).or_insert(RawValue {
            value: text.trim().to_owned(),
            source: ConfigSource::Saved(file),
        });
    }
}

/// Saves the console's listen URL for later starts, if it is from a flag or from a member that is being replaced.
///
/// Only the commands that create a member call this. A flag of one start must not open the console of later ones.
///
/// # Errors
/// Fails if the file cannot be written.
pub fn save_console_url(settings: &HostSettings) -> Result<(), SecretFileError> {
    let Some(RawValue {
        value,
        source: ConfigSource::Flag(_) | ConfigSource::Saved(_),
    }) = settings.given.get(LISTEN_CONSOLE_URL)
    else {
        return Ok(());
    };

    // A member without a cluster CA has no such directory, and must not seem to have one.
    let dir = settings.data_dir.join(PKI);
    if !dir.is_dir() {
        if !settings.trust.is_enabled() {
            return Ok(());
        }
        secret_files::create_dir(&dir)?;
    }

    secret_files::write_secret(&dir, LISTEN_CONSOLE_URL, value.as_bytes())
}

#[cfg(test)]
mod tests {
    use kvorum_test_support::TempDir;

    use super::*;
    use crate::config;

    #[test]
    fn saved_url_is_used_until_overridden() {
        let temp = TempDir::new();
        let read = |url: Option<&str>| {
            let mut flags = vec![(DATA_DIR, temp.join("member").display().to_string())];
            flags.extend(url.map(|url| (LISTEN_CONSOLE_URL, url.to_owned())));
            config::read(flags, std::iter::empty()).expect("valid settings")
        };
        let listens_on = |url| read(url).listen.console.map(|url| url.to_string());
        std::fs::create_dir(temp.join("member")).expect("creates");

        save_console_url(&read(None)).expect("has nothing to save");
        assert_eq!(listens_on(None).as_deref(), Some("https://127.0.0.1:2382"));

        save_console_url(&read(Some("https://0.0.0.0:2382"))).expect("saves");
        assert_eq!(listens_on(None).as_deref(), Some("https://0.0.0.0:2382"));
        assert_eq!(listens_on(Some("none")), None);
    }
}
