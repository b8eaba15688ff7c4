//! Backup file names. They encode everything needed to plan a restore, so a directory listing is sufficient.

use std::fmt::{self, Display};

use chrono::{DateTime, Local, NaiveDate, NaiveDateTime, TimeZone, Utc};

const SNAPSHOT: &str = "snapshot";
const CHANGES: &str = "changes";
const ACCESS: &str = "access";
/// Suffix of encrypted files, by the convention of `age`.
const ENCRYPTED: &str = ".age";
const TIMESTAMP_FORMAT: &str = "%Y%m%dT%H%M%S%.3fZ";

/// Snapshot in etcd's format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Snapshot {
    /// Store revision of the snapshot.
    pub revision: i64,
    /// Time at which the store had reached this revision, in Unix milliseconds.
    pub unix_ms: i64,
    /// Whether the snapshot and its verification marker are encrypted.
    pub is_encrypted: bool,
}

/// File with all changes in a range of revisions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Changes {
    pub first: i64,
    /// Last revision, inclusive.
    pub last: i64,
    /// Time at which the store had reached the last revision, in Unix milliseconds.
    pub unix_ms: i64,
    pub is_encrypted: bool,
}

/// File with all users, roles, certificates and revocations at one point in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Access {
    /// Applied log index. Orders the files, as these changes have no revision and clocks may be wrong.
    pub index: u64,
    /// Store revision when the file was written.
    pub revision: i64,
    /// Time of writing, in Unix milliseconds.
    pub unix_ms: i64,
    pub is_encrypted: bool,
}

/// A backup file. The names of encrypted files end in `.age`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum BackupFile {
    /// `snapshot-REVISION-TIME.db`
    Snapshot(Snapshot),
    /// `snapshot-REVISION-TIME.verified`: marks a snapshot that was read back and matched the store's hash.
    Verified(Snapshot),
    /// `changes-FIRST-LAST-TIME.delta`
    Changes(Changes),
    /// `access-INDEX-REVISION-TIME.state`
    Access(Access),
}

impl BackupFile {
    /// Parses a file name. Returns `None` if it is not the name of a backup file.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        let plain = name.strip_suffix(ENCRYPTED);
        let is_encrypted = plain.is_some();
        let (stem, extension) = plain.unwrap_or(name).rsplit_once('.')?;
        let parts: Vec<&str> = stem.split('-').collect();
        let file = match parts[..] {
            [SNAPSHOT, revision, time] => {
                let snapshot = Snapshot {
                    revision: revision.parse().ok()?,
                    unix_ms: parse_timestamp(time)?,
                    is_encrypted,
                };
                match extension {
                    "db" => Self::Snapshot(snapshot),
                    _ => Self::Verified(snapshot),
                }
            }
            [CHANGES, first, last, time] => Self::Changes(Changes {
                first: first.parse().ok()?,
                last: last.parse().ok()?,
                unix_ms: parse_timestamp(time)?,
                is_encrypted,
            }),
            [ACCESS, index, revision, time] => Self::Access(Access {
                index: index.parse().ok()?,
                revision: revision.parse().ok()?,
                unix_ms: parse_timestamp(time)?,
                is_encrypted,
            }),
            _ => return None,
        };

        // Accept only the canonical spelling of numbers and extensions.
        (file.to_string() == name).then_some(file)
    }

    /// Returns `true` for the name of a file that only a development build writes. Its snapshots have today's names,
    /// because they have etcd's format and restore like any other.
    pub(crate) fn is_development_name(name: &str) -> bool {
        const EXTENSIONS: [(&str, &str); 3] = [
            (".proven", ".verified"),
            (".log", ".delta"),
            (".rows", ".state"),
        ];

        EXTENSIONS.iter().any(|(old, current)| {
            name.contains(old) && Self::parse(&name.replace(old, current)).is_some()
        })
    }

    #[must_use]
    pub const fn is_encrypted(&self) -> bool {
        match self {
            Self::Snapshot(file) | Self::Verified(file) => file.is_encrypted,
            Self::Changes(file) => file.is_encrypted,
            Self::Access(file) => file.is_encrypted,
        }
    }
}

impl Display for BackupFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Snapshot(file) => write_snapshot(f, file, "db"),
            Self::Verified(file) => write_snapshot(f, file, "verified"),
            Self::Changes(file) => {
                let time = format_timestamp(file.unix_ms);
                write!(
                    f,
                    "{CHANGES}-{:019}-{:019}-{time}.delta",
                    file.first, file.last
                )
            }
            Self::Access(file) => {
                let time = format_timestamp(file.unix_ms);
                write!(
                    f,
                    "{ACCESS}-{:020}-{:019}-{time}.state",
                    file.index, file.revision
                )
            }
        }?;
        f.write_str(if self.is_encrypted() { ENCRYPTED } else { "" })
    }
}

