//! The columns of the table.

use std::time::Duration;

/// Prefix of the environment variables.
pub const VARIABLE_PREFIX: &str = "KVORUM_";

/// One row of the table.
#[derive(Clone, Copy, Debug)]
pub struct SettingDefinition {
    /// Name of the flag, of the configuration file key and in the API.
    pub name: &'static str,
    /// Label in the console; the name for a setting of the host only.
    pub label: &'static str,
    /// Group of the setting.
    pub topic: SettingTopic,
    /// Where the setting can be set.
    pub scope: Scope,
    /// Type and bounds of the value.
    pub kind: SettingKind,
    /// Placeholder for the value in the help.
    pub value_name: &'static str,
    /// Description in Markdown, without a trailing period.
    pub help: &'static str,
    /// Value while the setting is unset.
    pub default: Option<&'static str>,
    /// Describes a default that is not a fixed value.
    pub default_description: Option<&'static str>,
    /// Value in the example configuration. Required for a host setting without a default.
    pub example: Option<&'static str>,
    /// Markdown link to more details in the manual.
    pub see: Option<&'static str>,
    /// Shown by `--help`, not only by `--help-all`.
    pub is_common: bool,
    /// Accepted, but left out of all lists, because it has no effect or an error message names it when it is needed.
    pub is_hidden: bool,
    /// Expected to differ between members, so the console does not flag differences.
    pub is_per_member: bool,
    /// Stored sealed, and never returned by the API.
    pub is_secret: bool,
    /// Whether a reload applies a new value from the host's configuration.
    pub reload: Reload,
    /// Additional check of a value.
    pub validator: Option<Validator>,
}

/// Where a setting can be set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// In a member's flags, environment or configuration file.
    Host,
    /// In the replicated state, for all members.
    Cluster,
    /// In either; the host's value takes precedence.
    Both,
}

/// Section of the help and the manual. The cluster settings of a topic are checked together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "described by `title`")]
pub enum SettingTopic {
    Site,
    Addresses,
    Cluster,
    Certificates,
    Console,
    Auth,
    Storage,
    Backups,
    Limits,
    Serving,
    Notifications,
    WithoutCa,
    Migration,
}

impl SettingTopic {
    /// Returns the heading of the section.
    #[must_use]
    pub const fn title(self) -> &'static str {
        match self {
            Self::Site => "New site",
            Self::Addresses => "Addresses",
            Self::Cluster => "Cluster",
            Self::Certificates => "Certificates",
            Self::Console => "Console",
            Self::Auth => "Passwords and tokens",
            Self::Storage => "Storage",
            Self::Backups => "Backups",
            Self::Limits => "Limits",
            Self::Serving => "HTTP, gRPC and logging",
            Self::Notifications => "Notifications",
            Self::WithoutCa => "Without the cluster CA",
            Self::Migration => "Migration from etcd",
        }
    }
}

/// Type of a value. Numeric types carry their minimum and maximum, both inclusive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SettingKind {
    /// One line of text.
    Text,
    /// Text that may have several lines, such as a certificate.
    MultilineText,
    /// `true` or `false`.
    Bool,
    /// One of these words.
    Choice(&'static [&'static str]),
    /// Decimal integer.
    Integer(u64, u64),
    /// Size such as `8GiB`.
    Bytes(u64, u64),
    /// Duration in Go's syntax, such as `1m30s`.
    Duration(Duration, Duration),
    /// Duration that may also be a number of days, such as `30d`.
    LongDuration(Duration, Duration),
    /// JSON array of strings.
    List,
    /// JSON document.
    Json,
}

/// Whether a running member accepts a new value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reload {
    /// Any change requires a restart.
    Never,
    /// The path and content of the file may change, but setting or unsetting it requires a restart.
    File,
    /// Any change is applied.
    Always,
}

/// Checks a value beyond its syntax. The error says what is expected.
pub type Validator = fn(&str) -> Result<(), &'static str>;

impl SettingDefinition {
    /// Returns the name of the environment variable.
    #[must_use]
    pub fn variable(&self) -> String {
        let name = self.name.to_uppercase().replace('-', "_");
        format!("{VARIABLE_PREFIX}{name}")
    }

    /// Returns `true` if the flag can be given without a value.
    #[must_use]
    pub fn is_bool(&self) -> bool {
        self.kind == SettingKind::Bool
    }

    /// Returns the help as plain text for the console, with a default that no field can show.
    #[must_use]
    pub fn hint(&self) -> String {
        let help = self.help.replace('`', "");
        match self.default_description {
            Some(default) => format!("{help}. Default: {default}"),
            None => help,
        }
    }

    pub(crate) const fn new(
        topic: SettingTopic,
        name: &'static str,
        (kind, value_name): (SettingKind, &'static str),
        help: &'static str,
    ) -> Self {
        Self {
            name,
            label: name,
            topic,
            scope: Scope::Host,
            kind,
            value_name,
            help,
            default: None,
            default_description: None,
            example: None,
            see: None,
            is_common: false,
            is_hidden: false,
            is_per_member: false,
            is_secret: false,
            reload: Reload::Never,
            validator: None,
        }
    }

    pub(crate) const fn scope(self, scope: Scope, label: &'static str) -> Self {
        Self {
            label,
            scope,
            ..self
        }
    }

    pub(crate) const fn default(self, value: &'static str) -> Self {
        Self {
            default: Some(value),
            ..self
        }
    }

    pub(crate) const fn defaults_to(self, description: &'static str) -> Self {
        Self {
            default_description: Some(description),
            ..self
        }
    }

    pub(crate) const fn example(self, value: &'static str) -> Self {
        Self {
            example: Some(value),
            ..self
        }
    }

    pub(crate) const fn see(self, link: &'static str) -> Self {
        Self {
            see: Some(link),
            ..self
        }
    }

    pub(crate) const fn common(self) -> Self {
        Self {
            is_common: true,
            ..self
        }
    }

    pub(crate) const fn hidden(self) -> Self {
        Self {
            is_hidden: true,
            ..self
        }
    }

    pub(crate) const fn per_member(self) -> Self {
        Self {
            is_per_member: true,
            ..self
        }
    }

    pub(crate) const fn reload(self, reload: Reload) -> Self {
        Self { reload, ..self }
    }

    pub(crate) const fn secret(self) -> Self {
        Self {
            is_secret: true,
            ..self
        }
    }

    pub(crate) const fn validator(self, validator: Validator) -> Self {
        Self {
            validator: Some(validator),
            ..self
        }
    }
}
