//! Tests of changes to users, roles and permissions.

use kvorum_proto::authpb::permission::Type;
use kvorum_proto::kvorumpb::{self, auth_op::Op};

use super::{
    AuthEvent, AuthInfo, AuthStore, Error, RequiredPermission, Tables, add, grant, grant_role,
    revoke, revoke_role, token, tokens_revoked,
};

const ENABLE: Op = Op::Enable(kvorumpb::AuthEnable {});
const DISABLE: Op = Op::Disable(kvorumpb::AuthDisable {});

/// Applies a change and checks the error, or the increase of the auth revision.
fn check(mut tables: Tables, op: Op, expected: Result<u64, Error>) {
    let before = tables.auth.revision();
    let original = tables.auth.clone();
    let description = format!("{op:?}");
    let changed = tables.change(op);
    let increase = changed.map(|_| tables.auth.revision() - before);
    assert_eq!(increase, expected, "{description}");

    if expected.is_err() {
        assert_eq!(
            original, tables.auth,
            "{description} was rejected but changed the state"
        );
    }

    let mut restored = AuthStore::default();
    for (key, value) in &tables.rows {
        assert!(restored.restore(key, value), "{key}");
    }

    restored.finish_restore();
    assert_eq!(
        restored, *tables.auth,
        "persisted state after {description}"
    );
    let rows = tables.auth.to_metadata_writes();
    assert!(rows.len() >= tables.rows.len(), "{rows:?}");
}

fn add_without_hash(user: &str, no_password: bool) -> Op {
    Op::UserAdd(kvorumpb::UserAdd {
        name: user.into(),
        password_hash: bytes::Bytes::new(),
        no_password,
    })
}

#[test]
fn enable_requires_root_user_with_root_role() {
    let empty = Tables::default;
    check(empty(), ENABLE, Err(Error::RootUserNotExist));
    let without_root_role = empty().with_user("root", &["a"]);
    check(without_root_role, ENABLE, Err(Error::RootRoleNotExist));
    check(empty().with_user("root", &["root"]), ENABLE, Ok(0));
    check(empty().enabled(), ENABLE, Ok(0));
}

#[test]
fn disable_advances_revision_and_revokes_tokens() {
    check(Tables::default(), DISABLE, Ok(0));
    check(Tables::default().enabled(), DISABLE, Ok(1));
    let mut tables = Tables::default().enabled();
    let first = tables.change(DISABLE).expect("always allowed");
    assert_eq!(first.event, Some(AuthEvent::AllTokensRevoked));
    let second = tables.change(DISABLE).expect("always allowed");
    assert_eq!((second.tables_changed, second.event), (false, None));
}

#[test]
fn user_add_requires_unique_nonempty_name() {
    let tables = || Tables::default().with_user("a", &[]);
    check(tables(), add("b"), Ok(1));
    check(tables(), add_without_hash("b", true), Ok(1));
    check(tables(), add("a"), Err(Error::UserExists));
    check(tables(), add(""), Err(Error::UserEmpty));
}

#[test]
fn user_delete_protects_root_when_enabled() {
    let tables = || Tables::default().with_user("a", &["r"]);
    let delete = |name: &str| Op::UserDelete(name.into());
    check(tables(), delete("a"), Ok(1));
    check(tables(), delete("b"), Err(Error::UserNotFound));
    check(
        tables().enabled(),
        delete("root"),
        Err(Error::InvalidAuthMgmt),
    );
    check(tables().with_user("root", &["root"]), delete("root"), Ok(1));
    let deleted = tables().change(delete("a")).expect("exists");
    assert_eq!(deleted.event, tokens_revoked("a"));
}

#[test]
fn password_change_revokes_tokens() {
    let change = |name: &str| {
        Op::UserChangePassword(kvorumpb::UserPassword {
            name: name.into(),
            password_hash: bytes::Bytes::from_static(b"new"),
        })
    };

    let mut tables = Tables::default().with_user("a", &["r"]).enabled();
    check(tables.clone(), change("a"), Ok(1));
    check(tables.clone(), change("b"), Err(Error::UserNotFound));
    let changed = tables.change(change("a")).expect("exists");
    assert_eq!(changed.event, tokens_revoked("a"));
    assert_eq!(
        tables.auth.password_hash("a").expect("has a password"),
        "new"
    );
    assert_eq!(tables.auth.user("a").expect("still exists").roles, ["r"]);
}

