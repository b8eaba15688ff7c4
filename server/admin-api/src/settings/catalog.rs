//! Definitions of the cluster settings. A member's option of the same name overrides a setting on that member.

/// Displayed name of the cluster.
pub const CLUSTER_NAME: &str = "cluster-name";
/// Least severe level that is logged.
pub const LOG_LEVEL: &str = "log-level";
/// Storage quota.
pub const QUOTA_BACKEND_BYTES: &str = "quota-backend-bytes";
/// Unit of [`AUTO_COMPACTION_RETENTION`].
pub const AUTO_COMPACTION_MODE: &str = "auto-compaction-mode";
/// History that auto-compaction retains.
pub const AUTO_COMPACTION_RETENTION: &str = "auto-compaction-retention";
/// Backup target.
pub const BACKUP_TARGET: &str = "backup-target";
/// Interval between full snapshots.
pub const BACKUP_INTERVAL: &str = "backup-interval";
/// Backup retention period.
pub const BACKUP_RETENTION: &str = "backup-retention";
/// Member that writes the backups.
pub const BACKUP_MEMBER: &str = "backup-member";
/// Public keys for backup encryption.
pub const BACKUP_PUBLIC_KEYS: &str = "backup-public-keys";
/// URL of the S3 server.
pub const BACKUP_S3_ENDPOINT: &str = "backup-s3-endpoint";
/// Region of the S3 bucket.
pub const BACKUP_S3_REGION: &str = "backup-s3-region";
/// ID of the S3 access key.
pub const BACKUP_S3_ACCESS_KEY: &str = "backup-s3-access-key";
/// Secret of the S3 access key.
pub const BACKUP_S3_SECRET_KEY: &str = "backup-s3-secret-key";
/// Root certificates of the S3 server.
pub const BACKUP_S3_CA: &str = "backup-s3-ca";
/// Notification channels, without their credentials.
pub const NOTIFICATION_CHANNELS: &str = "notification-channels";
/// Credentials of the notification channels.
pub const NOTIFICATION_SECRETS: &str = "notification-secrets";
/// Key prefixes whose values the console masks.
pub const MASKED_PREFIXES: &str = "masked-prefixes";
/// Health checks whose advice is hidden.
pub const DISMISSED_ADVICE: &str = "dismissed-advice";

/// Maximum length of a value, in bytes.
pub const VALUE_BYTES_MAX: usize = 32 * 1024;

/// Group of settings that are checked and edited together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SettingTopic {
    /// Cluster name and log level.
    General,
    /// Quota and auto-compaction.
    Storage,
    /// Backup target and schedule.
    Backups,
    /// Notification channels.
    Notifications,
    /// Behavior of the console.
    Console,
}

/// Syntax of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SettingKind {
    /// One line of text.
    Text,
    /// Text that may have several lines, such as a certificate.
    MultilineText,
    /// One of these words.
    Choice(&'static [&'static str]),
    /// Size such as `8GiB`, within inclusive bounds.
    Bytes {
        /// Lower bound, in bytes.
        min: u64,
        /// Upper bound, in bytes.
        max: u64,
    },
    /// Duration such as `12h` or `30d`, within inclusive bounds.
    Duration {
        /// Lower bound, in seconds.
        min_s: u64,
        /// Upper bound, in seconds.
        max_s: u64,
    },
    /// JSON array of strings.
    List,
    /// JSON document.
    Json,
}

/// Checks a value beyond its syntax. The error says what is expected, and must not quote a secret.
pub type Validator = fn(&str) -> Result<(), String>;

/// Definition of a cluster setting.
#[derive(Clone, Copy, Debug)]
pub struct SettingDefinition {
    /// Name in the API and on the command line.
    pub name: &'static str,
    /// Label in the console.
    pub label: &'static str,
    /// Description, without a trailing period.
    pub help: &'static str,
    /// Group of the setting.
    pub topic: SettingTopic,
    /// Syntax of the value.
    pub kind: SettingKind,
    /// Value while the setting is unset.
    pub default: Option<&'static str>,
    /// The value is stored sealed and is never returned by the API.
    pub is_secret: bool,
    /// Additional check of a value.
    pub validator: Option<Validator>,
}

impl SettingDefinition {
    const fn new(
        topic: SettingTopic,
        name: &'static str,
        label: &'static str,
        kind: SettingKind,
        help: &'static str,
    ) -> Self {
        Self {
            name,
            label,
            help,
            topic,
            kind,
            default: None,
            is_secret: false,
            validator: None,
        }
    }

    const fn default(self, value: &'static str) -> Self {
        Self {
            default: Some(value),
            ..self
        }
    }

    const fn secret(self) -> Self {
        Self {
            is_secret: true,
            ..self
        }
    }

    const fn validator(self, validator: Validator) -> Self {
        Self {
            validator: Some(validator),
            ..self
        }
    }
}

const BACKUP_PERIOD: SettingKind = SettingKind::Duration {
    min_s: 10,
    max_s: 36_500 * 24 * 3600,
};

