//! Tests of the console tables, each with a restart from the persisted rows at its end.

use std::collections::BTreeMap;
use std::iter;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_proto::kvorumpb::{
    AuditEvent, AuthOp, ConsoleOp, LoginFailed, SessionEnd, SessionKey, SetupLinkCreate,
    SetupLinkRedeem, UserAdd, auth_op, console_op::Op,
};

use super::login_throttle::SUBJECTS_MAX;
use super::*;
use crate::auth::{AuthStore, ROOT_USER};
use crate::backend::MetadataWrite;

const HASH: &[u8] = b"$2a$10$hash";
const MINUTE: i64 = 60 * 1000;

/// Console tables with their persisted rows.
#[derive(Default)]
struct Kept {
    console: ConsoleStore,
    auth: Arc<AuthStore>,
    rows: BTreeMap<String, Bytes>,
    now_ms: i64,
}

impl Kept {
    fn run(&mut self, op: Op) -> Result<(), ConsoleError> {
        self.run_under(RULES, op)
    }

    /// Applies a change under the rules of a version.
    fn run_under(&mut self, rules: u32, op: Op) -> Result<(), ConsoleError> {
        let change = ConsoleOp {
            now_unix_ms: self.now_ms,
            rules,
            op: Some(op),
        };
        let mut writes = Vec::new();
        let result = self.console.apply(&change, &self.auth, &mut writes);

        for write in writes {
            match write {
                MetadataWrite::MetaPut(key, value) => drop(self.rows.insert(key, value)),
                MetadataWrite::MetaDelete(key) => drop(self.rows.remove(&key)),
                other => panic!("the console keeps rows of the meta table only: {other:?}"),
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
            life_ms: 15 * MINUTE,
            first_run,
            user: user.into(),
            ..Default::default()
        }))
    }

    /// Uses a link and sets the password, as the state machine does.
    fn use_link(&mut self, code: u8, user: &str) -> Result<(), ConsoleError> {
        self.run(Op::LinkUse(SetupLinkRedeem {
            code: digest(code),
            user: user.into(),
            password_hash: Bytes::from_static(HASH),
            ..Default::default()
        }))?;
        AuthStore::set_password(&mut self.auth, user, &HASH.into(), &mut Vec::new());
        Ok(())
    }

    /// Counts a wrong password, and returns the pause after it.
    fn fail(&mut self, subject: &str) -> i64 {
        let fail = LoginFailed {
            subject: subject.into(),
            ..Default::default()
        };
        assert_eq!(self.run(Op::Fail(fail)), Ok(()));
        self.pause_ms(subject)
    }

    fn pause_ms(&self, subject: &str) -> i64 {
        let failed = self.console.throttle().get(subject, self.now_ms);
        failed.retry_after_ms(self.now_ms)
    }

    fn assert_restorable(&self) {
        let mut again = ConsoleStore::default();
        for (key, value) in &self.rows {
            assert!(again.restore(key, value), "{key} is nobody's row");
        }
        assert_eq!(again, self.console);
    }
}

fn digest(n: u8) -> Bytes {
    Bytes::from(vec![n; 32])
}

#[test]
fn the_first_link_makes_root_and_is_worthless_after() {
    let mut kept = Kept::default();
    assert_eq!(kept.create_link(1, true, ROOT_USER), Ok(()));
    assert_eq!(kept.create_link(2, true, ROOT_USER), Ok(()));
    assert_eq!(kept.use_link(1, "eve"), Err(ConsoleError::Malformed));
    assert_eq!(kept.use_link(1, ROOT_USER), Ok(()));
    assert!(kept.auth.has_administrator() && kept.auth.is_root(ROOT_USER));

    let used = kept.use_link(1, ROOT_USER);
    assert_eq!(used, Err(ConsoleError::LinkUnknown));
    let late = kept.use_link(2, ROOT_USER);
    assert_eq!(late, Err(ConsoleError::LinkNotNeeded));

    let again = kept.create_link(3, true, ROOT_USER);
    assert_eq!(again, Err(ConsoleError::LinkNotNeeded));

    // A lost password.
    assert_eq!(kept.create_link(4, false, ROOT_USER), Ok(()));
    assert_eq!(kept.use_link(4, ROOT_USER), Ok(()));

    let nobody = kept.create_link(5, false, "eve");
    assert_eq!(nobody, Err(ConsoleError::NoUser));
    kept.assert_restorable();
}

