//! Merges flags, environment variables and the configuration file. No source takes precedence: conflicting values are
//! an error.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fmt;
use std::path::{Path, PathBuf};

use kvorum_pki::text_file;
use kvorum_settings::{self as catalog, CONFIG, VARIABLE_PREFIX, host_settings};
use toml::de::{DeTable, DeValue};

use super::error::{ConfigError, quote_setting, quote_value};
use super::spelling::closest;
use super::toml_file::{self, LineIndex};

/// An unknown variable counts as a misspelled setting with up to one typo for this many letters.
const LETTERS_PER_TYPO: usize = 4;

/// Set by `cargo xtask run`, whose welcome message shows the console's setup link also in a pipe. It is not a setting.
pub(crate) const SHOW_LINK_VARIABLE: &str = "KVORUM_SHOW_SETUP_LINK";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ConfigSource {
    Flag(&'static str),
    Variable(String),
    /// Configuration file and line number.
    File(PathBuf, usize),
    /// File saved by an earlier start.
    Saved(PathBuf),
    Default,
    /// etcd's default, used in etcd mode where it differs from kvorum's.
    EtcdDefault,
    /// Default data directory of an ordinary user.
    UserDefault,
}

impl fmt::Display for ConfigSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Flag(name) => write!(f, "flag --{name}"),
            Self::Variable(name) => write!(f, "variable {name}"),
            Self::File(path, line) => write!(f, "file {} line {line}", path.display()),
            Self::Saved(path) => write!(f, "file {}, saved by an earlier start", path.display()),
            Self::Default => f.write_str("default"),
            Self::EtcdDefault => f.write_str("etcd default"),
            Self::UserDefault => f.write_str("default for this user"),
        }
    }
}

/// Unvalidated value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RawValue {
    pub(crate) value: String,
    pub(crate) source: ConfigSource,
}

/// Tables of the configuration file. Their raw value is the text of the whole file, so that an error can name its line.
pub(super) const APPLICATIONS: &str = "applications";
pub(super) const NOTIFICATIONS: &str = "notifications";
pub(super) const USERS: &str = "users";
pub(super) const TABLES: [&str; 3] = [APPLICATIONS, NOTIFICATIONS, USERS];

/// Values of all sources, one per setting.
pub(crate) type MergedConfig = BTreeMap<&'static str, RawValue>;

/// Merges all sources, and returns a warning about ignored variables. Reports all problems, not only the first.
pub(crate) fn merge(
    flags: super::Flags,
    environment: impl Iterator<Item = (OsString, OsString)>,
) -> Result<(MergedConfig, Option<String>), Vec<ConfigError>> {
    let mut merged = Collected::default();
    for (name, value) in flags {
        merged.add(
            name,
            RawValue {
                value,
                source: ConfigSource::Flag(name),
            },
        );
    }

    let ignored = merged.add_environment(environment);
    Ok((merged.finish()?, ignored))
}

/// Values collected so far, with the problems found.
#[derive(Default)]
pub(super) struct Collected {
    pub(super) values: MergedConfig,
    pub(super) problems: Vec<ConfigError>,
    /// About strings that are valid, but probably not what their author has seen.
    pub(super) warnings: Vec<String>,
    /// Keys whose line has a syntax error.
    pub(super) skipped: Vec<String>,
}

impl Collected {
    /// Adds the `KVORUM_…` variables, then the configuration file if one is specified. Returns the warnings, such
    /// as that about the variables that are ignored.
    pub(super) fn add_environment(
        &mut self,
        environment: impl Iterator<Item = (OsString, OsString)>,
    ) -> Option<String> {
        let mut unknown = Vec::new();
        for (name, value) in environment {
            let Ok(variable) = name.into_string() else {
                continue;
            };

            let mut settings = host_settings().chain([&CONFIG]);
            if let Some(setting) = settings.find(|setting| setting.variable() == variable) {
                self.add_variable(setting.name, variable, value);
            } else if variable.starts_with(VARIABLE_PREFIX) && !is_own_variable(&variable) {
                unknown.push(variable);
            }
        }

        if let Some(file) = self.values.get(CONFIG.name).cloned() {
            self.add_file(Path::new(&file.value), &file.source);
        }

        unknown.retain(|variable| !self.reject_misspelled(variable));
        self.values.remove(CONFIG.name);

        if !unknown.is_empty() {
            self.warnings.push(format!(
                "unknown variables have no effect: {}",
                unknown.join(", ")
            ));
        }
        (!self.warnings.is_empty()).then(|| self.warnings.join("; "))
    }