/// All cluster settings, in display order.
pub const CATALOG: &[SettingDefinition] = &[
    SettingDefinition::new(SettingTopic::General, CLUSTER_NAME, "Cluster name", SettingKind::Text,
        "Name of the cluster in the console and in notifications").validator(cluster_name),
    SettingDefinition::new(SettingTopic::General, LOG_LEVEL, "Log level", SettingKind::Choice(&["debug", "info", "warn", "error"]),
        "Least severe level that members log").default("info"),
    SettingDefinition::new(SettingTopic::Storage, QUOTA_BACKEND_BYTES, "Storage quota", SettingKind::Bytes { min: 16 << 10, max: 1 << 50 },
        "Size at which writes are rejected, such as 8GiB").default("2GiB"),
    SettingDefinition::new(SettingTopic::Storage, AUTO_COMPACTION_MODE, "Compaction mode", SettingKind::Choice(&["periodic", "revision"]),
        "Whether the history retention is a duration or a number of revisions").default("periodic"),
    SettingDefinition::new(SettingTopic::Storage, AUTO_COMPACTION_RETENTION, "History retention", SettingKind::Text,
        "Duration such as 30m, number of revisions, 0 to keep all, or auto for as much as quota and disk allow").default("auto"),
    SettingDefinition::new(SettingTopic::Backups, BACKUP_TARGET, "Backup target", SettingKind::Text,
        "Directory or s3://BUCKET/PREFIX for continuous backups").validator(backup_target),
    SettingDefinition::new(SettingTopic::Backups, BACKUP_INTERVAL, "Snapshot interval", BACKUP_PERIOD,
        "Interval between full snapshots; changes in between are archived within seconds").default("1d"),
    SettingDefinition::new(SettingTopic::Backups, BACKUP_RETENTION, "Backup retention", BACKUP_PERIOD,
        "Period within which any point in time can be restored").default("30d"),
    SettingDefinition::new(SettingTopic::Backups, BACKUP_MEMBER, "Backup member", SettingKind::Text,
        "Member that writes the backups; the leader if unset"),
    SettingDefinition::new(SettingTopic::Backups, BACKUP_PUBLIC_KEYS, "Encryption keys", SettingKind::Text,
        "Public keys for backup encryption, separated by commas"),
    SettingDefinition::new(SettingTopic::Backups, BACKUP_S3_ENDPOINT, "S3 endpoint", SettingKind::Text,
        "URL of the S3 server; Amazon S3 if unset. Changing it requires the secret key"),
    SettingDefinition::new(SettingTopic::Backups, BACKUP_S3_REGION, "S3 region", SettingKind::Text,
        "Region of the bucket; us-east-1 if unset").validator(s3_region),
    SettingDefinition::new(SettingTopic::Backups, BACKUP_S3_ACCESS_KEY, "S3 access key", SettingKind::Text,
        "Access key ID; the IAM role of the host if unset").validator(s3_access_key),
    SettingDefinition::new(SettingTopic::Backups, BACKUP_S3_SECRET_KEY, "S3 secret key", SettingKind::Text,
        "Secret access key").secret(),
    SettingDefinition::new(SettingTopic::Backups, BACKUP_S3_CA, "S3 CA certificate", SettingKind::MultilineText,
        "Root certificates of the S3 server in PEM format; those of the host if unset"),
    SettingDefinition::new(SettingTopic::Notifications, NOTIFICATION_CHANNELS, "Notification channels", SettingKind::Json,
        "Webhooks and email recipients that receive alerts"),
    SettingDefinition::new(SettingTopic::Notifications, NOTIFICATION_SECRETS, "Channel credentials", SettingKind::Json,
        "URLs, tokens and passwords of the notification channels").secret(),
    SettingDefinition::new(SettingTopic::Console, MASKED_PREFIXES, "Masked prefixes", SettingKind::List,
        "Key prefixes whose values are masked until revealed, in addition to Kubernetes Secrets"),
    SettingDefinition::new(SettingTopic::Console, DISMISSED_ADVICE, "Dismissed advice", SettingKind::List,
        "Health checks whose advice is hidden"),
];

/// Returns the definition of a setting.
#[must_use]
pub fn find(name: &str) -> Option<&'static SettingDefinition> {
    CATALOG.iter().find(|definition| definition.name == name)
}

fn cluster_name(text: &str) -> Result<(), String> {
    if text.chars().count() > 64 {
        return Err("must be at most 64 characters long".to_owned());
    }
    Ok(())
}

/// Returns `true` if `text` cannot change the host of a URL that it is inserted into.
fn is_host_safe(text: &str, punctuation: &[u8]) -> bool {
    text.len() <= 255
        && text
            .bytes()
            .all(|b| b.is_ascii_alphanumeric() || punctuation.contains(&b))
}

fn s3_region(text: &str) -> Result<(), String> {
    // "xn--" would start an internationalized label of the host name, which may be invalid.
    if text.len() > 63 || text.contains("--") || !is_host_safe(text, b"-_") {
        return Err("expected a region such as eu-central-1".to_owned());
    }
    Ok(())
}

fn s3_access_key(text: &str) -> Result<(), String> {
    if text.len() > 255 || !text.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err("must be at most 255 ASCII characters, without spaces".to_owned());
    }
    Ok(())
}

fn backup_target(text: &str) -> Result<(), String> {
    let bucket = text
        .strip_prefix("s3://")
        .and_then(|rest| rest.split('/').next());
    let error = match bucket {
        Some("") => "missing bucket; expected s3://BUCKET/PREFIX",
        Some(bucket) if bucket.contains('@') => {
            "must not contain credentials; expected s3://BUCKET/PREFIX"
        }
        Some(bucket) if bucket.starts_with('.') || !is_host_safe(bucket, b"-._") => {
            "invalid bucket name; expected letters, digits, dots and hyphens"
        }
        _ if text.len() > 1024 => "must be at most 1024 bytes long",
        _ if text.split('/').any(|part| part == "..") => "must not contain \"..\"",
        None if !text.starts_with('/') => "expected an absolute path or s3://BUCKET/PREFIX",
        _ => return Ok(()),
    };
    Err(error.to_owned())
}