#[test]
fn no_password_user_ignores_password_change() {
    let mut tables = Tables::default().enabled();
    tables.must_change(add_without_hash("a", true));
    tables.must_change(Op::UserChangePassword(kvorumpb::UserPassword {
        name: "a".into(),
        password_hash: bytes::Bytes::from_static(b"new"),
    }));
    assert_eq!(tables.auth.password_hash("a"), Err(Error::NoPasswordUser));

    assert!(tables.auth.user("a").expect("exists").password.is_empty());
}

#[test]
fn native_users_are_checked_when_auth_disabled() {
    let off = Tables::default().with_user("a", &["r"]);
    let write = [RequiredPermission::write(b"k", b"")];
    let revision = off.auth.revision();
    let authorize = |user: &AuthInfo| off.auth.authorize(user, &write);
    assert_eq!(authorize(&AuthInfo::user("a", revision)), Ok(()));
    let native = AuthInfo::native_user("a", revision);
    assert_eq!(authorize(&native), Err(Error::PermissionDenied));
    let sent = AuthInfo::from_wire(native.to_wire().as_ref());
    assert_eq!(sent, native);
}

#[test]
fn access_to_all_keys_includes_compaction_only_under_native_rules() {
    let tables = Tables::default()
        .with_grant("all", Type::Readwrite, b"\0", b"\0")
        .with_grant("reader", Type::Read, b"\0", b"\0")
        .with_grant("most", Type::Readwrite, b"/", b"\0")
        .with_user("all", &["all"])
        .with_user("reader", &["reader"])
        .with_user("most", &["most"])
        .enabled();

    let required = RequiredPermission::Compaction;
    for (user, by_etcd_rules, by_native_rules) in [
        ("root", true, true),
        ("all", false, true),
        ("reader", false, false),
        ("most", false, false),
        ("unknown", false, false),
    ] {
        let native = AuthInfo::native_user(user, tables.auth.revision());
        let is_allowed = tables.auth.authorize(&native, &[required]).is_ok();
        assert_eq!(is_allowed, by_native_rules, "{user}");
        assert_eq!(
            tables.authorize(user, required).is_ok(),
            by_etcd_rules,
            "{user}"
        );
    }
}

#[test]
fn grants_and_revokes_roles() {
    let tables = || Tables::default().with_user("a", &["r"]);
    check(tables(), grant_role("a", "r"), Ok(0));
    check(tables(), grant_role("a", "root"), Ok(1));
    check(tables(), grant_role("a", "s"), Err(Error::RoleNotFound));
    check(tables(), grant_role("b", "r"), Err(Error::UserNotFound));
    check(tables(), revoke_role("a", "r"), Ok(1));
    check(tables(), revoke_role("a", "s"), Err(Error::RoleNotGranted));
    check(tables(), revoke_role("b", "r"), Err(Error::UserNotFound));

    let on = tables().enabled();
    let protected = revoke_role("root", "root");
    check(on, protected.clone(), Err(Error::InvalidAuthMgmt));
    let off = tables().with_user("root", &["root"]);
    check(off, protected, Ok(1));
}

#[test]
fn user_roles_are_sorted() {
    let tables = Tables::default().with_user("a", &["z", "b", "root", "m"]);
    let user = tables.auth.user("a").expect("exists");
    assert_eq!(user.roles, ["b", "m", "root", "z"]);
}

#[test]
fn role_delete_removes_role_from_users() {
    let tables = || {
        Tables::default()
            .with_user("a", &["r", "s"])
            .with_grant("r", Type::Read, b"k", b"")
    };
    check(tables(), Op::RoleAdd("t".into()), Ok(1));
    check(tables(), Op::RoleAdd("r".into()), Err(Error::RoleExists));
    check(tables(), Op::RoleAdd(String::new()), Err(Error::RoleEmpty));
    check(tables(), Op::RoleDelete("r".into()), Ok(1));
    check(
        tables(),
        Op::RoleDelete("t".into()),
        Err(Error::RoleNotFound),
    );

    let mut with_root = tables();
    with_root.must_change(Op::RoleAdd("root".into()));
    let delete = Op::RoleDelete("root".into());
    check(with_root.clone(), delete.clone(), Ok(1));
    check(with_root.enabled(), delete, Err(Error::InvalidAuthMgmt));

    let mut enabled = tables().enabled();
    enabled
        .authorize("a", RequiredPermission::read(b"k", b""))
        .expect("granted");
    enabled.must_change(Op::RoleDelete("r".into()));
    assert_eq!(enabled.auth.user("a").expect("still exists").roles, ["s"]);

    let denied = enabled.authorize("a", RequiredPermission::read(b"k", b""));
    assert_eq!(denied, Err(Error::PermissionDenied));
}

