//! Translates etcd's flags, `ETCD_…` variables, YAML file and defaults into kvorum's settings. `KVORUM_…` variables
//! configure features that etcd lacks, such as the console. Start reading at [`read`].

mod command_line;
mod default_urls;
mod file;
mod flags;
mod restrictions;
#[cfg(test)]
mod tests;
mod tls;
mod values;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

pub use command_line::{EtcdCommand, EtcdFlags, etcd_args, parse};
pub use flags::{Effect, EtcdFlag, FLAGS};

use self::flags::ValueFormat;
use kvorum_pki::text_file;
use kvorum_settings as catalog;

use super::error::{ConfigError, InvalidValue, quote_value};
use super::parser::EtcdRules;
use super::settings::{EtcdSettings, HostSettings};
use super::sources::{Collected, ConfigSource, MergedConfig, RawValue};
use crate::config::certificates::key_file_mode;
use crate::data_dir::etcd::EtcdDir;

/// Prefix of etcd's environment variables.
const VARIABLE_PREFIX: &str = "ETCD_";
/// Variable that names the configuration file.
const CONFIG_FILE_VARIABLE: &str = "ETCD_CONFIG_FILE";

/// Reads and validates an etcd configuration, reporting all errors. Creates self-signed certificates if `auto-tls` or
/// `peer-auto-tls` requires them.
pub fn read(
    flags: &EtcdFlags,
    environment: impl Iterator<Item = (OsString, OsString)>,
) -> Result<HostSettings, Vec<ConfigError>> {
    let environment: Vec<_> = environment.collect();
    let mut translation = Translation::default();
    let variable = environment
        .iter()
        .find(|(name, value)| name == CONFIG_FILE_VARIABLE && !value.is_empty())
        .map(|(_, file)| file.to_string_lossy().into_owned());
    match flags.config_file.clone().or(variable) {
        Some(file) => {
            translation
                .warnings
                .extend(overridden_by_file(flags, &environment));
            translation.add_file(file.into());
            translation.check_overridden(flags, &environment);
        }
        None => {
            for (flag, value) in &flags.given {
                translation.add(flag, value, ConfigSource::Flag(flag.name));
            }
            translation.add_variables(&environment);
        }
    }

    translation.add_traces();
    let ignored = translation
        .collected
        .add_environment(environment.into_iter());
    translation.warnings.extend(ignored);
    add_defaults(&mut translation.collected);

    let Translation {
        collected,
        mut warnings,
        etcd_only,
        bootstrap_errors,
        ..
    } = translation;
    let mut merged = collected.finish()?;
    let is_on = |name| etcd_only.get(name).is_some_and(|value| value == "true");

    let dir = use_etcd_layout(&mut merged, &etcd_only, &mut warnings);
    if !bootstrap_errors.is_empty() && !dir.has_member() {
        return Err(bootstrap_errors);
    }

    if let (Some(urls), Some(given)) = (
        etcd_only.get("listen-client-http-urls"),
        merged.get_mut(catalog::LISTEN_CLIENT_URLS),
    ) {
        given.value = format!("{},{urls}", given.value);
    }

    convert_retention(&mut merged)?;

    let rules = EtcdRules {
        peer_auto_tls: choose_certificates(&mut merged, &is_on, &dir, &mut warnings)?,
        peer_client_cert_auth: is_on("peer-client-cert-auth"),
    };
    warnings.extend(plain_urls(&merged));

    // etcd accepts key files with loose permissions, so only warn.
    warnings.extend(
        key_file_mode::find_problems(&merged)
            .iter()
            .map(ToString::to_string),
    );

    // Without this flag, etcd still requires client certificates if a CA is configured, but does not map their common
    // names to users.
    let certificate_users = merged
        .get(catalog::CLIENT_CERT_AUTH)
        .is_some_and(|given| given.value == "true");

    let mut config = complete(merged, rules, &dir)?;
    warnings.append(&mut config.warnings);
    Ok(HostSettings {
        warnings,
        etcd: Some(EtcdSettings {
            dir,
            force_new_cluster: is_on("force-new-cluster"),
        }),
        certificate_users,
        ..config
    })
}

/// Returns a warning if flags or variables are given beside a configuration file, which makes etcd ignore them.
fn overridden_by_file(flags: &EtcdFlags, environment: &[(OsString, OsString)]) -> Option<String> {
    let variables = environment
        .iter()
        .filter(|(_, value)| !value.is_empty())
        .filter_map(|(name, _)| name.to_str())
        .filter(|name| name.starts_with(VARIABLE_PREFIX) && *name != CONFIG_FILE_VARIABLE);

    let flags = flags
        .given
        .iter()
        .map(|(flag, _)| format!("--{}", flag.name));
    let ignored: Vec<String> = flags.chain(variables.map(str::to_owned)).collect();
    (!ignored.is_empty()).then(|| {
        format!(
            "{}: no effect, because a configuration file replaces all flags and ETCD_ variables; set the values in the file",
            ignored.join(", ")
        )
    })
}

