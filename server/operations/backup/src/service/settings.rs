//! Derives the service's configuration from the effective settings of this member, and checks changes to them.
//!
//! An administrator of the cluster need not be one of its hosts, so the cluster settings are not trusted with what a
//! host provides: a directory must lie under an allowed path, and the host's S3 credentials never go to an endpoint
//! from the cluster settings.

use std::time::Duration;

use kvorum_core::MemberId;
use kvorum_member::MemberHandle;
use kvorum_member::settings::{SettingsView, values};
use kvorum_pki::recovery_key::BackupKey;
use kvorum_pki::text_file;
use kvorum_settings::{
    BACKUP_INTERVAL, BACKUP_KEY, BACKUP_KEY_FILE, BACKUP_MEMBER, BACKUP_RETENTION,
    BACKUP_S3_ACCESS_KEY, BACKUP_S3_CA, BACKUP_S3_ENDPOINT, BACKUP_S3_REGION, BACKUP_S3_SECRET_KEY,
    BACKUP_TARGET,
};
use url::Url;

use super::config::{BackupConfig, HostConfig};
use crate::backup_target::{S3Account, S3Config};

/// Maximum length of an S3 endpoint.
const ENDPOINT_BYTES_MAX: usize = 1024;

/// Setting whose value cannot be used. The message quotes no secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("setting {name}: {reason}")]
pub struct InvalidSetting {
    pub(super) name: &'static str,
    reason: String,
}

fn invalid(name: &'static str, reason: impl ToString) -> InvalidSetting {
    let reason = reason.to_string();
    InvalidSetting { name, reason }
}

/// Returns the configuration, or `None` if backups are off.
pub(super) fn read(
    view: &SettingsView,
    host: &HostConfig,
) -> Result<Option<BackupConfig>, InvalidSetting> {
    let key = backup_key(view, host)?;
    let endpoint = view.get(BACKUP_S3_ENDPOINT).map(endpoint).transpose()?;
    let ca = view.get(BACKUP_S3_CA);
    if ca
        .as_deref()
        .is_some_and(|pem| kvorum_net::tls_config(Some(pem.as_bytes())).is_err())
    {
        return Err(invalid(BACKUP_S3_CA, "expected certificates in PEM format"));
    }

    let Some(target) = view.get(BACKUP_TARGET) else {
        return Ok(None);
    };

    let s3 = if target.starts_with(crate::backup_target::S3) && !host.defines_s3(view) {
        Some(S3Config {
            region: view.get(BACKUP_S3_REGION),
            ca,
            account: account(view, endpoint)?,
        })
    } else {
        None
    };
    Ok(Some(BackupConfig {
        target,
        allowed_paths: (!view.is_local(BACKUP_TARGET)).then(|| host.allowed_paths.clone()),
        s3,
        interval: period(view, BACKUP_INTERVAL)?,
        retention: period(view, BACKUP_RETENTION)?,
        member: view.get(BACKUP_MEMBER),
        key,
        is_drill: view.is_restore_drill(),
    }))
}

/// Checks changed settings without any I/O. Returns the new configuration if this member may take backups with it.
pub(super) fn check(
    handle: &MemberHandle,
    new: &SettingsView,
    host: &HostConfig,
) -> Result<Option<BackupConfig>, InvalidSetting> {
    let old = handle.settings().view();
    let keeps_secret =
        new.get(BACKUP_S3_SECRET_KEY).is_some() && !new.is_updated(&old, BACKUP_S3_SECRET_KEY);
    if keeps_secret && new.is_updated(&old, BACKUP_S3_ENDPOINT) {
        let reason = "enter it again when changing backup-s3-endpoint; a stored key is not used with another server";
        return Err(invalid(BACKUP_S3_SECRET_KEY, reason));
    }

    let member = new.get(BACKUP_MEMBER);
    let is_eligible = |name: &String| {
        let mut members = handle.members().into_iter();
        members.any(|member| member.name == *name && !handle.is_arbiter(MemberId(member.id)))
    };
    if new.is_updated(&old, BACKUP_MEMBER) && member.as_ref().is_some_and(|name| !is_eligible(name))
    {
        let reason = "expected the name of a member that is not an arbiter";
        return Err(invalid(BACKUP_MEMBER, reason));
    }

    let identity = handle.identity();
    let is_candidate =
        !handle.is_arbiter(identity.member_id) && member.is_none_or(|name| name == identity.name);
    Ok(read(new, host)?.filter(|_| is_candidate))
}

