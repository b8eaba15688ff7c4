//! Typed access to the merged settings. Errors are collected rather than returned, so that all of them can be reported
//! together; a method returns `None` after recording one.

use std::path::PathBuf;
use std::time::Duration;

use kvorum_pki::redact;
use kvorum_proto::parse_duration;
use kvorum_settings::{SettingDefinition, SettingKind, host_setting};

use super::error::{ConfigError, InvalidValue};
use super::sources::{ConfigSource, MergedConfig, RawValue};
use super::units;
use super::url::{self, ListenUrl, UnixUrl};

/// Value that turns a listener off.
const NONE: &str = "none";
pub(super) const NOT_A_PATH: &str = "expected the path of a file, not the secret itself";

#[derive(Debug)]
pub(crate) struct ConfigParser {
    merged: MergedConfig,
    pub(crate) problems: Vec<ConfigError>,
    /// Problems that do not prevent startup.
    pub(crate) warnings: Vec<String>,
    /// The warnings about features that are off because of an unusable file.
    pub(crate) disabled: Vec<String>,
    /// Set in etcd mode.
    pub(crate) etcd: Option<EtcdRules>,
    /// False away from the host, where the files that the settings name do not exist.
    pub(crate) reads_files: bool,
}

/// Relaxed validation for etcd mode, in which any configuration that etcd accepts must work: out-of-range numbers are
/// clamped with a warning, and certificates may lack a CA.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct EtcdRules {
    /// All peer certificates are self-signed.
    pub(crate) peer_auto_tls: bool,
    /// Verify connecting peers, against the system roots if no CA file is set.
    pub(crate) peer_client_cert_auth: bool,
}

impl ConfigParser {
    pub(crate) fn new(merged: MergedConfig, etcd: Option<EtcdRules>) -> Self {
        Self {
            merged,
            problems: Vec::new(),
            warnings: Vec::new(),
            disabled: Vec::new(),
            etcd,
            reads_files: true,
        }
    }

    /// Returns a parser that checks only the values themselves.
    pub(super) fn without_host(merged: MergedConfig) -> Self {
        Self {
            reads_files: false,
            ..Self::new(merged, None)
        }
    }

    pub(crate) const fn merged(&self) -> &MergedConfig {
        &self.merged
    }

    /// Returns `true` if a source sets the value, `false` if the default is used.
    pub(crate) fn is_set(&self, key: &str) -> bool {
        self.merged.contains_key(key)
    }

    /// Returns `true` if the value was saved by an earlier start and no source sets it now.
    pub(crate) fn is_remembered(&self, key: &str) -> bool {
        let given = self.merged.get(key);
        given.is_some_and(|given| matches!(given.source, ConfigSource::Saved(_)))
    }

    pub(crate) fn add_error(&mut self, key: &'static str, reason: &str) {
        self.problems.push(self.problem(key, reason));
    }

    pub(crate) fn add_warning(&mut self, key: &'static str, reason: &str) {
        self.warnings.push(self.problem(key, reason).to_string());
    }

    /// Warns that an unusable file turns a feature off. All hosts have the same files, so an error would stop the whole site.
    pub(crate) fn add_disabled(&mut self, reason: String) {
        self.warnings.push(reason.clone());
        self.disabled.push(reason);
    }

    /// Reports a value that only etcd accepts: as a warning in etcd mode and as an error otherwise. Returns `true` if
    /// startup can continue.
    pub(crate) fn tolerate(&mut self, key: &'static str, reason: &str) -> bool {
        match self.etcd {
            Some(_) => self.add_warning(key, reason),
            None => self.add_error(key, reason),
        }
        self.etcd.is_some()
    }

    fn problem(&self, key: &'static str, reason: &str) -> ConfigError {
        let given = self.given(key).unwrap_or(RawValue {
            value: String::new(),
            source: ConfigSource::Default,
        });
        ConfigError::invalid_value(key, &given.source, &given.value, reason)
    }

