//! The tables `[applications.NAME]` and `[notifications.NAME]` of the configuration file.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use kvorum_admin::{DeclaredApplication, KeyGroup};
use kvorum_admin_api::Secret;
use kvorum_admin_api::applications::{GrantAccessRequest, KeyScope, Prefixes};
use kvorum_admin_api::notifications::{
    ChannelKind, EmailSettings, SaveChannelRequest, SmtpSecurity,
};
use kvorum_notify::Channels;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use super::error::{ConfigError, InvalidValue};
use super::formation::read_secret;
use super::parser::ConfigParser;
use super::sources::{APPLICATIONS, NOTIFICATIONS};
use crate::host::file_owner::group_id;

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct ApplicationTable {
    prefix: Option<Prefixes>,
    #[serde(default)]
    all_keys: bool,
    #[serde(default)]
    read_only: bool,
    certificate_dir: Option<String>,
    group: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct ChannelTable {
    r#type: ChannelKind,
    url: Option<String>,
    url_file: Option<PathBuf>,
    #[serde(alias = "smtp-password-file")]
    token_file: Option<PathBuf>,
    smtp_host: Option<String>,
    smtp_port: Option<u16>,
    #[serde(default)]
    smtp_security: SmtpSecurity,
    #[serde(default)]
    smtp_user: String,
    #[serde(default)]
    from: String,
    #[serde(default)]
    to: Vec<String>,
}

/// Returns the valid applications.
pub(super) fn applications(
    parser: &mut ConfigParser,
    data_dir: Option<&Path>,
) -> Vec<DeclaredApplication> {
    let mut applications = Vec::new();
    for_each_table(
        parser,
        APPLICATIONS,
        |name, source, table: ApplicationTable| {
            let keys = match (table.prefix, table.all_keys) {
                (Some(prefix), false) => KeyScope::Prefix(prefix),
                (None, true) => KeyScope::All,
                _ => return Err("set either prefix or all-keys = true".into()),
            };
            if let Some(dir) = table.certificate_dir.as_deref().map(Path::new)
                && (dir.is_relative() || data_dir.is_some_and(|data_dir| dir.starts_with(data_dir)))
            {
                return Err(
                    "certificate-dir must be an absolute path outside the data directory".into(),
                );
            }

            let application = DeclaredApplication {
                access: GrantAccessRequest {
                    name,
                    keys,
                    read_only: table.read_only,
                    include_existing_credentials: true,
                    enable_auth: false,
                },
                certificate_dir: table.certificate_dir,
                group: table.group.map(key_group),
                source,
            };
            kvorum_admin::applications::check_declared(&application).map_err(InvalidValue::new)?;
            check_group(&application, &applications)?;
            applications.push(application);
            Ok(())
        },
    );
    applications
}

/// Looks up a group. A missing one is no error, because the application may be installed later.
fn key_group(name: String) -> KeyGroup {
    // To `chown`, the highest number means "unchanged".
    let number = || name.parse::<u32>().ok().filter(|id| *id != u32::MAX);
    let id = group_id(&name).or_else(number);
    KeyGroup { name, id }
}

/// Keys inherit the group of their directory, so one application's group could read the other keys there.
fn check_group(
    application: &DeclaredApplication,
    earlier: &[DeclaredApplication],
) -> Result<(), InvalidValue> {
    let Some(dir) = application.certificate_dir.as_deref().map(Path::new) else {
        return match application.group {
            Some(_) => Err("group requires certificate-dir".into()),
            None => Ok(()),
        };
    };

    let conflicts = |other: &&DeclaredApplication| {
        other.certificate_dir.as_deref().map(Path::new) == Some(dir)
            && other.group != application.group
    };
    match earlier.iter().find(conflicts) {
        Some(other) => Err(format!(
            "{} has the same certificate-dir, but not the same group; give each application its own directory",
            other.access.name
        )
        .into()),
        None => Ok(()),
    }
}

/// Returns the valid channels, with the credentials from their files. A file that cannot be read disables its channel.
pub(super) fn channels(parser: &mut ConfigParser) -> Channels {
    let read = |path: Option<PathBuf>| {
        path.map(|path| read_secret(&path).map(|text| Secret(text.to_string())))
            .transpose()
    };

    let mut channels = Channels::default();
    let mut unreadable = Vec::new();
    for_each_table(parser, NOTIFICATIONS, |name, _, table: ChannelTable| {
        if table.url.is_some() && table.url_file.is_some() {
            return Err("set either url or url-file".into());
        }

        let (secret_url, secret) = match (read(table.url_file), read(table.token_file)) {
            (Ok(url), Ok(token)) => (url, token),
            (Err(error), _) | (_, Err(error)) => {
                unreadable.push(format!("{NOTIFICATIONS}.{name} is disabled: {error}"));
                return Ok(());
            }
        };

        let email = table.smtp_host.map(|host| EmailSettings {
            host,
            port: table
                .smtp_port
                .unwrap_or(table.smtp_security.default_port()),
            security: table.smtp_security,
            user: table.smtp_user,
            from: table.from,
            to: table.to,
        });
        let request = SaveChannelRequest {
            name,
            kind: table.r#type,
            replace: false,
            url: secret_url.or(table.url.map(Secret)),
            secret,
            email,
        };
        channels.save(request, true).map_err(InvalidValue::new)
    });
    for reason in unreadable {
        parser.add_disabled(reason);
    }
    channels
}

/// Calls `add` with the name, source and content of each `[key.NAME]`, and collects the errors.
fn for_each_table<T: DeserializeOwned>(
    parser: &mut ConfigParser,
    key: &str,
    mut add: impl FnMut(String, String, T) -> Result<(), InvalidValue>,
) {
    let Some(given) = parser.merged().get(key).cloned() else {
        return;
    };
    let source = given.source;
    let Ok(tables) = serde_json::from_str::<BTreeMap<String, Map<String, Value>>>(&given.value)
    else {
        let problem = format!("{key} ({source}): expected one table for each, as in [{key}.NAME]");
        return parser.problems.push(ConfigError::new(problem));
    };

    for (name, fields) in tables {
        // TOML puts all that follows a table into it.
        let misplaced = fields
            .keys()
            .find(|field| kvorum_settings::host_setting(field).is_some());
        let table = match misplaced {
            Some(setting) => Err(format!(
                "{setting} is a setting of the host; move it above the first table"
            )
            .into()),
            None => serde_json::from_value(fields.into()).map_err(InvalidValue::new),
        };
        if let Err(reason) = table.and_then(|table| add(name.clone(), source.to_string(), table)) {
            parser.problems.push(ConfigError::new(format!(
                "{key}.{name} ({source}): {reason}"
            )));
        }
    }
}
