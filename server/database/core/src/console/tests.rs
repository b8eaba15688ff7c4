//! Tests of the console tables, including their restoration from the persisted rows.

use std::collections::BTreeMap;
use std::iter;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_proto::kvorumpb::{
    AuditEvent, AuthOp, ClusterSetting, ConsoleOp, LoginFailed, RecordPut, SessionEnd, SessionKey,
    SettingsUpdate, SetupLinkCreate, SetupLinkRedeem, UserAdd, auth_op, cluster_setting::Value,
    console_op::Op,
};

use super::*;
use crate::auth::{AuthStore, ROOT_USER};
use crate::backend::MetadataWrite;

const HASH: &[u8] = b"$2a$10$hash";
const MINUTE: i64 = 60 * 1000;

/// Console tables with their persisted rows.
#[derive(Default)]
struct Fixture {
    console: ConsoleStore,
    auth: Arc<AuthStore>,
    rows: BTreeMap<String, Bytes>,
    now_ms: i64,
}

impl Fixture {
    fn run(&mut self, op: Op) -> Result<(), ConsoleError> {
        let change = ConsoleOp {
            now_unix_ms: self.now_ms,
            op: Some(op),
        };
        let mut writes = Vec::new();
        let result = self.console.apply(&change, &self.auth, &mut writes);

        for write in writes {
            match write {
                MetadataWrite::MetaPut(key, value) => drop(self.rows.insert(key, value)),
                MetadataWrite::MetaDelete(key) => drop(self.rows.remove(&key)),
                other => panic!("unexpected write: {other:?}"),
            }
        }

        result
    }

    /// Adds a user without a password.
    fn add_user(&mut self, name: &str) {
        let add = auth_op::Op::UserAdd(UserAdd {
            name: name.into(),
            no_password: true,
            ..Default::default()
        });
        let add = AuthOp { op: Some(add) };
        AuthStore::apply(&mut self.auth, &add, 1, &mut Vec::new()).expect("a new user");
    }

    fn create_link(&mut self, code: u8, first_run: bool, user: &str) -> Result<(), ConsoleError> {
        self.run(Op::LinkCreate(SetupLinkCreate {
            code: digest(code),
            lifetime_ms: 15 * MINUTE,
            first_run,
            user: user.into(),
            ..Default::default()
        }))
    }

    /// Uses a link and sets the password, as the state machine does.
    fn use_link(&mut self, code: u8, user: &str) -> Result<(), ConsoleError> {
        self.run(Op::LinkRedeem(SetupLinkRedeem {
            code: digest(code),
            user: user.into(),
            password_hash: Bytes::from_static(HASH),
            ..Default::default()
        }))?;
        AuthStore::set_password(&mut self.auth, user, &HASH.into(), &mut Vec::new());
        Ok(())
    }

    fn assert_restorable(&self) {
        let mut restored = ConsoleStore::default();
        for (key, value) in &self.rows {
            assert!(restored.restore(key, value), "unknown row {key}");
        }
        assert_eq!(restored, self.console);
    }
}

fn digest(n: u8) -> Bytes {
    Bytes::from(vec![n; 32])
}

#[test]
fn first_run_link_creates_root_once() {
    let mut fixture = Fixture::default();
    assert_eq!(fixture.create_link(1, true, ROOT_USER), Ok(()));
    assert_eq!(fixture.create_link(2, true, ROOT_USER), Ok(()));
    assert_eq!(fixture.use_link(1, "eve"), Err(ConsoleError::Malformed));
    assert_eq!(fixture.use_link(1, ROOT_USER), Ok(()));
    assert!(fixture.auth.has_administrator() && fixture.auth.is_root(ROOT_USER));

    let used = fixture.use_link(1, ROOT_USER);
    assert_eq!(used, Err(ConsoleError::LinkUnknown));
    let late = fixture.use_link(2, ROOT_USER);
    assert_eq!(late, Err(ConsoleError::LinkNotNeeded));

    let result = fixture.create_link(3, true, ROOT_USER);
    assert_eq!(result, Err(ConsoleError::LinkNotNeeded));

    // A lost password.
    assert_eq!(fixture.create_link(4, false, ROOT_USER), Ok(()));
    assert_eq!(fixture.use_link(4, ROOT_USER), Ok(()));

    let unknown_user = fixture.create_link(5, false, "eve");
    assert_eq!(unknown_user, Err(ConsoleError::NoUser));
    fixture.assert_restorable();
}