    /// Checks a value against its bounds. In etcd mode, it is clamped instead.
    fn within<T: Ord + Copy>(
        &mut self,
        key: &'static str,
        value: T,
        (min, max): (T, T),
        show: impl Fn(T) -> String,
    ) -> Option<T> {
        let nearest = value.clamp(min, max);
        if nearest == value {
            return Some(value);
        }
        let reason = match self.etcd {
            Some(_) => format!("out of range; using {}", show(nearest)),
            None => format!("must be from {} to {}", show(min), show(max)),
        };
        self.tolerate(key, &reason).then_some(nearest)
    }

    /// Parses the value, or the default if it is unset.
    pub(crate) fn read<T>(
        &mut self,
        key: &'static str,
        parse: impl FnOnce(&str) -> Result<T, InvalidValue>,
    ) -> Option<T> {
        let given = self.given(key)?;
        match parse(&given.value) {
            Ok(value) => Some(value),
            Err(reason) => {
                self.problems.push(ConfigError::invalid_value(
                    key,
                    &given.source,
                    &given.value,
                    &reason.to_string(),
                ));
                None
            }
        }
    }

    /// Parses a name: not empty, printable and of limited length.
    pub(crate) fn name(&mut self, key: &'static str) -> Option<String> {
        let is_etcd = self.etcd.is_some();
        self.read(key, |text| match text {
            _ if is_etcd => Ok(text.to_owned()),
            "" => Err("must not be empty".into()),
            _ if text.len() > 255 => Err("must not exceed 255 bytes".into()),
            _ if text.chars().any(char::is_control) => Err("contains a control character".into()),
            _ => Ok(text.to_owned()),
        })
    }

    pub(crate) fn path(&mut self, key: &'static str) -> Option<PathBuf> {
        self.read(key, |text| match text {
            "" => Err("must not be empty".into()),
            _ if text.contains('\0') => Err("contains a NUL byte".into()),
            _ if redact::contains_secret(text) => Err(NOT_A_PATH.into()),
            _ => Ok(PathBuf::from(text)),
        })
    }

    pub(crate) fn optional_path(&mut self, key: &'static str) -> Option<PathBuf> {
        if self.is_set(key) {
            self.path(key)
        } else {
            None
        }
    }

    pub(crate) fn flag(&mut self, key: &'static str) -> Option<bool> {
        self.read(key, |text| match text {
            "true" => Ok(true),
            "false" => Ok(false),
            _ => Err("use true or false".into()),
        })
    }

    /// Checks a value exactly as the cluster setting of the same name is checked.
    pub(crate) fn validated(&mut self, key: &'static str) -> Option<String> {
        self.read(key, |text| {
            units::validate(definition(key), text)?;
            Ok(text.to_owned())
        })
    }

    /// Parses an integer within the bounds of its setting.
    pub(crate) fn count(&mut self, key: &'static str) -> Option<u64> {
        let SettingKind::Integer(min, max) = definition(key).kind else {
            unreachable!("{key} is not an integer");
        };

        let is_etcd = self.etcd.is_some();
        let value = self.read(key, |text| {
            let value: Option<u64> = text.parse().ok();
            value
                .filter(|value| is_etcd || (min..=max).contains(value))
                .ok_or_else(|| format!("must be an integer from {min} to {max}").into())
        })?;
        self.within(key, value, (min, max), |value| value.to_string())
    }

    /// Parses a size within the bounds of its setting.
    pub(crate) fn bytes(&mut self, key: &'static str) -> Option<u64> {
        let SettingKind::Bytes(min, max) = definition(key).kind else {
            unreachable!("{key} is not a size");
        };

        let value = self.read(key, units::bytes)?;
        self.within(key, value, (min, max), units::show_bytes)
    }

