//! Tests of the history checker: a valid history, and one with each kind of violation.

use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::mvccpb::Event;

use super::{Call, Reply, Request, Violation, check, check_with_leases, written};
use crate::model::Model;

/// Records sequential calls to a model, and the resulting log.
#[derive(Default)]
struct Recorder {
    model: Model,
    calls: Vec<Call>,
    log: Vec<(i64, Vec<Event>)>,
}

impl Recorder {
    fn call(&mut self, request: Request) -> &mut Call {
        let before = self.model.revision();
        let reply = request.run(&mut self.model).ok();
        let after = self.model.revision();
        if after > before {
            self.log.push((after, written(&self.model, after)));
        }

        let called = self.calls.len() as u64 * 10;
        self.calls.push(Call {
            called,
            returned: called + 5,
            request,
            reply,
        });
        self.calls.last_mut().expect("just pushed")
    }

    fn verdict(&self) -> Result<(), Violation> {
        check(&self.calls, &self.log)
    }
}

fn put(key: &str, value: &str) -> Request {
    Request::Put(pb::PutRequest::new(key, value))
}

fn get(key: &str) -> Request {
    Request::Range(pb::RangeRequest {
        key: key.to_owned().into(),
        ..Default::default()
    })
}

fn delete(key: &str) -> Request {
    Request::DeleteRange(pb::DeleteRangeRequest {
        key: key.to_owned().into(),
        ..Default::default()
    })
}

/// Returns a valid history with puts, deletes, and reads of existing and missing keys.
fn valid_history() -> Recorder {
    let mut recorder = Recorder::default();
    for request in [
        put("a", "1"),
        put("b", "2"),
        get("a"),
        delete("a"),
        get("a"),
        delete("a"),
    ] {
        recorder.call(request);
    }

    recorder
}

#[test]
fn accepts_valid_history() {
    assert_eq!(valid_history().verdict(), Ok(()));
}

#[test]
fn unacknowledged_write_is_optional() {
    let mut applied = valid_history();
    applied.call(put("c", "3")).reply = None;
    assert_eq!(applied.verdict(), Ok(()));
    let mut not_applied = valid_history();
    not_applied.call(put("c", "3")).reply = None;
    not_applied.log.pop();
    assert_eq!(not_applied.verdict(), Ok(()));
}

#[test]
fn detects_lost_write() {
    let mut recorder = valid_history();
    recorder.log.pop();
    assert!(matches!(
        recorder.verdict(),
        Err(Violation::WriteLost { revision: 4, .. })
    ));
}

#[test]
fn detects_phantom_write() {
    let mut recorder = valid_history();
    recorder.call(put("c", "3"));
    recorder.calls.pop();
    assert_eq!(recorder.verdict(), Err(Violation::PhantomWrite(5)));
}

#[test]
fn detects_duplicate_write() {
    let mut recorder = valid_history();
    recorder.call(put("c", "3"));
    recorder.call(put("c", "3"));
    recorder.calls.pop();
    assert_eq!(recorder.verdict(), Err(Violation::PhantomWrite(6)));
}

#[test]
fn detects_duplicate_revision() {
    let mut recorder = valid_history();
    let duplicate = recorder.calls[1].clone();
    recorder.calls.push(Call {
        called: 0,
        returned: 100,
        ..duplicate
    });
    assert_eq!(recorder.verdict(), Err(Violation::DuplicateRevision(3)));
}

#[test]
fn detects_wrong_value() {
    let mut recorder = valid_history();
    let Some(Reply::Range(reply)) = &mut recorder.calls[2].reply else {
        panic!("expected a range response")
    };
    reply.kvs[0].value = "9".into();
    assert!(matches!(
        recorder.verdict(),
        Err(Violation::WrongResponse { revision: 3, .. })
    ));
}

#[test]
fn detects_stale_read_unless_serializable() {
    let mut recorder = valid_history();
    let stale = recorder.calls[2].reply.clone();
    recorder.calls[4].reply = stale;
    assert!(matches!(
        recorder.verdict(),
        Err(Violation::Stale {
            revision: 3,
            seen: 4,
            ..
        })
    ));

    if let Request::Range(range) = &mut recorder.calls[4].request {
        range.serializable = true;
    }
    assert_eq!(recorder.verdict(), Ok(()));
}

#[test]
fn lease_expiry_deletes_exactly_its_keys() {
    let leased = |key: &str| {
        let Request::Put(mut put) = put(key, key) else {
            unreachable!("`put` returns a put request")
        };
        put.lease = 7;
        Request::Put(put)
    };

    let mut recorder = Recorder::default();
    let grant = pb::LeaseGrantRequest { id: 7, ttl: 1 };
    recorder.model.lease_grant(&grant).expect("a new lease");
    for request in [leased("a"), leased("b"), put("c", "1")] {
        recorder.call(request);
    }

    let revoke = pb::LeaseRevokeRequest { id: 7 };
    recorder
        .model
        .lease_revoke(&revoke)
        .expect("the lease exists");
    let end = recorder.model.revision();
    recorder.log.push((end, written(&recorder.model, end)));
    recorder.call(get("c"));

    let verdict = |recorder: &Recorder| {
        check_with_leases(&recorder.calls, &recorder.log, &[7]).map(|model| model.revision())
    };
    assert_eq!(verdict(&recorder), Ok(end));

    let without = check(&recorder.calls, &recorder.log);
    assert!(
        matches!(without, Err(Violation::WriteLost { revision: 2, .. })),
        "{without:?}"
    );

    recorder.log[3].1.pop();
    assert_eq!(verdict(&recorder), Err(Violation::PhantomWrite(end)));
}