fn write_snapshot(f: &mut fmt::Formatter<'_>, snapshot: &Snapshot, extension: &str) -> fmt::Result {
    let time = format_timestamp(snapshot.unix_ms);
    write!(f, "{SNAPSHOT}-{:019}-{time}.{extension}", snapshot.revision)
}

fn format_timestamp(unix_ms: i64) -> String {
    utc(unix_ms).format(TIMESTAMP_FORMAT).to_string()
}

fn parse_timestamp(text: &str) -> Option<i64> {
    let time = NaiveDateTime::parse_from_str(text, TIMESTAMP_FORMAT).ok()?;
    Some(time.and_utc().timestamp_millis())
}

fn utc(unix_ms: i64) -> DateTime<Utc> {
    DateTime::from_timestamp_millis(unix_ms).unwrap_or_default()
}

/// Formats a time for display, in UTC with second precision.
#[must_use]
pub fn format_time(unix_ms: i64) -> String {
    utc(unix_ms).format("%Y-%m-%d %H:%M:%SZ").to_string()
}

/// Error returned by [`parse_time`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ParseTimeError {
    #[error("expected a time such as 2026-12-01 14:05, followed by Z for UTC")]
    InvalidFormat,
    /// The time falls into a daylight saving gap.
    #[error("this time does not exist in the local time zone")]
    Nonexistent,
}

/// Parses a time such as `2026-12-01 14:05` into Unix milliseconds. The local time zone applies unless the text ends in
/// `Z` or an offset such as `+02:00`.
pub fn parse_time(text: &str) -> Result<i64, ParseTimeError> {
    let text = text.trim().replace('T', " ");
    let with_zone = ["%Y-%m-%d %H:%M:%S%.f%#z", "%Y-%m-%d %H:%M%#z"];
    let zoned = text.replace('Z', "+00:00");
    let zoned = with_zone
        .iter()
        .find_map(|format| DateTime::parse_from_str(&zoned, format).ok());
    if let Some(time) = zoned {
        return Ok(time.timestamp_millis());
    }

    let local = ["%Y-%m-%d %H:%M:%S%.f", "%Y-%m-%d %H:%M"];
    let local = local
        .iter()
        .find_map(|format| NaiveDateTime::parse_from_str(&text, format).ok())
        .or_else(|| {
            let day = NaiveDate::parse_from_str(&text, "%Y-%m-%d").ok()?;
            day.and_hms_opt(0, 0, 0)
        })
        .ok_or(ParseTimeError::InvalidFormat)?;

    // A local time is ambiguous when daylight saving time ends; use the earlier one.
    let time = Local.from_local_datetime(&local).earliest();
    let time = time.ok_or(ParseTimeError::Nonexistent)?;
    Ok(time.timestamp_millis())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_names_round_trip() {
        for is_encrypted in [false, true] {
            let snapshot = Snapshot {
                revision: 12,
                unix_ms: 1_796_133_900_250,
                is_encrypted,
            };
            let changes = Changes {
                first: 13,
                last: i64::MAX,
                unix_ms: 0,
                is_encrypted,
            };

            for file in [
                BackupFile::Snapshot(snapshot),
                BackupFile::Verified(snapshot),
                BackupFile::Changes(changes),
            ] {
                assert_eq!(BackupFile::parse(&file.to_string()), Some(file));
            }

            let name = BackupFile::Snapshot(snapshot).to_string();
            let end = if is_encrypted { "db.age" } else { "db" };
            assert_eq!(
                name,
                format!("snapshot-0000000000000000012-20261201T140500.250Z.{end}")
            );

            for other in [
                &name.replace("000012", "12"),
                &name.replace(".db", ".part"),
                &format!("{name}.age.age"),
                "x",
            ] {
                assert_eq!(BackupFile::parse(other), None, "{other}");
            }
        }
    }

    #[test]
    fn parses_times_with_and_without_zone() {
        let utc = 1_796_133_900_000;
        for text in [
            "2026-12-01 14:05Z",
            "2026-12-01T16:05:00+02:00",
            "2026-12-01 14:05:00.000Z",
        ] {
            assert_eq!(parse_time(text), Ok(utc), "{text}");
        }

        assert_eq!(format_time(utc), "2026-12-01 14:05:00Z");
        let local = parse_time("2026-12-01 14:05").expect("a time");
        assert!((local - utc).abs() <= 14 * 3_600_000);

        for bad in [
            "",
            "14:05",
            "yesterday",
            "2026-13-01 14:05",
            "2026-12-01 25:00Z",
        ] {
            assert!(parse_time(bad).is_err(), "{bad}");
        }
    }
}