    /// Rejects a variable whose name is close to that of a setting that is unset. Images and Kubernetes set many others,
    /// such as `KVORUM_VERSION` or `KVORUM_SERVICE_HOST`.
    fn reject_misspelled(&mut self, variable: &str) -> bool {
        let settings = || host_settings().chain([&CONFIG]);
        let typed = variable.trim_start_matches(VARIABLE_PREFIX);
        let meant = closest(
            typed,
            settings().map(|setting| setting.name),
            LETTERS_PER_TYPO,
        )
        .filter(|name| self.get(name).is_none());
        let Some(meant) = settings().find(|setting| Some(setting.name) == meant) else {
            return false;
        };

        self.problems.push(ConfigError::new(format!(
            "unknown variable {variable}; did you mean {}?",
            meant.variable()
        )));
        true
    }

    /// Returns the value of a setting, if a source has set it.
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.values.get(name).map(|given| given.value.as_str())
    }

    /// Returns all values, or the problems if there are any.
    pub(super) fn finish(self) -> Result<MergedConfig, Vec<ConfigError>> {
        if self.problems.is_empty() {
            Ok(self.values)
        } else {
            Err(self.problems)
        }
    }

    /// Adds a value. A second source may only repeat it.
    pub(super) fn add(&mut self, name: &'static str, given: RawValue) {
        match self.values.get(name) {
            Some(earlier) if earlier.value != given.value => {
                self.problems.push(ConfigError::new(format!(
                    "{name}: {} sets {} but {} sets {}; specify it only once",
                    earlier.source,
                    quote_setting(name, &earlier.value),
                    given.source,
                    quote_setting(name, &given.value),
                )));
            }
            Some(_) => {}
            None => {
                self.values.insert(name, given);
            }
        }
    }

    fn add_variable(&mut self, name: &'static str, variable: String, value: OsString) {
        match value.into_string() {
            // Shells and unit files use an empty variable for "not set".
            Ok(value) if value.is_empty() => {}
            Ok(value) => {
                let source = ConfigSource::Variable(variable);
                self.add(name, RawValue { value, source });
            }
            Err(_) => self.problems.push(ConfigError::new(format!(
                "variable {variable}: is not valid UTF-8"
            ))),
        }
    }

    pub(super) fn add_file(&mut self, path: &Path, source: &ConfigSource) {
        let text = match text_file::read_to_string(path) {
            Ok(text) => text,
            Err(error) => {
                let path = path.to_string_lossy();
                self.problems.push(ConfigError::invalid_value(
                    CONFIG.name,
                    source,
                    &path,
                    &error.to_string(),
                ));
                return;
            }
        };
        let place = |line| ConfigSource::File(path.to_owned(), line);
        let errors = toml_file::syntax_errors(&text);
        for (line, cause) in &errors {
            self.problems
                .push(ConfigError::new(format!("{}: {cause}", place(*line))));
        }

        // The other lines may have mistakes too.
        let text = toml_file::repaired(&text);
        for (line, character) in toml_file::invisible_in_strings(&text) {
            self.warnings
                .push(format!("{}: a string has the {character}", place(line)));
        }

        let table = DeTable::parse_recoverable(&text).0.into_inner();
        let lines = LineIndex::new(&text);
        for (name, value) in table {
            let line = lines.line_of(name.span().start);
            let source = place(line);
            match TABLES.into_iter().find(|table| table == name.get_ref()) {
                Some(table) => self.add(
                    table,
                    RawValue {
                        value: text.clone(),
                        source,
                    },
                ),
                None if errors.iter().any(|(invalid, _)| *invalid == line) => {
                    self.skipped.push(name.into_inner().into_owned())
                }
                None => self.add_file_key(name.get_ref(), value.get_ref(), source),
            }
        }
    }

    fn add_file_key(&mut self, name: &str, value: &DeValue<'_>, source: ConfigSource) {
        let Some(key) = catalog::host_setting(name) else {
            let hint = did_you_mean(name, host_settings().map(|key| key.name).chain(TABLES));
            self.problems.push(ConfigError::new(format!(
                "unknown key {} ({source}){hint}",
                quote_value(name)
            )));
            return;
        };
        match text_of(value) {
            Some(value) => self.add(key.name, RawValue { value, source }),
            None => self.problems.push(ConfigError::new(format!(
                "{name} ({source}): expected a string, a number or a list of strings, not a {}",
                kind_of(value),
            ))),
        }
    }
}

