//! Names of backup files. They contain all that the choice of files needs, so that a listing suffices.

use std::fmt::{self, Display};

use chrono::{DateTime, Local, NaiveDate, NaiveDateTime, TimeZone, Utc};

const SNAPSHOT: &str = "snapshot";
const CHANGES: &str = "changes";
const ACCESS: &str = "access";
/// Last part of the name of an encrypted file, as `age` has it.
const ENCRYPTED: &str = ".age";
const STAMP: &str = "%Y%m%dT%H%M%S%.3fZ";

/// Snapshot in etcd's format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Snapshot {
    /// Revision of the store in it.
    pub revision: i64,
    /// Time at which the store had at least this revision, milliseconds since 1970.
    pub unix_ms: i64,
    /// The file is encrypted, and its proof.
    pub is_encrypted: bool,
}

/// File with all changes of consecutive revisions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Changes {
    /// First revision.
    pub first: i64,
    /// Last revision.
    pub last: i64,
    /// Time at which the store had at least the last revision, milliseconds since 1970.
    pub unix_ms: i64,
    /// The file is encrypted.
    pub is_encrypted: bool,
}

/// File with all users, roles, certificates and revocations at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Access {
    /// Applied log index. Orders the files, as these changes have no revision and clocks may be wrong.
    pub index: u64,
    /// Revision of the store at that moment.
    pub revision: i64,
    /// Time, milliseconds since 1970.
    pub unix_ms: i64,
    /// The file is encrypted.
    pub is_encrypted: bool,
}

/// File of a backup. The names of encrypted files end in `.age`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum BackupFile {
    /// `snapshot-REVISION-TIME.db`
    Snapshot(Snapshot),
    /// `snapshot-REVISION-TIME.proven`: the snapshot was read back and had the digest of the store.
    Proof(Snapshot),
    /// `changes-FIRST-LAST-TIME.log`
    Changes(Changes),
    /// `access-INDEX-REVISION-TIME.rows`
    Access(Access),
}

impl BackupFile {
    /// Parses a file name; `None` if it is not that of a backup file.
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
                    unix_ms: parse_stamp(time)?,
                    is_encrypted,
                };
                match extension {
                    "db" => Self::Snapshot(snapshot),
                    _ => Self::Proof(snapshot),
                }
            }
            [CHANGES, first, last, time] => Self::Changes(Changes {
                first: first.parse().ok()?,
                last: last.parse().ok()?,
                unix_ms: parse_stamp(time)?,
                is_encrypted,
            }),
            [ACCESS, index, revision, time] => Self::Access(Access {
                index: index.parse().ok()?,
                revision: revision.parse().ok()?,
                unix_ms: parse_stamp(time)?,
                is_encrypted,
            }),
            _ => return None,
        };

        // Other spellings of a number or extension are other files.
        (file.to_string() == name).then_some(file)
    }

    /// Returns `true` if the file is encrypted.
    #[must_use]
    pub const fn is_encrypted(&self) -> bool {
        match self {
            Self::Snapshot(it) | Self::Proof(it) => it.is_encrypted,
            Self::Changes(it) => it.is_encrypted,
            Self::Access(it) => it.is_encrypted,
        }
    }
}

impl Display for BackupFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Snapshot(it) => write_snapshot(f, it, "db"),
            Self::Proof(it) => write_snapshot(f, it, "proven"),
            Self::Changes(it) => {
                let time = stamp(it.unix_ms);
                write!(f, "{CHANGES}-{:019}-{:019}-{time}.log", it.first, it.last)
            }
            Self::Access(it) => {
                let time = stamp(it.unix_ms);
                write!(
                    f,
                    "{ACCESS}-{:020}-{:019}-{time}.rows",
                    it.index, it.revision
                )
            }
        }?;
        f.write_str(if self.is_encrypted() { ENCRYPTED } else { "" })
    }
}

fn write_snapshot(f: &mut fmt::Formatter<'_>, it: &Snapshot, extension: &str) -> fmt::Result {
    let time = stamp(it.unix_ms);
    write!(f, "{SNAPSHOT}-{:019}-{time}.{extension}", it.revision)
}

fn stamp(unix_ms: i64) -> String {
    utc(unix_ms).format(STAMP).to_string()
}

fn parse_stamp(text: &str) -> Option<i64> {
    let time = NaiveDateTime::parse_from_str(text, STAMP).ok()?;
    Some(time.and_utc().timestamp_millis())
}

fn utc(unix_ms: i64) -> DateTime<Utc> {
    DateTime::from_timestamp_millis(unix_ms).unwrap_or_default()
}

/// Formats a time for people: in UTC, to the second.
#[must_use]
pub fn format_time(unix_ms: i64) -> String {
    utc(unix_ms).format("%Y-%m-%d %H:%M:%SZ").to_string()
}

/// Parses a time such as `2026-12-01 14:05`, in the time zone of this machine, or with a `Z` for UTC or an offset such
/// as `+02:00` at its end. Returns milliseconds since 1970.
///
/// # Errors
/// Returns an error if the text is no time, or the clock of this time zone never showed it.
pub fn parse_time(text: &str) -> Result<i64, String> {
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
        .ok_or("write a time as 2026-12-01 14:05, with a Z at its end if it is in UTC")?;

    // Of an hour that the clock showed twice, the first.
    let time = Local.from_local_datetime(&local).earliest();
    let time = time.ok_or("the clocks of this time zone skipped this time: choose another")?;
    Ok(time.timestamp_millis())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_read_as_written() {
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
                BackupFile::Proof(snapshot),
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
    fn times_are_read_with_and_without_a_zone() {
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
