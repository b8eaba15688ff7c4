//! Each guarantee, kept and violated: a checker that never fails proves nothing.

use kvorum_proto::etcdserverpb::{
    DeleteRangeRequest, PutRequest, ResponseHeader, WatchCreateRequest, WatchResponse,
};

use super::{Guarantee, WatcherLog, check};
use crate::model::{Model, Selection};

/// Puts of a (2), b (3), a (4); a deleted (5); a put again (6).
fn history() -> Model {
    let mut model = Model::default();
    for key in ["a", "b", "a"] {
        let put = PutRequest::new(key, key);
        model.put(&put).expect("a put");
    }

    let delete = DeleteRangeRequest {
        key: "a".into(),
        ..DeleteRangeRequest::default()
    };
    model.delete_range(&delete).expect("a delete");
    model.put(&PutRequest::new("a", "")).expect("a put");
    model
}

/// Returns correct responses: one per revision, then a progress notification.
fn received(model: &Model, request: WatchCreateRequest) -> WatcherLog {
    let events = model.events(
        &Selection::of(&request),
        request.start_revision,
        model.revision(),
    );
    let mut responses: Vec<WatchResponse> = events
        .into_iter()
        .map(|(revision, events)| WatchResponse {
            events,
            ..progress(revision)
        })
        .collect();
    responses.push(progress(model.revision()));

    WatcherLog {
        request,
        created_revision: model.revision(),
        responses,
    }
}

fn progress(revision: i64) -> WatchResponse {
    let header = Some(ResponseHeader {
        revision,
        ..ResponseHeader::default()
    });
    WatchResponse {
        header,
        ..WatchResponse::default()
    }
}

fn everything() -> WatchCreateRequest {
    WatchCreateRequest {
        range_end: "\0".into(),
        start_revision: 2,
        prev_kv: true,
        ..WatchCreateRequest::default()
    }
}

/// Applies `corrupt` to correct responses and returns the violated guarantee.
fn verdict(corrupt: impl FnOnce(&mut WatcherLog)) -> Option<Guarantee> {
    let model = history();
    let mut received = received(&model, everything());
    corrupt(&mut received);
    check(&received, &model)
        .err()
        .map(|violation| violation.guarantee)
}

fn first_pair(response: &mut WatchResponse) -> &mut kvorum_proto::mvccpb::KeyValue {
    response.events[0]
        .kv
        .as_mut()
        .expect("every event has a pair")
}

#[test]
fn accepts_correct_responses() {
    assert_eq!(verdict(|_| ()), None);
    let model = history();
    let narrow = WatchCreateRequest {
        key: "a".into(),
        filters: vec![1],
        start_revision: 3,
        ..Default::default()
    };
    check(&received(&model, narrow), &model).expect("all guarantees hold");
}

#[test]
fn unrequested_event_violates_filter() {
    let only_b = |received: &mut WatcherLog| received.request.key = "b".into();
    assert_eq!(verdict(only_b), Some(Guarantee::Filter));
    let later = |received: &mut WatcherLog| received.request.start_revision = 3;
    assert_eq!(verdict(later), Some(Guarantee::Filter));
}

#[test]
fn reordered_events_violate_ordered() {
    assert_eq!(
        verdict(|received| received.responses.swap(0, 1)),
        Some(Guarantee::Ordered)
    );
}

#[test]
fn duplicate_event_violates_unique() {
    let duplicate = |received: &mut WatcherLog| {
        let event = received.responses[0].events[0].clone();
        received.responses[0].events.push(event);
    };
    assert_eq!(verdict(duplicate), Some(Guarantee::Unique));
}

#[test]
fn split_revision_violates_atomic_unless_fragmented() {
    let split = |fragment: bool| {
        move |received: &mut WatcherLog| {
            // Give the second put the revision of the first, as if both were in one transaction.
            let mut second = received.responses.remove(1);
            first_pair(&mut second).mod_revision = 2;
            received.responses[0].fragment = fragment;
            received.responses.insert(1, second);
        }
    };
    assert_eq!(verdict(split(false)), Some(Guarantee::Atomic));

    assert_eq!(
        verdict(split(true)),
        Some(Guarantee::Reliable),
        "fragments are atomic, but the event differs from the history"
    );
}

#[test]
fn missing_event_violates_reliable() {
    let missing = |at: usize| move |received: &mut WatcherLog| drop(received.responses.remove(at));
    assert_eq!(verdict(missing(1)), Some(Guarantee::Reliable));
    assert_eq!(
        verdict(missing(4)),
        Some(Guarantee::Reliable),
        "the last event is covered by the progress notification"
    );
}

#[test]
fn late_start_violates_resumable() {
    assert_eq!(
        verdict(|received| drop(received.responses.remove(0))),
        Some(Guarantee::Resumable)
    );
}

#[test]
fn early_progress_violates_bookmarkable() {
    let early = |received: &mut WatcherLog| received.responses.insert(1, progress(3));
    assert_eq!(verdict(early), Some(Guarantee::Bookmarkable));
    let back = |received: &mut WatcherLog| received.responses.push(progress(5));
    assert_eq!(verdict(back), Some(Guarantee::Bookmarkable));
}

#[test]
fn wrong_or_missing_previous_value_violates_prev_kv() {
    let absent = |received: &mut WatcherLog| received.responses[2].events[0].prev_kv = None;
    assert_eq!(verdict(absent), Some(Guarantee::PrevKv));
    let wrong = |received: &mut WatcherLog| {
        received.responses[2].events[0]
            .prev_kv
            .as_mut()
            .expect("prev_kv is set")
            .version += 1;
    };
    assert_eq!(verdict(wrong), Some(Guarantee::PrevKv));

    assert_eq!(
        verdict(|received| received.request.prev_kv = false),
        Some(Guarantee::PrevKv),
        "prev_kv was not requested"
    );
}

#[test]
fn compacted_prev_kv_may_be_missing() {
    let mut model = history();
    let mut received = received(&model, everything());
    received.responses[2].events[0].prev_kv = None;
    model
        .compact(&kvorum_proto::etcdserverpb::CompactionRequest {
            revision: 5,
            physical: false,
        })
        .expect("revision 5 exists");
    check(&received, &model).expect("revision 3 is compacted");
}

#[test]
fn false_creation_violates_is_create() {
    let mut model = history();
    let mut received = received(&model, everything());

    // Turn the second version of the key into a first version, in both the response and the history.
    let second = first_pair(&mut received.responses[2]);
    second.create_revision = 4;
    second.version = 1;
    let forged = second.clone();
    model.forge(forged);
    for response in &mut received.responses[2..4] {
        response.events[0].prev_kv = None;
    }

    model
        .compact(&kvorum_proto::etcdserverpb::CompactionRequest {
            revision: 5,
            physical: false,
        })
        .expect("revision 5 exists");
    let violation = check(&received, &model).expect_err("the key existed before");
    assert_eq!(violation.guarantee, Guarantee::IsCreate);
}
