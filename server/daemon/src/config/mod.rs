//! Configuration: merges flags, environment variables and the configuration file, and validates the result.
//!
//! [`kvorum_settings`] defines every setting. Start reading at [`sources`], which merges the raw values; [`settings`]
//! parses them into a [`HostSettings`]. [`etcd`] translates etcd's configuration.

use std::ffi::OsString;
use std::path::Path;

use crate::data_dir::etcd::member_data_dir;

mod advertise;
mod auth;
mod backup;
pub mod certificates;
mod check;
mod cluster;
mod compaction;
mod console_url;
mod declared;
mod effective;
mod environment_file;
mod error;
pub mod etcd;
mod formation;
mod http_access;
mod logging;
mod parser;
mod peers;
mod reloaded;
mod saved_address;
mod saved_console_url;
mod saved_name;
pub mod service;
mod settings;
mod sources;
mod spelling;
mod takeover;
#[cfg(test)]
mod tests;
pub mod toml_file;
mod traces;
mod url;
mod user_dir;

pub use certificates::tls::TlsFilePaths;
pub(crate) use certificates::tls::names_in;
pub use check::check_file;
pub use error::ConfigError;
pub(crate) use error::InvalidValue;
pub use kvorum_settings::{ADVERTISE, DATA_DIR, DATA_DIR_DEFAULT, NAME};
pub use saved_address::SingleAddress;
pub(crate) use saved_address::{SAVED_ADDRESS_FILE, SAVED_INTERFACE_FILE, saved_interface};
pub use saved_console_url::save_console_url;
pub(crate) use settings::EtcdSettings;
pub use settings::HostSettings;
pub use sources::CLIENT_VARIABLES;
pub(crate) use sources::SHOW_LINK_VARIABLE;
use sources::{ConfigSource, MergedConfig, RawValue};
pub(crate) use traces::TraceConfig;
pub use units::days;

use kvorum_member::settings::values as units;
pub(crate) use url::{ClientAddress, UnixUrl};
pub use url::{ListenUrl, Scheme};
use user_dir::Selection;
pub use user_dir::default_data_dir;

/// Names and raw values of the settings specified on the command line.
pub type Flags = Vec<(&'static str, String)>;

/// Reads and validates all sources. Reports all problems, not only the first.
pub fn read(
    flags: Flags,
    environment: impl Iterator<Item = (OsString, OsString)>,
) -> Result<HostSettings, Vec<ConfigError>> {
    read_selecting(flags, environment, Selection::Existing)
}

/// Like [`read`], but for the start of a member, which may create an ordinary user's default data directory.
pub fn read_for_start(
    flags: Flags,
    environment: impl Iterator<Item = (OsString, OsString)>,
) -> Result<HostSettings, Vec<ConfigError>> {
    read_selecting(flags, environment, Selection::ExistingOrNew)
}

fn read_selecting(
    flags: Flags,
    environment: impl Iterator<Item = (OsString, OsString)>,
    selection: Selection,
) -> Result<HostSettings, Vec<ConfigError>> {
    let environment: Vec<_> = environment.collect();
    let (mut merged, ignored) = sources::merge(flags, environment.iter().cloned())?;
    if let Some(given) = merged.get_mut(DATA_DIR) {
        given.value = member_data_dir(Path::new(&given.value))
            .display()
            .to_string();
    } else if let Some(dir) = user_dir::find(&environment, selection) {
        let value = dir.display().to_string();
        let source = ConfigSource::UserDefault;
        merged.insert(DATA_DIR, RawValue { value, source });
    }

    let mut problems = certificates::key_file_mode::find_problems(&merged);
    match complete(merged, None) {
        Ok(mut config) if problems.is_empty() => {
            config.warnings.extend(ignored);
            Ok(config)
        }
        Ok(_) => Err(problems),
        Err(others) => {
            problems.extend(others);
            Err(problems)
        }
    }
}

/// Adds the values saved by earlier starts, then validates all settings.
fn complete(
    mut merged: MergedConfig,
    etcd: Option<parser::EtcdRules>,
) -> Result<HostSettings, Vec<ConfigError>> {
    saved_name::add(&mut merged, etcd.is_some());
    formation::add_own_entry(&mut merged);
    saved_address::add(&mut merged);
    saved_console_url::add(&mut merged);
    settings::check(parser::ConfigParser::new(merged, etcd))
}

/// Formats errors, one per line.
pub fn describe(problems: &[ConfigError]) -> String {
    let lines: Vec<String> = problems.iter().map(ToString::to_string).collect();
    lines.join("\n")
}
