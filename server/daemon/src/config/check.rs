//! Validates a configuration file away from the hosts that will use it.

use std::path::Path;

use kvorum_settings::{ADVERTISE, CONFIG, DATA_DIR, DATA_DIR_DEFAULT, NAME};

use super::advertise::AUTO;
use super::error::ConfigError;
use super::parser::ConfigParser;
use super::sources::{Collected, ConfigSource, MergedConfig, RawValue};
use super::{formation, settings};

/// Stands in for the address that a host selects for itself. It is reserved for documentation.
const SOME_ADDRESS: &str = "192.0.2.1";

/// Returns all errors and all warnings of a file. Reads no other file and no variable, and looks up no name.
#[must_use]
pub fn check_file(path: &Path) -> (Vec<String>, Vec<String>) {
    let mut file = Collected::default();
    file.add_file(path, &ConfigSource::Flag(CONFIG.name));
    let mut errors = Vec::from_iter(file.problems.iter().map(ToString::to_string));
    let mut warnings = file.warnings;

    let mut merged = file.values;
    add_some_host(&mut merged);

    // An invalid value keeps the checks that need it from running, so they are repeated without it.
    let mut invalid = Vec::from_iter(file.skipped.iter().map(String::as_str));
    let mut is_first_round = true;
    loop {
        let mut parser = ConfigParser::without_host(merged.clone());
        settings::parse(&mut parser);

        let problems = parser
            .problems
            .iter()
            .filter(|problem| !is_consequence(problem, &invalid));
        add_new(&mut errors, problems.map(ToString::to_string));
        // Later rounds would warn of the settings that they lack.
        if is_first_round {
            add_new(&mut warnings, parser.warnings.into_iter());
        }

        let removed = Vec::from_iter(parser.problems.iter().filter_map(|problem| match problem {
            ConfigError::Value { key, .. } => merged.remove_entry(key.as_str()).map(|(key, _)| key),
            _ => None,
        }));
        if removed.is_empty() {
            return (errors, warnings);
        }
        invalid.extend(removed);
        is_first_round = false;
    }
}

/// Returns `true` if a problem only says that one of the `invalid` settings is missing.
fn is_consequence(problem: &ConfigError, invalid: &[&str]) -> bool {
    let text = match problem {
        ConfigError::Value { reason, .. } => reason,
        ConfigError::Other(text) => text
            .split(':')
            .next()
            .filter(|_| !text.contains(" (file "))
            .unwrap_or_default(),
        ConfigError::NoAddress => "",
    };

    // No other setting requires the name, and many texts have that word.
    let mut words = text
        .split([' ', ',', ';'])
        .map(|word| word.trim_start_matches('-'));
    words.any(|word| word != NAME && invalid.contains(&word))
}

fn add_new(known: &mut Vec<String>, texts: impl Iterator<Item = String>) {
    for text in texts {
        if !known.contains(&text) {
            known.push(text);
        }
    }
}

/// Adds what a host takes from itself. For a list of members, that host is the first.
fn add_some_host(merged: &mut MergedConfig) {
    let name = formation::first_name(merged).unwrap_or_else(|| "default".to_owned());
    for (key, value) in [(NAME, name), (DATA_DIR, DATA_DIR_DEFAULT.to_owned())] {
        // A default name would be searched for among this host's addresses.
        let source = ConfigSource::Flag(key);
        merged.entry(key).or_insert(RawValue { value, source });
    }
    formation::add_own_entry(merged);

    if let Some(given) = merged
        .get_mut(ADVERTISE)
        .filter(|given| given.value == AUTO)
    {
        given.value = format!("{AUTO},{SOME_ADDRESS}");
    }
}
