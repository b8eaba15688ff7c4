//! Names in place of the hexadecimal IDs of members and certificates.
//!
//! The audit log keeps the IDs, because names are reused. Some of its texts come from the state machine, and so cannot change
//! without a feature level. They are therefore rewritten for display only, and an ID without a known name stays.

use std::collections::BTreeMap;

use kvorum_core::ca::declared_serial;
use kvorum_member::MemberHandle;
use kvorum_proto::AuditOperation;
use kvorum_telemetry::member_names;

/// IDs are random, so a shorter word is something else, such as a port or a name.
const ID_DIGITS_MIN: usize = 10;

/// Finds the names for the IDs in a text.
pub(super) struct Names {
    /// User of each client certificate, by its serial number in hexadecimal.
    holders: BTreeMap<String, String>,
    member: fn(&str) -> Option<String>,
}

impl Names {
    pub(super) fn new(member: &MemberHandle) -> Self {
        let mut holders = BTreeMap::new();
        let ca_state = member.ca_state();
        for key in ca_state.declared_keys() {
            let serial = declared_serial(&key.sha256);
            holders.insert(format!("{serial:x}"), key.user.clone());
        }
        for key in ca_state.client_keys.values() {
            let serials = [&key.id, &key.series, &key.serial].into_iter();
            for serial in serials.chain(&key.earlier_serials) {
                holders.insert(format!("{serial:x}"), key.user.clone());
            }
        }

        Self {
            holders,
            member: member_names::lookup,
        }
    }

    /// Returns `text` with names.
    pub(super) fn apply(&self, text: &str) -> String {
        let mut named = String::new();
        let mut rest = text;
        while let Some((before, id, after)) = split_at_id(rest) {
            rest = after;

            // These forms have the name beside the ID: `kv1, id ID`, `kv1 in place of ID` and `member ID (kv1)`.
            let redundant = [", id ", " in place of "];
            let in_parentheses = after
                .strip_prefix(" (")
                .and_then(|after| after.split_once(')'));
            if let Some(kept) = redundant
                .iter()
                .find_map(|words| before.strip_suffix(words))
            {
                named += kept;
            } else if let Some((kept, (name, after))) =
                before.strip_suffix("member ").zip(in_parentheses)
            {
                named.extend([kept, name]);
                rest = after;
            } else if let Some(user) = self.holders.get(id) {
                named.extend([before, "of ", user.as_str()]);
            } else if let Some(name) = (self.member)(id) {
                named.extend([before.strip_suffix("id ").unwrap_or(before), name.as_str()]);
            } else {
                named.extend([before, id]);
            }
        }

        named + rest
    }
}

/// Returns `true` if the detail of such an event can have an ID. The others may quote keys, which must stay as they are.
pub(super) const fn has_ids(operation: AuditOperation) -> bool {
    use AuditOperation as Op;

    matches!(
        operation,
        Op::AlarmCleared
            | Op::AlarmRaised
            | Op::CertificateRevoked
            | Op::JoinTokenCreated
            | Op::JoinTokenReused
            | Op::LeadershipTransferred
            | Op::LockoutStarted
            | Op::MemberJoined
            | Op::MemberPromoted
            | Op::MemberRemovalRequested
            | Op::MemberRemoved
            | Op::MemberReplaced
            | Op::MemberRestartRequested
            | Op::MemberUpdated
            | Op::MembersRelocated
            | Op::RestartRequested
            | Op::RevocationRemoved
            | Op::WatchCanceled
    )
}

/// Splits a text around its first word that looks like an ID.
fn split_at_id(text: &str) -> Option<(&str, &str, &str)> {
    let mut start = 0;
    for word in text.split([' ', ',', '=', ')']) {
        let end = start + word.len();
        if word.len() >= ID_DIGITS_MIN && word.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Some((&text[..start], word, &text[end..]));
        }
        start = end + 1;
    }

    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replaces_ids_whose_names_are_known() {
        let names = Names {
            holders: BTreeMap::from([("00112233445566778899".to_owned(), "shop".to_owned())]),
            member: |id| (id == "8e9e05c52164694d").then(|| "kv1".to_owned()),
        };

        for (text, expected) in [
            ("kv2, id 91bc3c398fb3c146", "kv2"),
            (
                "kv2, id 91bc3c398fb3c146 to https://b:2380",
                "kv2 to https://b:2380",
            ),
            ("member 91bc3c398fb3c146 (kv2)", "kv2"),
            (
                "member 91bc3c398fb3c146 (kv2) in place of fd422379fda50e48",
                "kv2",
            ),
            (
                "id 8e9e05c52164694d by https://a:2380",
                "kv1 by https://a:2380",
            ),
            (
                "NOSPACE of member 8e9e05c52164694d",
                "NOSPACE of member kv1",
            ),
            (
                "8e9e05c52164694d=10.0.0.1, zürich=10.0.0.2",
                "kv1=10.0.0.1, zürich=10.0.0.2",
            ),
            (
                "Member replaced (member 91bc3c398fb3c146 (kv2) in place of fd422379fda50e48)",
                "Member replaced (kv2)",
            ),
            ("certificate 00112233445566778899", "certificate of shop"),
            ("id fd422379fda50e48", "id fd422379fda50e48"),
        ] {
            assert_eq!(names.apply(text), expected);
        }
    }
}