#[test]
fn link_expires() {
    for (elapsed_ms, expected) in [
        (15 * MINUTE - 1, Ok(())),
        (15 * MINUTE, Err(ConsoleError::LinkExpired)),
        (60 * MINUTE, Err(ConsoleError::LinkExpired)),
        (33 * 24 * 60 * MINUTE, Err(ConsoleError::LinkExpired)),
    ] {
        let mut fixture = Fixture::default();
        assert_eq!(fixture.create_link(1, true, ROOT_USER), Ok(()));
        fixture.now_ms = elapsed_ms;
        assert_eq!(
            fixture.use_link(1, ROOT_USER),
            expected,
            "after {elapsed_ms} ms"
        );
    }
}

#[test]
fn session_key_changes_only_on_replace() {
    let mut fixture = Fixture::default();
    let set = |key, replace| {
        Op::SessionKey(SessionKey {
            key: digest(key),
            replace,
            ..Default::default()
        })
    };
    assert_eq!(fixture.run(set(1, false)), Ok(()));
    assert_eq!(fixture.run(set(2, false)), Ok(()));
    assert_eq!(fixture.console.session_key(), Some(&digest(1)));
    assert_eq!(fixture.run(set(3, true)), Ok(()));
    assert_eq!(fixture.console.session_key(), Some(&digest(3)));

    let short = SessionKey::default();
    let result = fixture.run(Op::SessionKey(short));
    assert_eq!(result, Err(ConsoleError::Malformed));
    fixture.assert_restorable();
}

#[test]
fn ended_sessions_are_bounded() {
    let mut fixture = Fixture::default();
    for n in 0..2 * ENDED_MAX as i64 {
        let end = SessionEnd {
            id: Bytes::copy_from_slice(&n.to_be_bytes()),
            expires_unix_ms: n,
            ..Default::default()
        };
        assert_eq!(fixture.run(Op::SessionEnd(end)), Ok(()));
    }

    let ended = |n: i64| fixture.console.has_ended(&n.to_be_bytes());
    assert!(!ended(0) && ended(ENDED_MAX as i64) && ended(2 * ENDED_MAX as i64 - 1));
    fixture.assert_restorable();

    // A proposing member whose clock is far ahead must not revive a session.
    fixture.now_ms = 3650 * 24 * 60 * MINUTE;
    assert_eq!(fixture.run(Op::Audit(AuditEvent::default())), Ok(()));
    assert_eq!(fixture.console.ended_sessions.len(), ENDED_MAX);
    fixture.assert_restorable();
}

#[test]
fn events_are_bounded_per_kind() {
    let mut fixture = Fixture::default();
    fixture.add_user("alice");
    for _ in 0..EVENTS_MAX + 50 {
        let event = AuditEvent {
            actor: "é".repeat(400),
            ..Default::default()
        };
        assert_eq!(fixture.run(Op::Audit(event)), Ok(()));
    }

    let admin_events = |fixture: &Fixture| {
        let events = fixture.console.events(u64::MAX);
        let admin_events =
            events.filter(|event| event.result != "rejected" && event.actor.starts_with('é'));
        admin_events.cloned().collect::<Vec<_>>()
    };
    let before = admin_events(&fixture);
    assert_eq!((before.len(), before[0].actor.len()), (EVENTS_MAX, 256));

    for _ in 0..2 * FAILED_LOGINS_MAX {
        assert_eq!(fixture.run(Op::LoginFailed(LoginFailed::default())), Ok(()));
    }

    fixture.add_user("bob");
    for actor in iter::once("bob").chain(iter::repeat_n("alice", EVENTS_MAX + 50)) {
        let event = AuditEvent {
            actor: actor.into(),
            ..Default::default()
        };
        assert_eq!(fixture.run(Op::Audit(event)), Ok(()));
    }

    assert!(
        fixture
            .console
            .events(u64::MAX)
            .any(|event| event.actor == "bob")
    );
    assert_eq!(admin_events(&fixture), before);

    let events: Vec<_> = fixture.console.events(u64::MAX).collect();
    assert_eq!(events.len(), 2 * EVENTS_MAX + FAILED_LOGINS_MAX);
    assert!(events.is_sorted_by(|a, b| a.number > b.number));

    let older = fixture.console.events(events[3].number).next();
    assert_eq!(older, Some(events[4]), "pagination resumes at any event");
    fixture.assert_restorable();
}

