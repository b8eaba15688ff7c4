//! Watch.

use kvorum_proto::etcdserverpb::{RequestOp, WatchCreateRequest, WatchResponse};
use kvorum_proto::mvccpb::Event;

use super::super::{Selection, WatchStream};
use super::{Model, compact, delete, just, key_of, model_with, op, put, revision_of, text};

fn watch(key: &str, range_end: &str) -> WatchCreateRequest {
    WatchCreateRequest {
        key: text(key),
        range_end: text(range_end),
        ..WatchCreateRequest::default()
    }
}

/// Formats events as "put a@2" or "delete a@3".
fn describe(events: &[Event]) -> Vec<String> {
    let line = |event: &Event| {
        let kv = event.kv.as_ref().expect("every event has a pair");
        let verb = if event.r#type == 0 { "put" } else { "delete" };
        format!("{verb} {}@{}", key_of(kv), kv.mod_revision)
    };
    events.iter().map(line).collect()
}

fn expected_events(model: &Model, request: &WatchCreateRequest, from: i64) -> Vec<String> {
    let revisions = model.events(&Selection::of(request), from, model.revision());
    revisions
        .iter()
        .flat_map(|(_, events)| describe(events))
        .collect()
}

fn status(response: &WatchResponse) -> (bool, bool, i64, &str) {
    (
        response.created,
        response.canceled,
        response.watch_id,
        &response.cancel_reason,
    )
}

#[test]
fn events_are_ordered_by_revision_and_operation() {
    let mut model = model_with(&["b", "a"]);
    let ops: Vec<RequestOp> = vec![op(put("c", "1")), op(delete("b", "")), op(put("a", "2"))];
    model.txn(&just(ops)).expect("a txn");
    let all = watch("a", "\0");
    assert_eq!(
        expected_events(&model, &all, 2),
        ["put b@2", "put a@3", "put c@4", "delete b@4", "put a@4"]
    );
    assert_eq!(expected_events(&model, &all, 4).len(), 3);
    assert_eq!(
        expected_events(&model, &watch("a", ""), 2),
        ["put a@3", "put a@4"]
    );
}

#[test]
fn delete_event_has_only_key_and_revision() {
    let mut model = model_with(&["a"]);
    model.delete_range(&delete("a", "")).expect("a delete");
    let events = model.events(&Selection::of(&watch("a", "")), 3, 3);
    let kv = events[0].1[0].kv.clone().expect("a pair");
    assert_eq!((kv.key.as_ref(), kv.mod_revision), (&b"a"[..], 3));
    assert_eq!(
        (kv.create_revision, kv.version, kv.lease, kv.value.len()),
        (0, 0, 0, 0)
    );
}

#[test]
fn filters_omit_puts_or_deletes() {
    let mut model = model_with(&["a"]);
    model.delete_range(&delete("a", "")).expect("a delete");
    let with = |filters| {
        expected_events(
            &model,
            &WatchCreateRequest {
                filters,
                ..watch("a", "")
            },
            2,
        )
    };
    assert_eq!(with(vec![0]), ["delete a@3"]);
    assert_eq!(with(vec![1]), ["put a@2"]);
    assert_eq!(with(vec![0, 1]), Vec::<String>::new());
    assert_eq!(with(vec![9]).len(), 2);
}

#[test]
fn empty_key_means_first_key() {
    let model = model_with(&["\0", "a"]);
    assert_eq!(expected_events(&model, &watch("", ""), 2).len(), 1);
    assert_eq!(expected_events(&model, &watch("", "\0"), 2).len(), 2);
}