/// Variables with the connection details of commands.
pub const CLIENT_VARIABLES: [&str; 7] = [
    "KVORUM_CLIENT_CONFIG",
    "KVORUM_ENDPOINTS",
    "KVORUM_CACERT",
    "KVORUM_CERT",
    "KVORUM_KEY",
    "KVORUM_USER",
    "KVORUM_PASSWORD",
];

/// Returns `true` for the variables of kvorum's commands and tests, which are no settings.
fn is_own_variable(variable: &str) -> bool {
    CLIENT_VARIABLES.contains(&variable)
        || variable == SHOW_LINK_VARIABLE
        // Set for the commands of a file exporter.
        || variable == "KVORUM_DIR"
        || variable.starts_with("KVORUM_TEST_")
}

/// Suggests the known name closest to a mistyped one; empty if none is close enough.
fn did_you_mean<'a>(typed: &str, known: impl Iterator<Item = &'a str>) -> String {
    known
        .map(|name| (strsim::jaro_winkler(typed, name), name))
        .filter(|(similarity, _)| *similarity > 0.8)
        .max_by(|a, b| a.0.total_cmp(&b.0))
        .map(|(_, name)| format!("; did you mean {name}?"))
        .unwrap_or_default()
}

fn text_of(value: &DeValue<'_>) -> Option<String> {
    match value {
        DeValue::String(text) => Some(text.to_string()),
        DeValue::Integer(number) => Some(number.to_string()),
        DeValue::Boolean(value) => Some(value.to_string()),
        DeValue::Array(items) => {
            let texts: Option<Vec<String>> = items
                .iter()
                .map(|item| match item.get_ref() {
                    DeValue::String(text) => Some(text.to_string()),
                    _ => None,
                })
                .collect();
            texts.map(|texts| texts.join(","))
        }
        _ => None,
    }
}

/// Converts a value for serde. Types that no table uses become a float, which every field rejects.
pub(super) fn json_of(value: &DeValue<'_>) -> serde_json::Value {
    match value {
        DeValue::String(text) => text.as_ref().into(),
        DeValue::Boolean(value) => (*value).into(),
        DeValue::Integer(number) => {
            i64::from_str_radix(number.as_str(), number.radix()).map_or(0.0.into(), Into::into)
        }
        DeValue::Array(items) => items.iter().map(|item| json_of(item.get_ref())).collect(),
        DeValue::Table(table) => {
            let fields = table.iter();
            fields
                .map(|(name, value)| (name.get_ref().to_string(), json_of(value.get_ref())))
                .collect()
        }
        DeValue::Float(_) | DeValue::Datetime(_) => 0.0.into(),
    }
}

fn kind_of(value: &DeValue<'_>) -> &'static str {
    match value {
        DeValue::Float(_) => "float",
        DeValue::Datetime(_) => "date",
        DeValue::Table(_) => "table",
        DeValue::Array(_) => "list of other values",
        _ => "value of another type",
    }
}
