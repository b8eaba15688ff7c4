//! The tables `[applications.NAME]`, `[users.NAME]` and `[notifications.NAME]` of the configuration file.

use std::path::{Path, PathBuf};

use kvorum_admin::declared_users::{self, UserAccess};
use kvorum_admin::{DeclaredApplication, DeclaredChannels, DeclaredUser, KeyGroup};
use kvorum_admin_api::Secret;
use kvorum_admin_api::applications::{GrantAccessRequest, KeyScope, Prefixes};
use kvorum_admin_api::notifications::{
    ChannelKind, EmailSettings, SaveChannelRequest, SmtpSecurity,
};
use kvorum_notify::Channels;
use kvorum_pki::PublicKeyDigest;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde::de::value::MapDeserializer;
use toml::de::DeTable;

use super::error::{ConfigError, InvalidValue};
use super::formation::read_secret;
use super::parser::ConfigParser;
use super::sources::{APPLICATIONS, ConfigSource, NOTIFICATIONS, RawValue, USERS, json_of};
use super::toml_file::LineIndex;
use crate::host::file_owner::group_id;

/// Stands in for the content of a file that is not read. It is valid as a URL, a token and a password.
const UNREAD_SECRET: &str = "https://example.invalid/unread";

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
struct UserTable {
    public_key: PublicKeyField,
    access: Option<AccessField>,
    prefix: Option<Prefixes>,
    #[serde(default)]
    all_keys: bool,
    #[serde(default)]
    read_only: bool,
}

#[derive(Deserialize)]
#[serde(try_from = "String")]
struct PublicKeyField(PublicKeyDigest);

impl TryFrom<String> for PublicKeyField {
    type Error = &'static str;