#[test]
fn a_link_expires_to_the_second() {
    for (late_ms, expected) in [
        (15 * MINUTE - 1, Ok(())),
        (15 * MINUTE, Err(ConsoleError::LinkExpired)),
        (60 * MINUTE, Err(ConsoleError::LinkExpired)),
        (33 * 24 * 60 * MINUTE, Err(ConsoleError::LinkUnknown)),
    ] {
        let mut kept = Kept::default();
        assert_eq!(kept.create_link(1, true, ROOT_USER), Ok(()));
        kept.now_ms = late_ms;
        assert_eq!(kept.use_link(1, ROOT_USER), expected, "after {late_ms} ms");
    }
}

#[test]
fn the_first_session_key_stays_until_it_is_replaced() {
    let mut kept = Kept::default();
    let set = |key, replace| {
        Op::SessionKey(SessionKey {
            key: digest(key),
            replace,
            ..Default::default()
        })
    };
    assert_eq!(kept.run(set(1, false)), Ok(()));
    assert_eq!(kept.run(set(2, false)), Ok(()));
    assert_eq!(kept.console.session_key(), Some(&digest(1)));
    assert_eq!(kept.run(set(3, true)), Ok(()));
    assert_eq!(kept.console.session_key(), Some(&digest(3)));

    let short = SessionKey::default();
    let refused = kept.run(Op::SessionKey(short));
    assert_eq!(refused, Err(ConsoleError::Malformed));
    kept.assert_restorable();
}

#[test]
fn ended_sessions_take_bounded_room_and_the_newest_stay() {
    let mut kept = Kept::default();
    for n in 0..2 * ENDED_MAX as i64 {
        let end = SessionEnd {
            id: Bytes::copy_from_slice(&n.to_be_bytes()),
            expires_unix_ms: n,
            ..Default::default()
        };
        assert_eq!(kept.run(Op::SessionEnd(end)), Ok(()));
    }

    let ended = |n: i64| kept.console.has_ended(&n.to_be_bytes());
    assert!(!ended(0) && ended(ENDED_MAX as i64) && ended(2 * ENDED_MAX as i64 - 1));
    kept.assert_restorable();

    // The clock of the proposing member may be a month ahead.
    kept.now_ms = 30 * 24 * 60 * MINUTE;
    assert_eq!(kept.run(Op::Audit(AuditEvent::default())), Ok(()));
    assert!(kept.console.has_ended(&(ENDED_MAX as i64).to_be_bytes()));

    kept.now_ms *= 2;
    assert_eq!(kept.run(Op::Audit(AuditEvent::default())), Ok(()));
    assert!(kept.console.ended_sessions.is_empty());
    kept.assert_restorable();
}