fn period(view: &SettingsView, name: &'static str) -> Result<Duration, InvalidSetting> {
    let text = view.get_or_default(name).unwrap_or_default();
    values::days(&text).map_err(|error| invalid(name, error))
}

/// Returns the members' part of the recovery key. The cluster's key replaces the host's, which a thief may have.
pub(super) fn backup_key(
    view: &SettingsView,
    host: &HostConfig,
) -> Result<Option<BackupKey>, InvalidSetting> {
    if view.unreadable().any(|name| name == BACKUP_KEY) {
        return Err(invalid(BACKUP_KEY, "failed to decrypt it"));
    }
    if let Some(text) = view.get(BACKUP_KEY) {
        return text
            .parse()
            .map(Some)
            .map_err(|error| invalid(BACKUP_KEY, error));
    }

    let Some(path) = &host.key_file else {
        return Ok(None);
    };
    let unusable = |error: &dyn std::fmt::Display| {
        invalid(BACKUP_KEY_FILE, format!("{}: {error}", path.display()))
    };
    let text = text_file::read_to_string(path).map_err(|error| unusable(&error))?;
    text.parse().map(Some).map_err(|error| unusable(&error))
}

/// Returns the key without which no backup is taken.
pub(super) fn required_key(config: &BackupConfig) -> Result<BackupKey, InvalidSetting> {
    let reason = "backups need a recovery key: create one with `kvorum backup setup --recovery-key FILE`, or on the \
                  console's Backups page";
    config
        .key
        .clone()
        .ok_or_else(|| invalid(BACKUP_TARGET, reason))
}

/// Normalizes an endpoint. The S3 client panics on a URL that one of the two parsers rejects.
fn endpoint(text: String) -> Result<String, InvalidSetting> {
    let is_usable = |url: &Url| {
        matches!(url.scheme(), "http" | "https")
            && !url.authority().contains('@')
            && url.query().or(url.fragment()).is_none()
            && url.as_str().len() <= ENDPOINT_BYTES_MAX
            && url.as_str().parse::<hyper::Uri>().is_ok()
    };

    let url = Url::parse(&text).ok().filter(is_usable);
    let reason =
        "expected a URL such as https://s3.example.com:9000, without credentials or a query";
    url.map(String::from)
        .ok_or_else(|| invalid(BACKUP_S3_ENDPOINT, reason))
}

fn account(
    view: &SettingsView,
    endpoint: Option<String>,
) -> Result<Option<S3Account>, InvalidSetting> {
    let access_key = view.get(BACKUP_S3_ACCESS_KEY);
    match (access_key, view.get(BACKUP_S3_SECRET_KEY)) {
        (Some(access_key), Some(secret_key)) => Ok(Some(S3Account {
            endpoint,
            access_key,
            secret_key: secret_key.into(),
        })),
        (Some(_), None) => Err(invalid(BACKUP_S3_SECRET_KEY, "required with an access key")),
        (None, Some(_)) => Err(invalid(BACKUP_S3_ACCESS_KEY, "required with a secret key")),
        (None, None) if endpoint.is_none() => Ok(None),
        (None, None) => Err(invalid(
            BACKUP_S3_ACCESS_KEY,
            "required with an endpoint, because the host's role is used only with Amazon S3",
        )),
    }
}