/// Validates the settings. As in etcd, invalid bootstrap settings do not stop a member that already has data.
fn complete(
    mut merged: MergedConfig,
    rules: EtcdRules,
    dir: &EtcdDir,
) -> Result<HostSettings, Vec<ConfigError>> {
    match super::complete(merged.clone(), Some(rules)) {
        Err(_) if dir.has_member() => {
            merged.remove(catalog::INITIAL_CLUSTER);
            merged.remove(catalog::INITIAL_CLUSTER_STATE);
            super::complete(merged, Some(rules))
        }
        completed => completed,
    }
}

/// Points `data-dir` to kvorum's subdirectory within etcd's data directory.
fn use_etcd_layout(
    merged: &mut MergedConfig,
    etcd_only: &EtcdOnlyValues,
    warnings: &mut Vec<String>,
) -> EtcdDir {
    let root = merged
        .get(catalog::DATA_DIR)
        .map(|given| given.value.clone());
    let wal_dir = etcd_only.get("wal-dir");
    let dir = EtcdDir::new(
        Path::new(&root.unwrap_or_default()),
        wal_dir.map(PathBuf::from),
    );

    if let Some(given) = merged.get_mut(catalog::DATA_DIR) {
        given.value = dir.data_dir().display().to_string();
    }
    warnings.extend(wal_dir.map(|_| {
        "wal-dir: the Raft log is stored in the data directory; mount the faster disk there"
            .to_owned()
    }));
    dir
}

fn convert_retention(merged: &mut MergedConfig) -> Result<(), Vec<ConfigError>> {
    let mode = merged.get(catalog::AUTO_COMPACTION_MODE);
    let is_periodic = mode.is_none_or(|mode| mode.value != "revision");

    let key = catalog::AUTO_COMPACTION_RETENTION;
    if let Some(given) = merged.get_mut(key).filter(|given| given.value != "auto") {
        let converted = values::retention(&given.value, is_periodic);
        given.value = converted.map_err(|reason| {
            [ConfigError::invalid_value(
                key,
                &given.source,
                &given.value,
                &reason.to_string(),
            )]
        })?;
    }

    Ok(())
}

/// Selects the certificate files. Returns `true` if the peer certificates are self-signed.
fn choose_certificates(
    merged: &mut MergedConfig,
    is_on: &dyn Fn(&'static str) -> bool,
    dir: &EtcdDir,
    warnings: &mut Vec<String>,
) -> Result<bool, Vec<ConfigError>> {
    let mut choose = |side: &tls::Side| {
        warnings.extend(side.remove_unused(merged, is_on)?);
        if is_on(side.auto_tls) && !side.has_files(merged) {
            side.use_self_signed(merged, dir, is_on)
        } else {
            Ok(false)
        }
    };
    choose(&tls::CLIENTS).map_err(|error| vec![error])?;
    let peer_auto_tls = choose(&tls::PEERS).map_err(|error| vec![error])?;

    let is_secure = |key| {
        merged
            .get(key)
            .is_some_and(|urls: &RawValue| urls.value.contains("https://"))
    };
    let is_only_metrics =
        is_secure(catalog::LISTEN_METRICS_URLS) && !is_secure(catalog::LISTEN_CLIENT_URLS);
    if is_only_metrics
        && !tls::CLIENTS.has_files(merged)
        && !merged.contains_key(catalog::ADVERTISE)
    {
        let text =
            "client TLS key/cert (--cert-file, --key-file) must be provided for metrics secure url";
        return Err(vec![ConfigError::new(text)]);
    }

    // With certificate files, `trusted-ca-file` determines this instead.
    if !tls::CLIENTS.has_files(merged) {
        let value = "false".to_owned();
        let source = ConfigSource::EtcdDefault;
        merged
            .entry(catalog::CLIENT_CERT_AUTH)
            .or_insert(RawValue { value, source });
    }

    Ok(peer_auto_tls)
}

/// Warns, as etcd does, about plaintext client URLs when a certificate is configured.
fn plain_urls(merged: &MergedConfig) -> Option<String> {
    merged.get(catalog::CERT_FILE)?;
    let urls = &merged.get(catalog::LISTEN_CLIENT_URLS)?.value;
    let plain = urls
        .split(',')
        .find(|url| url.trim().starts_with("http:"))?;
    Some(format!(
        "{plain} serves without TLS and accepts clients without certificates; use https:// to enable cert-file"
    ))
}

/// Returns the flag that an environment variable sets.
fn flag_of(variable: &str) -> Option<&'static EtcdFlag> {
    let name = variable.strip_prefix(VARIABLE_PREFIX)?;
    flags::find(&name.to_lowercase().replace('_', "-"))
}