#[test]
fn events_are_bounded_and_nobody_can_displace_those_that_matter_more() {
    let mut kept = Kept::default();
    kept.add_user("alice");
    for _ in 0..EVENTS_MAX + 50 {
        let event = AuditEvent {
            who: "é".repeat(400),
            ..Default::default()
        };
        assert_eq!(kept.run(Op::Audit(event)), Ok(()));
    }

    let done = |kept: &Kept| {
        let events = kept.console.events(u64::MAX);
        let done = events.filter(|event| event.result != "refused" && event.who.starts_with('é'));
        done.cloned().collect::<Vec<_>>()
    };
    let before = done(&kept);
    assert_eq!((before.len(), before[0].who.len()), (EVENTS_MAX, 256));

    for _ in 0..2 * FAILED_LOGINS_MAX {
        assert_eq!(kept.run(Op::Fail(LoginFailed::default())), Ok(()));
    }

    kept.add_user("bob");
    for who in iter::once("bob").chain(iter::repeat_n("alice", EVENTS_MAX + 50)) {
        let event = AuditEvent {
            who: who.into(),
            ..Default::default()
        };
        assert_eq!(kept.run(Op::Audit(event)), Ok(()));
    }

    assert!(
        kept.console
            .events(u64::MAX)
            .any(|event| event.who == "bob")
    );
    assert_eq!(done(&kept), before);

    let events: Vec<_> = kept.console.events(u64::MAX).collect();
    assert_eq!(events.len(), 2 * EVENTS_MAX + FAILED_LOGINS_MAX);
    assert!(events.is_sorted_by(|a, b| a.number > b.number));

    let older = kept.console.events(events[3].number).next();
    assert_eq!(older, Some(events[4]), "a page ends anywhere");
    kept.assert_restorable();
}

#[test]
fn pauses_double_to_a_quarter_of_an_hour_and_many_names_do_not_end_them() {
    const SECOND: i64 = 1000;

    let mut kept = Kept {
        now_ms: 1_700_000_000_000,
        ..Default::default()
    };
    let pauses: Vec<i64> = (0..17).map(|_| kept.fail("user ada") / SECOND).collect();
    let expected = [
        0, 0, 0, 0, 1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 900, 900, 900,
    ];
    assert_eq!(pauses, expected);

    for n in 0..2 * SUBJECTS_MAX {
        assert_eq!(kept.fail(&format!("user {n}")), 0);
    }

    assert_eq!(kept.pause_ms("user ada"), 15 * MINUTE);
    let rows = kept.rows.keys();
    let counted = rows.filter(|key| key.starts_with("console/throttle/"));
    assert_eq!(counted.count(), SUBJECTS_MAX);

    kept.assert_restorable();
    kept.now_ms += 15 * MINUTE;
    assert_eq!(kept.pause_ms("user ada"), 0);
    assert_eq!(kept.fail("user ada"), 15 * MINUTE);

    kept.now_ms += 25 * 60 * MINUTE;
    assert_eq!(kept.fail("user ada"), 0, "a day without guesses is enough");
    kept.now_ms += 32 * 24 * 60 * MINUTE;
    assert_eq!(kept.run(Op::Audit(AuditEvent::default())), Ok(()));
    assert_eq!(*kept.console.throttle(), LoginThrottle::default());
    kept.assert_restorable();
}

#[test]
fn a_link_gives_no_password_to_users_without_one_except_for_root() {
    let mut kept = Kept::default();
    kept.add_user("app");
    kept.add_user(ROOT_USER);
    let refused = kept.create_link(1, false, "app");
    assert_eq!(refused, Err(ConsoleError::NoPassword));
    assert_eq!(kept.create_link(2, false, ROOT_USER), Ok(()));
    assert_eq!(kept.use_link(2, ROOT_USER), Ok(()));
    kept.assert_restorable();
}

#[test]
fn rows_of_earlier_versions_go_with_the_first_change_under_the_new_rules() {
    let old = ["console/account/ada", "console/session/00"];
    let later = "console/of a later version/1";
    let mut kept = Kept::default();
    for key in old.into_iter().chain([later]) {
        kept.rows.insert(key.into(), Bytes::new());
        assert!(kept.console.restore(key, &Bytes::new()));
    }

    let event = || Op::Audit(AuditEvent::default());
    assert_eq!(kept.run_under(0, event()), Ok(()));
    assert!(old.iter().all(|key| kept.rows.contains_key(*key)));

    kept.assert_restorable();
    assert_eq!(kept.run(event()), Ok(()));
    assert!(!old.iter().any(|key| kept.rows.contains_key(*key)));
    assert!(kept.rows.contains_key(later));
    kept.assert_restorable();
}
