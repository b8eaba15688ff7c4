//! What an administrator can do about a certificate that a root rotation waits for.

use kvorum_admin_api::{RotationStage, format};
use kvorum_core::ca::self_issuer;
use kvorum_pki::{Serial, shell_quote};
use kvorum_proto::kvorumpb::{CertificateEntry, CertificateKind};

/// Returns the advice for a certificate of the old root. `until_unix_s` is the time until which the rotation waits for a
/// replaced certificate, and 0 for one that was not replaced.
pub(super) fn next_step(
    entry: &CertificateEntry,
    until_unix_s: i64,
    stage: RotationStage,
) -> String {
    let issuer = &entry.issued_by;
    let is_member_issued = self_issuer(entry).is_some();
    let is_replaced = until_unix_s > 0;
    let separator = if entry.subject.starts_with('-') {
        "-- "
    } else {
        ""
    };
    let user = shell_quote(&entry.subject);
    let update = match (is_member_issued, is_replaced) {
        (true, _) => format!("redistribute pki/admin.* from {issuer}"),
        (false, true) => "restart the client with its new certificate".to_owned(),
        (false, false) if entry.kind() == CertificateKind::Admin => {
            format!("run `kvorum admin renew {separator}{user}` on the administrator's host")
        }
        (false, false) => format!("run `kvorum app renew {separator}{user}` on the client's host"),
    };

    if stage == RotationStage::RemoveOldRoot {
        return format!(
            "will be rejected once the old root is removed; if it is still used, {update}"
        );
    }

    // A replaced certificate must not be revoked, because that includes its renewal.
    let moment = |unix_s: i64| format::moment(unix_s.saturating_mul(1000));
    let until = moment(until_unix_s);
    let revoke = format!(
        "run `kvorum cert revoke {}`",
        Serial::from_bytes(&entry.serial)
    );
    match (is_replaced, entry.seen_unix_s) {
        (true, 0) => format!(
            "replaced and not seen in use; no action is needed. The rotation waits until {until}"
        ),
        (true, seen_unix_s) => format!(
            "replaced, last used at {}; if that continues, {update}. The rotation waits until {until}, or longer if it \
             is used again",
            moment(seen_unix_s)
        ),
        (false, _) if is_member_issued => {
            format!("{issuer} renews it automatically; if that member was removed, {revoke}")
        }
        (false, _) => format!("not renewed yet; {update}, or {revoke} if it is no longer used"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advises_revocation_only_without_a_replacement() {
        use RotationStage::{ClientGracePeriod as Grace, RemoveOldRoot as Removal};

        for (issued_by, seen_unix_s, until_unix_s, stage, part, revokes) in [
            (
                "root",
                0,
                0,
                Grace,
                "`kvorum admin renew -- '-a b'` on",
                true,
            ),
            ("root", 0, 60, Grace, "no action is needed", false),
            ("root", 30, 60, Grace, "restart the client", false),
            ("root", 0, 0, Removal, "will be rejected once", false),
            ("member a1", 0, 0, Grace, "member a1 renews it", true),
            (
                "member a1",
                30,
                60,
                Grace,
                "pki/admin.* from member a1",
                false,
            ),
        ] {
            let entry = CertificateEntry {
                serial: vec![0x1b].into(),
                kind: CertificateKind::Admin.into(),
                subject: "-a b".into(),
                issued_by: issued_by.into(),
                seen_unix_s,
                ..CertificateEntry::default()
            };
            let text = next_step(&entry, until_unix_s, stage);
            assert!(text.contains(part), "{text}");
            assert_eq!(text.contains("`kvorum cert revoke 1b`"), revokes, "{text}");
        }
    }
}