/// Values of the flags that only etcd has, by name.
type EtcdOnlyValues = BTreeMap<&'static str, String>;

/// Values translated so far.
#[derive(Default)]
struct Translation {
    collected: Collected,
    warnings: Vec<String>,
    etcd_only: EtcdOnlyValues,
    /// Errors that matter only to a member without data.
    bootstrap_errors: Vec<ConfigError>,
    sends_traces: bool,
    /// Collector address; empty for the default.
    collector: String,
}

impl Translation {
    fn add_traces(&mut self) {
        if self.sends_traces {
            let address = match self.collector.as_str() {
                "" => "localhost:4317",
                address => address,
            };
            let value = format!("http://{address}");
            let source = ConfigSource::Flag("distributed-tracing-address");
            self.collected
                .add(catalog::TRACING_ENDPOINT, RawValue { value, source });
        }
    }

    fn add_variables(&mut self, environment: &[(OsString, OsString)]) {
        // Whether an unknown variable is an error depends on the known ones.
        let mut variables = Vec::from_iter(environment);
        variables.sort_by_key(|(name, _)| flag_of(&name.to_string_lossy()).is_none());

        for (name, value) in variables {
            let name = name.to_string_lossy();
            let Some(setting) = name.strip_prefix(VARIABLE_PREFIX) else {
                continue;
            };

            let source = ConfigSource::Variable(name.to_string());
            match (flag_of(&name), value.to_str()) {
                (Some(flag), Some(value)) => self.add(flag, value, source),
                (Some(_), None) => {
                    let error = ConfigError::new(format!("{source}: is not valid UTF-8"));
                    self.collected.problems.push(error);
                }
                (None, _) => {
                    let value = value.to_string_lossy();
                    let is_in_effect = restrictions::resembled_by(setting)
                        .is_some_and(|name| self.is_restricted_by(name, &source));
                    let is_restriction =
                        !is_in_effect && self.is_lost_restriction(setting, &value, &source);
                    self.add_unknown(&source.to_string(), is_restriction);
                }
            }
        }
    }

    fn add_file(&mut self, path: PathBuf) {
        let text = text_file::read_to_string(&path).map_err(InvalidValue::new);
        let mut values = match text.and_then(|text| file::read(&text)) {
            Ok(values) => values,
            Err(reason) => {
                let error = format!("file {}: {reason}", path.display());
                self.collected.problems.push(ConfigError::new(error));
                return;
            }
        };

        // Whether an unknown setting is an error depends on the known ones.
        values.sort_by_key(|given| flags::find(&given.name).is_none());
        for given in values {
            let source = ConfigSource::File(path.clone(), given.line);
            match flags::find(&given.name) {
                Some(flag) => self.add(flag, &given.value, source),
                None => {
                    let setting = format!("setting {} ({source})", quote_value(&given.name));
                    let is_restriction = !given.is_aliased
                        && self.is_lost_restriction(&given.name, &given.value, &source);
                    self.add_unknown(&setting, is_restriction);
                }
            }
        }
    }

    /// Returns `true` if the member may be more open for ignoring an unknown setting.
    fn is_lost_restriction(&self, name: &str, value: &str, source: &ConfigSource) -> bool {
        restrictions::may_be_meant_by(name, value, source)
            && !restrictions::is_implied(name, &self.collected)
    }

    /// Returns `true` if the restriction of this name is in effect.
    fn is_restricted_by(&self, name: &str, source: &ConfigSource) -> bool {
        let is_set = flags::find(name).is_some_and(|flag| {
            let value = self.value_of(flag);
            value.is_some_and(|value| restrictions::is_set_by(flag, value, source))
        });
        is_set || restrictions::is_implied(name, &self.collected)
    }

    fn value_of(&self, flag: &EtcdFlag) -> Option<&str> {
        match flag.effect {
            Effect::Is(name) => self.collected.get(name),
            _ => self.etcd_only.get(flag.name).map(String::as_str),
        }
    }

    fn add_unknown(&mut self, setting: &str, is_restriction: bool) {
        if is_restriction {
            let reason = "correct its name or place, or remove it";
            let error = restrictions::ignored(&format!("unknown {setting}"), reason);
            self.collected.problems.push(error);
        } else {
            self.warnings
                .push(format!("unknown {setting} has no effect"));
        }
    }