#[test]
fn flood_of_administrators_evicts_only_its_own_subject_from_level_4() {
    for is_level_4 in [false, true] {
        let mut fixture = Fixture::default();
        if is_level_4 {
            fixture.console.enable_eviction_by_subject();
        }

        let flood = ["key changed", "key deleted"].into_iter().cycle();
        let operations = iter::once("certificate issued").chain(flood.take(EVENTS_MAX + 50));
        for (number, operation) in operations.enumerate() {
            let event = AuditEvent {
                actor: format!("admin-{number}"),
                operation: operation.into(),
                ..Default::default()
            };
            assert_eq!(fixture.run(Op::Audit(event)), Ok(()));
        }

        let events = Vec::from_iter(fixture.console.events(u64::MAX));
        assert_eq!(events.len(), EVENTS_MAX);
        assert_eq!(events[EVENTS_MAX - 1].number == 1, is_level_4);
    }
}

#[test]
fn link_rejects_no_password_user_except_root() {
    let mut fixture = Fixture::default();
    fixture.add_user("app");
    fixture.add_user(ROOT_USER);
    let result = fixture.create_link(1, false, "app");
    assert_eq!(result, Err(ConsoleError::NoPassword));
    assert_eq!(fixture.create_link(2, false, ROOT_USER), Ok(()));
    assert_eq!(fixture.use_link(2, ROOT_USER), Ok(()));
    fixture.assert_restorable();
}

#[test]
fn settings_are_stored_and_audited_without_secrets() {
    let mut fixture = Fixture::default();
    let mut update = |settings: &[(&str, Option<Value>)]| {
        let setting = |(name, value): &(&str, Option<Value>)| ClusterSetting {
            name: (*name).into(),
            value: value.clone(),
            ..Default::default()
        };
        let update = SettingsUpdate {
            settings: settings.iter().map(setting).collect(),
            by: "ada".into(),
            ..Default::default()
        };
        assert_eq!(fixture.run(Op::Settings(update)), Ok(()));
        fixture.assert_restorable();
    };

    let text = Some(Value::Text("1".into()));
    update(&[
        ("a", text.clone()),
        ("b", Some(Value::Sealed("canary".into()))),
    ]);
    update(&[("a", text), ("b", None), ("c", None)]);

    let names: Vec<_> = fixture.console.settings().keys().collect();
    assert_eq!(names, ["a"]);
    let events = fixture.console.events(u64::MAX);
    let details: Vec<_> = events.map(|event| event.detail.as_str()).collect();
    assert_eq!(
        details,
        ["b", "b (secret)", "a = 1"],
        "only changes are audited"
    );
}

#[test]
fn records_are_swapped_by_version() {
    let mut fixture = Fixture::default();
    let too_large = RECORD_BYTES_MAX + 1;
    for (expected_version, length, result) in [
        (1, 1, Err(ConsoleError::RecordChanged)),
        (0, 2, Ok(())),
        (0, 3, Err(ConsoleError::RecordChanged)),
        (1, 4, Ok(())),
        (2, too_large, Err(ConsoleError::Malformed)),
    ] {
        let put = RecordPut {
            name: "task".into(),
            expected_version,
            value: vec![0; length].into(),
        };
        assert_eq!(fixture.run(Op::Record(put)), result, "length {length}");
    }

    let record = fixture.console.record("task").expect("it was stored");
    assert_eq!((record.version, record.value.len()), (2, 4));
    assert_eq!(fixture.console.events(u64::MAX).count(), 0);
    fixture.assert_restorable();
}