#[test]
fn prev_kv_is_absent_if_created_or_compacted() {
    let mut model = model_with(&["a", "a", "a"]);
    model.delete_range(&delete("a", "")).expect("a delete at 5");
    compact(&mut model, 4);
    let selection = Selection::of(&WatchCreateRequest {
        prev_kv: true,
        ..watch("a", "")
    });
    let events = model.events(&selection, 4, 5);
    let previous = |index: usize| {
        events[index].1[0]
            .prev_kv
            .as_ref()
            .map(|kv| kv.mod_revision)
    };
    assert_eq!(
        (previous(0), previous(1)),
        (None, Some(4)),
        "revision 3 is compacted"
    );

    let fresh = model_with(&["a"]);
    assert_eq!(
        fresh.events(&selection, 2, 2)[0].1[0].prev_kv,
        None,
        "created"
    );
}

#[test]
fn assigns_unused_watch_ids() {
    let model = Model::default();
    let mut stream = WatchStream::default();
    let mut create = |watch_id| {
        stream
            .create(
                &model,
                &WatchCreateRequest {
                    watch_id,
                    ..watch("a", "")
                },
            )
            .watch_id
    };
    assert_eq!([create(0), create(2), create(0), create(0)], [0, 2, 1, 3]);
    assert_eq!(create(2), -1, "duplicate ID");
}

#[test]
fn invalid_watcher_is_created_and_canceled_in_one_response() {
    let model = model_with(&["a"]);
    let mut stream = WatchStream::default();
    let mut create = |request: WatchCreateRequest| stream.create(&model, &request);
    let compacted = "etcdserver: mvcc: required revision has been compacted";
    let response = create(WatchCreateRequest {
        start_revision: -1,
        ..watch("a", "")
    });
    assert_eq!(
        (status(&response), revision_of(&response.header)),
        ((true, true, -1, compacted), 2)
    );
    assert_eq!(
        status(&create(watch("b", "a"))),
        (true, true, -1, "mvcc: watcher range is empty")
    );
    assert!(
        !create(WatchCreateRequest {
            watch_id: 5,
            ..watch("a", "")
        })
        .canceled
    );

    let twice = create(WatchCreateRequest {
        watch_id: 5,
        ..watch("a", "")
    });
    let duplicate = "mvcc: duplicate watch ID provided on the WatchStream";
    assert_eq!(status(&twice), (true, true, -1, duplicate));
}

#[test]
fn compacted_watcher_is_canceled_but_keeps_id() {
    let mut model = model_with(&["a", "a", "a"]);
    compact(&mut model, 3);
    let mut stream = WatchStream::default();
    for start_revision in [2, 3] {
        stream.create(
            &model,
            &WatchCreateRequest {
                start_revision,
                ..watch("a", "")
            },
        );
    }

    let canceled = stream.cancel_compacted(&model);
    assert_eq!(
        canceled.len(),
        1,
        "a watcher at the compact revision survives"
    );
    assert_eq!(
        (
            canceled[0].watch_id,
            canceled[0].compact_revision,
            canceled[0].canceled
        ),
        (0, 3, true)
    );
    assert_eq!(
        (
            revision_of(&canceled[0].header),
            canceled[0].cancel_reason.as_str()
        ),
        (0, "")
    );
    assert!(
        stream.cancel_compacted(&model).is_empty(),
        "canceled only once"
    );
    assert!(
        stream
            .cancel(&model, 0)
            .is_some_and(|response| response.canceled)
    );
    assert!(stream.cancel(&model, 0).is_none(), "already removed");
}

#[test]
fn progress_covers_whole_stream() {
    let model = model_with(&["a"]);
    let mut stream = WatchStream::default();
    assert_eq!(stream.progress(&model), None, "no watcher");

    stream.create(&model, &watch("a", ""));
    let response = stream.progress(&model).expect("all delivered");
    assert_eq!(
        (
            response.watch_id,
            revision_of(&response.header),
            response.events.len()
        ),
        (-1, 2, 0)
    );

    stream.create(
        &model,
        &WatchCreateRequest {
            start_revision: 9,
            ..watch("a", "")
        },
    );
    assert_eq!(
        stream.progress(&model),
        None,
        "a watcher starts in the future"
    );
}