#[test]
fn permission_requires_key_or_valid_interval() {
    let tables = || Tables::default().with_grant("r", Type::Read, b"k", b"");
    let read = |key: &[u8], end: &[u8]| grant("r", Type::Read, key, end);
    for (key, end) in [
        (&b"a"[..], &b""[..]),
        (b"a", b"\0"),
        (b"a", b"b"),
        (b"\0", b"\0"),
    ] {
        check(tables(), read(key, end), Ok(1));
    }

    for (key, end) in [
        (&b"b"[..], &b"a"[..]),
        (b"a", b"a"),
        (b"", b""),
        (b"", b"\0"),
        (b"", b"z"),
    ] {
        check(tables(), read(key, end), Err(Error::InvalidAuthMgmt));
    }

    let no_permission = Op::RoleGrantPermission(kvorumpb::RoleGrant {
        role: "r".into(),
        permission: None,
    });
    check(tables(), no_permission, Err(Error::PermissionNotGiven));

    let unknown = grant("s", Type::Read, b"a", b"");
    check(tables(), unknown, Err(Error::RoleNotFound));
    check(tables(), revoke("r", b"k", b""), Ok(1));
    check(
        tables(),
        revoke("r", b"k", b"l"),
        Err(Error::PermissionNotGranted),
    );
    check(tables(), revoke("s", b"k", b""), Err(Error::RoleNotFound));
}

#[test]
fn grant_replaces_permission_on_same_interval() {
    let tables = Tables::default()
        .with_grant("r", Type::Readwrite, b"a", b"")
        .with_grant("r", Type::Readwrite, b"a", b"b")
        .with_grant("r", Type::Read, b"a", b"b");
    let role = tables.auth.role("r").expect("exists");
    let kinds: Vec<i32> = role.key_permission.iter().map(|p| p.perm_type).collect();
    assert_eq!(kinds, [Type::Readwrite as i32, Type::Read as i32]);
}

#[test]
fn root_role_lists_full_permission() {
    let mut tables = Tables::default().with_grant("r", Type::Read, b"a", b"b");
    assert_eq!(tables.auth.permissions("root"), Err(Error::RoleNotFound));
    tables.must_change(Op::RoleAdd("root".into()));
    tables.must_change(grant("root", Type::Read, b"x", b""));

    let permissions = tables.auth.permissions("root").expect("exists");
    let permissions: Vec<_> = permissions
        .iter()
        .map(|p| (p.perm_type, p.key.as_ref(), p.range_end.as_ref()))
        .collect();
    assert_eq!(
        permissions,
        [(Type::Readwrite as i32, &b""[..], &b"\0"[..])]
    );
    assert_eq!(tables.auth.permissions("r").expect("exists").len(), 1);
}

#[test]
fn token_requires_current_auth_revision() {
    let mut tables = Tables::default().with_user("a", &[]).enabled();
    let now = tables.auth.revision();
    let issued = tables.change(token("a", now)).expect("allowed");
    assert!(!issued.tables_changed);
    assert_eq!(
        issued.event,
        Some(AuthEvent::TokenIssued {
            user: "a".into(),
            token_sha256: [7; 32],
            index: tables.index,
        })
    );
    assert_eq!(tables.change(token("b", now)), Err(Error::AuthFailed));
    assert_eq!(
        tables.change(token("a", now - 1)),
        Err(Error::AuthOldRevision)
    );

    let mut none = tables.clone();
    none.must_change(add_without_hash("b", true));
    let now = none.auth.revision();
    assert_eq!(none.change(token("b", now)), Err(Error::AuthFailed));

    tables.must_change(DISABLE);
    let now = tables.auth.revision();
    assert_eq!(tables.change(token("a", now)), Err(Error::AuthNotEnabled));
}

