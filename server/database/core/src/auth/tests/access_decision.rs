//! Tests that access decisions list the right permissions and agree with `authorize`.

use kvorum_proto::authpb::permission::Type;

use super::super::{AccessDecision, KeyAccess};
use super::{RequiredPermission, Tables};
use crate::mvcc::interval::Interval;
use crate::mvcc::interval_set::IntervalSet;

/// Formats a decision as its verdict and the permissions that it lists.
fn format_decision(decision: Option<AccessDecision<'_>>) -> String {
    let (verdict, listed) = match decision {
        None => return "no user".into(),
        Some(AccessDecision::Root) => return "root".into(),
        Some(AccessDecision::Allowed(listed)) => ("allowed", listed),
        Some(AccessDecision::Denied(listed)) => ("denied", listed),
    };
    let listed = listed.iter().map(|entry| {
        let permission = entry.permission;
        let key = &permission.key;
        let end = &permission.range_end;
        let [key, end] = [key, end].map(|bytes| bytes.escape_ascii().to_string());
        format!(" {}:{}:{key}:{end}", entry.role, permission.perm_type)
    });
    verdict.to_owned() + &listed.collect::<String>()
}

#[test]
fn lists_deciding_or_closest_permissions() {
    let tables = Tables::default()
        .with_grant("app", Type::Readwrite, b"app/", b"app0")
        .with_grant("reader", Type::Read, b"app/", b"app0")
        .with_grant("reader", Type::Read, b"app0", b"c")
        .with_grant("reader", Type::Write, b"motd", b"")
        .with_user("ada", &["app"])
        .with_user("bob", &["reader"])
        .with_user("eve", &[])
        .with_user("root", &["root"]);

    let read = KeyAccess::Read;
    let write = KeyAccess::Write;
    for (user, access, key, end, expected) in [
        ("ada", write, "app/x", "", "allowed app:2:app/:app0"),
        ("ada", read, "app/", "app0", "allowed app:2:app/:app0"),
        ("ada", read, "app/", "b", "denied app:2:app/:app0"),
        ("ada", read, "other", "", "denied"),
        ("bob", write, "app/x", "", "denied reader:0:app/:app0"),
        ("bob", read, "motd", "", "denied reader:1:motd:"),
        (
            "bob",
            read,
            "app/x",
            "b",
            "allowed reader:0:app/:app0 reader:0:app0:c",
        ),
        ("eve", read, "app/x", "", "denied"),
        ("root", write, "\0", "\0", "root"),
        ("unknown", read, "app/x", "", "no user"),
    ] {
        let keys = Interval::new(key.as_bytes(), end.as_bytes());
        let decision = tables.auth.decide_access(user, access, keys);
        assert_eq!(
            format_decision(decision),
            expected,
            "{user} {access:?} {key} {end}"
        );
    }
}

/// Tests all pairs of permissions over a few adjacent keys against all intervals of those keys.
#[test]
fn agrees_with_authorize() {
    const ENDS: [&[u8]; 6] = [b"", b"\0", b"a", b"a\0", b"b", b"c"];

    let keys = ENDS.iter().skip(2);
    let intervals: Vec<(&[u8], &[u8])> = keys.flat_map(|key| ENDS.map(|end| (*key, end))).collect();
    let is_valid = |(key, end): &(&[u8], &[u8])| matches!(*end, b"" | b"\0") || key < end;
    let valid: Vec<_> = intervals.iter().copied().filter(is_valid).collect();
    let kinds = [Type::Read, Type::Write, Type::Readwrite];
    let base = Tables::default().enabled().with_user("u", &["one", "two"]);
    for (first, kind) in valid
        .iter()
        .flat_map(|interval| kinds.map(|kind| (interval, kind)))
    {
        let one = base.clone().with_grant("one", kind, first.0, first.1);
        for second in &valid {
            let tables = one
                .clone()
                .with_grant("two", Type::Read, second.0, second.1);
            for (key, end) in &intervals {
                let keys = Interval::new(key, end);
                for (access, required) in [
                    (KeyAccess::Read, RequiredPermission::Read(keys)),
                    (KeyAccess::Write, RequiredPermission::Write(keys)),
                ] {
                    let decision = tables.auth.decide_access("u", access, keys);
                    let is_allowed = match &decision {
                        Some(AccessDecision::Allowed(listed)) => {
                            let listed = listed
                                .iter()
                                .map(|entry| entry.permission)
                                .map(|p| Interval::new(&p.key, &p.range_end));
                            assert!(IntervalSet::union(listed).covers(keys), "{decision:?}");
                            true
                        }
                        _ => false,
                    };
                    let authorized = tables.authorize("u", required).is_ok();
                    assert_eq!(is_allowed, authorized, "{keys:?} {access:?} {decision:?}");
                }
            }
        }
    }
}