    /// The error does not quote the text, which may be the private key.
    fn try_from(text: String) -> Result<Self, Self::Error> {
        PublicKeyDigest::parse(&text).map(Self).ok_or(
            "invalid public-key: expected sha256: and 64 hexadecimal digits, as `kvorum admin keygen` prints them",
        )
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
enum AccessField {
    Administrator,
    Observer,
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

/// Returns the valid users.
pub(super) fn users(
    parser: &mut ConfigParser,
    applications: &[DeclaredApplication],
) -> Vec<DeclaredUser> {
    let mut users: Vec<DeclaredUser> = Vec::new();
    for_each_table(parser, USERS, |name, source, table: UserTable| {
        let is_read_only = table.read_only;
        let access = match (table.access, table.prefix, table.all_keys) {
            (Some(_), ..) if is_read_only => {
                return Err("read-only goes with prefix or all-keys, not with access".into());
            }
            (Some(AccessField::Administrator), None, false) => UserAccess::Administrator,
            (Some(AccessField::Observer), None, false) => UserAccess::Observer,
            (None, Some(prefix), false) => UserAccess::Keys(KeyScope::Prefix(prefix), is_read_only),
            (None, None, true) => UserAccess::Keys(KeyScope::All, is_read_only),
            _ => return Err("set exactly one of access, prefix and all-keys = true".into()),
        };
        let section = declared_users::section(&name, table.public_key.0, &access)
            .map_err(InvalidValue::new)?;

        if applications.iter().any(|other| other.access.name == name) {
            return Err("an application has the same name".into());
        }
        if let Some(other) = users
            .iter()
            .find(|other| other.section.sha256 == section.sha256)
        {
            let name = &other.section.user;
            return Err(
                format!("{name} has the same public-key; give each user its own key").into(),
            );
        }

        users.push(DeclaredUser { section, source });
        Ok(())
    });
    users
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
pub(super) fn channels(parser: &mut ConfigParser) -> DeclaredChannels {
    let reads_files = parser.reads_files;
    let read = |path: Option<PathBuf>| match path {
        None => Ok(None),
        Some(path) if reads_files => read_secret(&path).map(|text| Some(Secret(text.to_string()))),
        Some(_) => Ok(Some(Secret(UNREAD_SECRET.to_owned()))),
    };

    let mut channels = Channels::default();
    let mut unreadable = Vec::new();
    let mut reasons = Vec::new();
    for_each_table(parser, NOTIFICATIONS, |name, _, table: ChannelTable| {
        if table.url.is_some() && table.url_file.is_some() {
            return Err("set either url or url-file".into());
        }

        let (secret_url, secret) = match (read(table.url_file), read(table.token_file)) {
            (Ok(url), Ok(token)) => (url, token),
            (Err(error), _) | (_, Err(error)) => {
                reasons.push(format!("{NOTIFICATIONS}.{name} is disabled: {error}"));
                unreadable.push(name);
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
    for reason in reasons {
        parser.add_disabled(reason);
    }
    DeclaredChannels {
        channels,
        unreadable,
    }
}

/// Calls `add` with the name, source and content of each `[key.NAME]`, and collects the errors.
fn for_each_table<T: DeserializeOwned>(
    parser: &mut ConfigParser,
    key: &str,
    mut add: impl FnMut(String, String, T) -> Result<(), InvalidValue>,
) {
    let Some(RawValue {
        value: text,
        source: ConfigSource::File(path, line),
    }) = parser.merged().get(key).cloned()
    else {
        return;
    };
    let lines = LineIndex::new(&text);
    let source_at = |offset| ConfigSource::File(path.clone(), lines.line_of(offset));
    let not_a_table = |source| {
        ConfigError::new(format!(
            "{key} ({source}): expected one table for each, as in [{key}.NAME]"
        ))
    };

    // Syntax errors were reported when the file was read.
    let (file, _) = DeTable::parse_recoverable(&text);
    let Some(tables) = file
        .get_ref()
        .get(key)
        .and_then(|value| value.get_ref().as_table())
    else {
        return parser
            .problems
            .push(not_a_table(ConfigSource::File(path.clone(), line)));
    };

    for (name, value) in tables {
        let start = name.span().start;
        let Some(fields) = value.get_ref().as_table() else {
            parser.problems.push(not_a_table(source_at(start)));
            continue;
        };

        let name = name.get_ref();
        let added = parse_table(fields).and_then(|table| {
            add(name.to_string(), source_at(start).to_string(), table)
                .map_err(|reason| vec![(None, reason)])
        });
        for (offset, reason) in added.err().into_iter().flatten() {
            let source = source_at(offset.unwrap_or(start));
            parser.problems.push(ConfigError::new(format!(
                "{key}.{name} ({source}): {reason}"
            )));
        }
    }
}

/// An error about one field has that field's offset in the file.
type FieldError = (Option<usize>, InvalidValue);

/// Parses the fields of a table, and returns an error for each invalid one.
fn parse_table<T: DeserializeOwned>(fields: &DeTable<'_>) -> Result<T, Vec<FieldError>> {
    let mut fields = fields.clone();
    let mut errors = Vec::new();
    loop {
        match parse_fields(&fields) {
            Ok(table) if errors.is_empty() => return Ok(table),
            Err((Some(offset), reason)) => {
                fields = fields
                    .into_iter()
                    .filter(|(name, _)| name.span().start != offset)
                    .collect();
                errors.push((Some(offset), reason));
            }
            Err(missing) if errors.is_empty() => return Err(vec![missing]),
            // A field that is missing now may be one of the invalid ones.
            _ => return Err(errors),
        }
    }
}

fn parse_fields<T: DeserializeOwned>(fields: &DeTable<'_>) -> Result<T, FieldError> {
    // TOML puts all that follows a table into it.
    if let Some(name) = fields
        .keys()
        .find(|name| kvorum_settings::host_setting(name.get_ref()).is_some())
    {
        let reason = format!(
            "{} is a setting of the host; move it above the first table",
            name.get_ref()
        );
        return Err((Some(name.span().start), reason.into()));
    }

    // serde stops at the first invalid field, and reports a missing one after the last.
    let mut offset = None;
    let mut remaining = fields.iter();
    let entries = std::iter::from_fn(|| {
        let field = remaining.next();
        offset = field.map(|(name, _)| name.span().start);
        field.map(|(name, value)| (name.get_ref().to_string(), json_of(value.get_ref())))
    });
    T::deserialize(MapDeserializer::new(entries)).map_err(|error: serde_json::Error| {
        // serde quotes a value of the wrong type.
        let reason = kvorum_pki::redact::input(&error.to_string());
        (offset, reason.into())
    })
}

#[cfg(test)]
mod tests {
    use kvorum_test_support::TempDir;

    use super::super::sources::merge;
    use super::*;

    #[test]
    fn error_names_the_line_of_its_field_or_table() {
        let valid = "[applications.a]\nprefix = '/a/'\n\n[applications.b]\nprefix = '/b/'\n";
        for (last, line) in [
            ("log-levl = 'warn'", 6),
            ("log-level = 'warn'", 6),
            ("read-only = 'yes'", 6),
            ("all-keys = true", 4),
        ] {
            let dir = TempDir::new();
            let flags = vec![(
                "config",
                dir.write("kvorum.toml", &format!("{valid}{last}")),
            )];
            let mut parser =
                ConfigParser::new(merge(flags, std::iter::empty()).expect("is TOML").0, None);
            applications(&mut parser, None);

            let error = parser.problems[0].to_string();
            assert!(error.contains(&format!(" line {line})")), "{error}");
        }
    }
}