#[test]
fn adjacent_grants_cover_intervals_across_them() {
    let tables = Tables::default()
        .with_user("u", &["r", "s"])
        .with_grant("r", Type::Read, b"a", b"b")
        .with_grant("s", Type::Readwrite, b"b", b"d")
        .with_grant("r", Type::Read, b"d", b"")
        .with_grant("r", Type::Write, b"x", b"\0")
        .enabled();
    let read = |key: &[u8], end: &[u8]| tables.authorize("u", RequiredPermission::read(key, end));
    let write = |key: &[u8], end: &[u8]| tables.authorize("u", RequiredPermission::write(key, end));
    let denied = Err(Error::PermissionDenied);
    assert_eq!(read(b"a", b"d"), Ok(()));
    assert_eq!(read(b"a", b"d\0"), Ok(()));
    assert_eq!(read(b"a", b"d\0\0"), denied);
    assert_eq!(read(b"a", b"\0"), denied);
    assert_eq!(read(b"d", b""), Ok(()));
    assert_eq!(read(b"d\0", b""), denied);
    assert_eq!(read(b"A", b"b"), denied);
    assert_eq!(read(b"x", b""), denied);
    assert_eq!(write(b"a", b""), denied);
    assert_eq!(write(b"c", b"d"), Ok(()));
    assert_eq!(write(b"y", b"\0"), Ok(()));
    assert_eq!(write(b"w", b"\0"), denied);
    assert_eq!(write(b"x", b"zzz"), Ok(()));

    // An empty interval counts as its first key.
    assert_eq!(read(b"b", b"a"), Ok(()));
    assert_eq!(read(b"x", b"a"), denied);
}

#[test]
fn insufficient_credentials_have_specific_errors() {
    let mut tables = Tables::default().with_user("u", &[]).enabled();
    let key = RequiredPermission::read(b"k", b"");
    let admin = RequiredPermission::RootRole;
    for (caller, required, expected) in [
        (AuthInfo::anonymous(), key, Err(Error::UserEmpty)),
        (AuthInfo::anonymous(), admin, Err(Error::UserEmpty)),
        (
            AuthInfo::anonymous(),
            RequiredPermission::Authenticated,
            Err(Error::UserEmpty),
        ),
        (AuthInfo::user("", 9), key, Err(Error::UserEmpty)),
        (tables.caller("unknown"), key, Err(Error::PermissionDenied)),
        (tables.caller("unknown"), admin, Err(Error::UserNotFound)),
        (
            tables.caller("unknown"),
            RequiredPermission::Authenticated,
            Ok(()),
        ),
        (tables.caller("u"), admin, Err(Error::PermissionDenied)),
        (tables.caller("root"), admin, Ok(())),
        (tables.caller("root"), key, Ok(())),
        (AuthInfo::user("root", 1), key, Err(Error::AuthOldRevision)),
        (AuthInfo::user("root", 1), admin, Ok(())),
        (AuthInfo::internal(), key, Ok(())),
        (AuthInfo::internal(), admin, Ok(())),
    ] {
        let found = tables.auth.authorize(&caller, &[required]);
        assert_eq!(found, expected, "{caller:?} {required:?}");
    }

    tables.must_change(DISABLE);
    assert_eq!(
        tables.auth.authorize(&AuthInfo::anonymous(), &[key, admin]),
        Ok(())
    );
}

#[test]
fn users_can_read_themselves_and_their_roles() {
    let tables = Tables::default().with_user("u", &["r"]).enabled();
    let denied = Err(Error::PermissionDenied);
    assert_eq!(
        tables.authorize("u", RequiredPermission::SelfOrRoot("u")),
        Ok(())
    );
    assert_eq!(
        tables.authorize("u", RequiredPermission::SelfOrRoot("root")),
        denied
    );
    assert_eq!(
        tables.authorize("u", RequiredPermission::RoleHolderOrRoot("r")),
        Ok(())
    );
    assert_eq!(
        tables.authorize("u", RequiredPermission::RoleHolderOrRoot("s")),
        denied
    );
    assert_eq!(
        tables.authorize("root", RequiredPermission::SelfOrRoot("u")),
        Ok(())
    );

    assert_eq!(
        tables.authorize("root", RequiredPermission::RoleHolderOrRoot("r")),
        Ok(())
    );
}

#[test]
fn root_role_permits_everything() {
    let tables = Tables::default().with_user("u", &["root"]).enabled();
    assert_eq!(tables.authorize("u", RequiredPermission::RootRole), Ok(()));
    assert_eq!(
        tables.authorize("u", RequiredPermission::write(b"\0", b"\0")),
        Ok(())
    );
}

#[test]
fn auth_info_round_trips() {
    for caller in [
        AuthInfo::internal(),
        AuthInfo::anonymous(),
        AuthInfo::user("u", 7),
    ] {
        let wire = caller.to_wire();
        assert_eq!(AuthInfo::from_wire(wire.as_ref()), caller);
    }
}