    /// Rejects the restrictions among the flags and variables that the configuration file does not repeat.
    fn check_overridden(&mut self, flags: &EtcdFlags, environment: &[(OsString, OsString)]) {
        let given = flags.given.iter();
        let given =
            given.map(|(flag, value)| (*flag, value.clone(), ConfigSource::Flag(flag.name)));
        let variables = environment.iter().filter_map(|(name, value)| {
            let name = name.to_str()?;
            let source = ConfigSource::Variable(name.to_owned());
            Some((flag_of(name)?, value.to_string_lossy().into_owned(), source))
        });

        for (flag, value, source) in given.chain(variables) {
            let in_file = self.value_of(flag);
            let converted = values::convert(flag, &value, &source).ok().flatten();
            let is_repeated = in_file.is_some() && in_file == converted.as_deref();
            let is_enforced = is_repeated || restrictions::is_implied(flag.name, &self.collected);

            if restrictions::is_set_by(flag, &value, &source) && !is_enforced {
                let reason = "a configuration file replaces all flags and ETCD_ variables; set it in the file instead";
                let error = restrictions::ignored(&source.to_string(), reason);
                self.collected.problems.push(error);
            }
        }
    }

    /// Adds a value. An empty value is treated as unset.
    fn add(&mut self, flag: &'static EtcdFlag, value: &str, source: ConfigSource) {
        if value.is_empty() {
            return;
        }

        let value = match values::convert(flag, value, &source) {
            Ok(Some(value)) => value,
            Ok(None) => return,
            Err(reason) => {
                let error =
                    ConfigError::invalid_value(flag.name, &source, value, &reason.to_string());
                self.collected.problems.push(error);
                return;
            }
        };
        let value = match flag.effect {
            Effect::Is(
                catalog::ADVERTISE_CLIENT_URLS
                | catalog::INITIAL_ADVERTISE_PEER_URLS
                | catalog::INITIAL_CLUSTER,
            ) => self.with_localhost(flag, value, &source),
            _ => value,
        };

        match flag.effect {
            // etcd has a flag and an address for what is one setting in kvorum.
            Effect::Is(catalog::TRACING_ENDPOINT) if flag.format == ValueFormat::Bool => {
                self.sends_traces = value == "true";
            }
            Effect::Is(catalog::TRACING_ENDPOINT) => self.collector = value,
            Effect::Is(name) => self.collected.add(name, RawValue { value, source }),
            Effect::Own(_) => drop(self.etcd_only.insert(flag.name, value)),
            _ if value == flag.default => {}
            // Equivalent to the default, except under systemd.
            _ if flag.name == "log-outputs" && value == "stderr" => {}
            Effect::NotNeeded(_) => {}
            Effect::Ignored(reason) => self.warnings.push(format!(
                "{}: {} ({source}) has no effect: {reason}",
                flag.name,
                quote_value(&value)
            )),
            Effect::Rejected(reason) => {
                // The value of a discovery flag may be a token.
                let error = ConfigError::new(format!("{} ({source}): {reason}", flag.name));
                self.bootstrap_errors.push(error);
            }
        }
    }

    /// Replaces wildcard addresses in advertised URLs with localhost. etcd accepts them and many container setups use
    /// them; a client that dials one reaches its own host.
    fn with_localhost(&mut self, flag: &EtcdFlag, value: String, source: &ConfigSource) -> String {
        let replaced = value
            .replace("://0.0.0.0:", "://localhost:")
            .replace("://[::]:", "://localhost:");
        if replaced != value {
            self.warnings.push(format!(
                "{}: {} ({source}) is a wildcard address; advertising localhost instead",
                flag.name,
                quote_value(&value)
            ));
        }

        replaced
    }
}

/// Adds etcd's defaults where they differ from kvorum's.
fn add_defaults(collected: &mut Collected) {
    let is_set = |collected: &Collected, name| collected.get(name).is_some();
    let mut defaults = vec![
        (catalog::NAME, "default".to_owned()),
        (catalog::CLIENT_ALLOW_PLAINTEXT, "true".to_owned()),
        (catalog::PEER_ALLOW_PLAINTEXT, "true".to_owned()),
        (catalog::LISTEN_METRICS_URLS, "none".to_owned()),
        (catalog::LISTEN_CONSOLE_URL, "none".to_owned()),
        (catalog::WELCOME, "false".to_owned()),
        (catalog::AUTO_COMPACTION_RETENTION, "0".to_owned()),
    ];

    let name = collected.get(catalog::NAME).unwrap_or("default");
    defaults.push((catalog::DATA_DIR, format!("{name}.etcd")));
    if !is_set(collected, catalog::ADVERTISE) {
        defaults.extend(default_urls::peers(collected, name));
        defaults.extend(default_urls::clients(collected));
    }

    for (name, value) in defaults {
        if !is_set(collected, name) {
            let source = ConfigSource::EtcdDefault;
            collected.add(name, RawValue { value, source });
        }
    }
}
