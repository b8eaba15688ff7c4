//! The versions of sections that have ended. Each is stored as the revocation of a serial number, so every way back keeps it.
//!
//! A section has a serial number for its name and key. All other marks of it begin with that number.

use std::collections::BTreeSet;

use bytes::Bytes;
use kvorum_proto::kvorumpb::{
    DeclaredAccess, Revocation, Section, SectionKind, revocation::Subject,
};
use prost::Message as _;

use super::CaState;
use super::ended_access::revocation;
use super::persistence::CaTableKey;
use crate::fingerprint::{FINGERPRINT_BYTES, fingerprint};

/// End of the year 9999, which X.509 uses for "no expiry". (RFC 5280, 4.1.2.5)
pub const NO_EXPIRY_UNIX_S: i64 = 253_402_300_799;

/// What has ended a version of a section.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// An edit. Only another one brings it back.
    Edit,
    /// The files that have arrived with hosts. It returns once all declared hosts have it.
    Agreement,
}

/// Gives a fingerprint the form of the CA's serial numbers, which are positive and have no leading zeros.
pub(super) fn serial(fingerprint: &[u8]) -> Bytes {
    let mut bytes = fingerprint.to_vec();
    bytes[0] = bytes[0] & 0x3f | 0x40;
    bytes.into()
}

pub(super) fn section_fingerprint(kind: SectionKind, name: &str, key: &[u8]) -> Bytes {
    let kind = match kind {
        SectionKind::User => "user section",
        SectionKind::Application => "application section",
        SectionKind::Channel => "channel section",
    };
    fingerprint(kind, &[name.as_bytes(), key])
}

/// Returns the serial number that records the end of these `rights` of a section, or with `None`, of the whole section. It has
/// at most the 20 bytes that X.509 allows.
pub(super) fn mark(section: &[u8], ending: Ending, rights: Option<&DeclaredAccess>) -> Bytes {
    let rights = rights.map(DeclaredAccess::encode_to_vec);
    let suffix = match (ending, rights) {
        (Ending::Edit, None) => return serial(section),
        (Ending::Edit, Some(rights)) => fingerprint("declared rights", &[&rights]),
        (Ending::Agreement, None) => fingerprint("removed section", &[]),
        (Ending::Agreement, Some(rights)) => fingerprint("removed rights", &[&rights]),
    };
    [&serial(section), &suffix[..4]].concat().into()
}

/// Returns the marks of the whole section, and of its rights.
fn marks_of(section: &Section, ending: Ending) -> [Bytes; 2] {
    let own = section_fingerprint(section.kind(), &section.name, &section.key);
    [None, section.access.as_ref()].map(|rights| mark(&own, ending, rights))
}

impl CaState {
    /// Returns what has ended this version of a section, unless it has taken effect since.
    #[must_use]
    pub fn ending_of(&self, section: &Section) -> Option<Ending> {
        let mut endings = [Ending::Edit, Ending::Agreement].into_iter();
        endings.find(|ending| {
            let marks = marks_of(section, *ending);
            marks.iter().any(|mark| self.is_serial_revoked(mark))
        })
    }

    /// Returns the revoked serial numbers that are marks of sections, and concern no certificate.
    #[must_use]
    pub fn section_revocations(&self) -> BTreeSet<&Bytes> {
        let users = self.declared_keys.keys();
        let users =
            users.map(|(user, key)| serial(&section_fingerprint(SectionKind::User, user, key)));

        // The serial number of a certificate has no suffix.
        let with_suffix = self.revoked_serials.iter();
        let with_suffix = with_suffix.filter(|(mark, revocation)| {
            mark.len() > FINGERPRINT_BYTES && revocation.is_by_removal
        });
        let sections = with_suffix.map(|(mark, _)| mark.slice(..FINGERPRINT_BYTES));

        let of_section = |section: Bytes| {
            let serials = self.revoked_serials.range(section.clone()..);
            let serials = serials.map(|(serial, _)| serial);
            serials.take_while(move |serial| serial.starts_with(&section))
        };
        BTreeSet::from_iter(sections.chain(users))
            .into_iter()
            .flat_map(of_section)
            .collect()
    }

    /// Records the end of a version. If its name and key have ended too, `is_whole` includes all other rights.
    pub(crate) fn mark_ended(
        &mut self,
        section: &Section,
        ending: Ending,
        is_whole: bool,
        now_unix_s: i64,
    ) {
        let [whole, rights] = marks_of(section, ending);
        if is_whole {
            self.set_mark(&whole, now_unix_s);
        }
        self.set_mark(&rights, now_unix_s);
    }

    /// Records that a version takes effect.
    pub(crate) fn clear_marks(&mut self, section: &Section) {
        for ending in [Ending::Edit, Ending::Agreement] {
            for mark in marks_of(section, ending) {
                self.clear_mark(&mark);
            }
        }
    }

    pub(super) fn set_mark(&mut self, serial: &Bytes, now_unix_s: i64) {
        let removal = Revocation {
            is_by_removal: true,
            ..revocation(Subject::Serial(serial.clone()), "")
        };
        self.revoke_declared(serial, removal, now_unix_s);
    }

    pub(super) fn clear_mark(&mut self, serial: &Bytes) {
        if let Some(revocation) = self.revoked_serials.remove(serial) {
            let lift = self.record_lift(revocation);
            self.writes
                .extend([CaTableKey::RevokedSerial(serial).delete(), lift]);
        }
    }

    pub(super) fn revoke_declared(
        &mut self,
        serial: &Bytes,
        revocation: Revocation,
        now_unix_s: i64,
    ) {
        if self.is_serial_revoked(serial) {
            return;
        }

        let revocation = Revocation {
            since_unix_s: self.revocation_time(revocation.subject.as_ref(), now_unix_s),
            not_after_unix_s: NO_EXPIRY_UNIX_S,
            ..revocation
        };
        self.writes
            .push(CaTableKey::RevokedSerial(serial).put(&revocation));
        self.insert_revocation(revocation);
    }
}