    /// Parses a duration within the bounds of its setting.
    pub(crate) fn duration(&mut self, key: &'static str) -> Option<Duration> {
        match definition(key).kind {
            SettingKind::Duration(min, max) => {
                let value = self.read(key, |text| Ok(parse_duration(text)?))?;
                self.within(key, value, (min, max), units::show_duration)
            }
            SettingKind::LongDuration(min, max) => {
                let value = self.read(key, units::days)?;
                self.within(key, value, (min, max), units::show_days)
            }
            _ => unreachable!("{key} is not a duration"),
        }
    }

    /// Parses one of the words that its setting allows.
    pub(crate) fn choice(&mut self, key: &'static str) -> Option<&'static str> {
        let SettingKind::Choice(words) = definition(key).kind else {
            unreachable!("{key} is not a choice");
        };

        self.read(key, |text| units::choice(text, words))
    }

    /// Returns the names in an optional list.
    pub(crate) fn names(&mut self, key: &'static str) -> Option<Vec<String>> {
        if !self.is_set(key) {
            return Some(Vec::new());
        }
        self.read(key, |text| match split(text).next() {
            None => Err("must not be empty; omit it to allow all".into()),
            Some(_) => Ok(split(text).map(str::to_owned).collect()),
        })
    }

    /// Returns the Unix socket URLs of a listener. The methods below return the TCP URLs.
    pub(crate) fn unix_urls(&self, key: &'static str) -> Vec<UnixUrl> {
        let given = self.given(key).map(|given| given.value).unwrap_or_default();
        split(&given).filter_map(url::unix).collect()
    }

    /// Parses the URLs of a listener.
    pub(crate) fn listen_urls(&mut self, key: &'static str) -> Option<Vec<ListenUrl>> {
        self.read(key, tcp_urls)
    }

    /// Parses the URLs of an optional listener.
    pub(crate) fn optional_listen_urls(&mut self, key: &'static str) -> Option<Vec<ListenUrl>> {
        if !self.is_set(key) {
            return Some(Vec::new());
        }
        self.read(key, |text| match text {
            "" => Err("must not be empty; omit it to disable the listener".into()),
            _ => tcp_urls(text),
        })
    }

    /// Parses the URLs of a listener, or the value that turns it off.
    pub(crate) fn listen_urls_or_none(&mut self, key: &'static str) -> Option<Vec<ListenUrl>> {
        self.read(key, |text| match text {
            NONE => Ok(Vec::new()),
            "" => Err(format!("must not be empty; use `{NONE}` to disable it").into()),
            _ => tcp_urls(text),
        })
    }

    /// Parses advertised URLs. Returns an empty list if the setting is unset.
    pub(crate) fn advertise_urls(&mut self, key: &'static str) -> Option<Vec<String>> {
        if !self.is_set(key) {
            return Some(Vec::new());
        }

        let parse = self.advertised_url();
        self.read(key, |text| match text {
            "" => Err("must not be empty; omit it to advertise the listen addresses".into()),
            _ => split(text).map(parse).collect(),
        })
    }

    /// Returns the parser of an advertised URL.
    pub(crate) fn advertised_url(&self) -> fn(&str) -> Result<String, InvalidValue> {
        match self.etcd {
            Some(_) => url::advertise_any_port,
            None => url::advertise,
        }
    }

    fn given(&self, key: &'static str) -> Option<RawValue> {
        self.merged.get(key).cloned().or_else(|| {
            let default = definition(key).default?;
            Some(RawValue {
                value: default.to_owned(),
                source: ConfigSource::Default,
            })
        })
    }
}

fn definition(key: &str) -> &'static SettingDefinition {
    host_setting(key).unwrap_or_else(|| unreachable!("{key} is not a host setting"))
}

fn tcp_urls(text: &str) -> Result<Vec<ListenUrl>, InvalidValue> {
    let urls = split(text).filter(|text| url::unix(text).is_none());
    urls.map(url::listen).collect()
}

/// Splits a comma-separated list.
pub(super) fn split(text: &str) -> impl Iterator<Item = &str> {
    text.split(',')
        .map(str::trim)
        .filter(|part| !part.is_empty())
}
