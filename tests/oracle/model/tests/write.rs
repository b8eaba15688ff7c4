//! Revisions, Put and DeleteRange.

use kvorum_proto::etcdserverpb::{DeleteRangeRequest, PutRequest};

use super::{ModelError, delete, get, grant, key_of, keys, model_with, pair, put, revision_of};

#[test]
fn first_write_is_revision_two() {
    let mut model = model_with(&[]);
    let response = model.put(&put("a", "1")).expect("a put");
    assert_eq!(
        (
            revision_of(&response.header),
            response.prev_kv,
            model.revision()
        ),
        (2, None, 2)
    );
}

#[test]
fn delete_resets_version_and_create_revision() {
    let mut model = model_with(&["a", "a", "a"]);
    let kv = pair(&model, "a").expect("it exists");
    assert_eq!((kv.create_revision, kv.mod_revision, kv.version), (2, 4, 3));
    model.delete_range(&delete("a", "")).expect("a delete");
    model.put(&put("a", "again")).expect("a put");
    let kv = pair(&model, "a").expect("it exists");
    assert_eq!((kv.create_revision, kv.mod_revision, kv.version), (6, 6, 1));
}

#[test]
fn put_of_same_value_advances_revision() {
    let mut model = model_with(&["a"]);
    model.put(&put("a", "v2")).expect("a put");
    assert_eq!(model.revision(), 3);
}

#[test]
fn put_returns_prev_kv() {
    let mut model = model_with(&["a"]);
    let response = model
        .put(&PutRequest {
            prev_kv: true,
            ..put("a", "x")
        })
        .expect("a put");
    assert_eq!(response.prev_kv.expect("it existed").value.as_ref(), b"v2");

    let response = model
        .put(&PutRequest {
            prev_kv: true,
            ..put("b", "x")
        })
        .expect("a put");
    assert_eq!(response.prev_kv, None);
}

#[test]
fn ignore_flags_keep_value_and_lease() {
    let mut model = model_with(&["a"]);
    grant(&mut model, 5, 60);
    model
        .put(&PutRequest {
            lease: 5,
            ignore_value: true,
            ..put("a", "")
        })
        .expect("a put");

    let kv = pair(&model, "a").expect("it exists");
    assert_eq!((kv.value.as_ref(), kv.lease), (&b"v2"[..], 5));
    model
        .put(&PutRequest {
            ignore_lease: true,
            ..put("a", "new")
        })
        .expect("a put");
    let kv = pair(&model, "a").expect("it exists");
    assert_eq!((kv.value.as_ref(), kv.lease), (&b"new"[..], 5));
}

#[test]
fn put_requires_existing_key_or_lease() {
    let mut model = model_with(&[]);
    let ignoring = PutRequest {
        ignore_value: true,
        ..put("a", "")
    };
    assert_eq!(model.put(&ignoring), Err(ModelError::KeyNotFound));

    let ignoring = PutRequest {
        ignore_lease: true,
        ..put("a", "x")
    };
    assert_eq!(model.put(&ignoring), Err(ModelError::KeyNotFound));

    let leased = PutRequest {
        lease: 9,
        ..put("a", "x")
    };
    assert_eq!(model.put(&leased), Err(ModelError::LeaseNotFound));
    assert_eq!(model.revision(), 1, "nothing was written");
}

#[test]
fn delete_returns_count_and_sorted_prev_kvs() {
    let mut model = model_with(&["c", "a", "b"]);
    let request = DeleteRangeRequest {
        prev_kv: true,
        ..delete("a", "c")
    };
    let response = model.delete_range(&request).expect("a delete");
    let before: Vec<_> = response.prev_kvs.iter().map(key_of).collect();
    assert_eq!(
        (response.deleted, before, revision_of(&response.header)),
        (2, vec!["a", "b"], 5)
    );
    assert_eq!(keys(&model.range(&get("a", "\0")).expect("a range")), ["c"]);
}

#[test]
fn empty_delete_keeps_revision() {
    let mut model = model_with(&["a"]);
    let response = model.delete_range(&delete("x", "\0")).expect("a delete");
    assert_eq!(
        (
            response.deleted,
            revision_of(&response.header),
            model.revision()
        ),
        (0, 2, 2)
    );
}
