//! Range.

use kvorum_proto::etcdserverpb::RangeRequest;
use kvorum_proto::etcdserverpb::range_request::{SortOrder, SortTarget};

use super::{Model, ModelError, compact, get, keys, model_with, put, revision_of};

#[test]
fn empty_store_is_at_revision_one() {
    let response = Model::default()
        .range(&get("\0", "\0"))
        .expect("the whole store");
    assert_eq!(
        (revision_of(&response.header), response.count, response.more),
        (1, 0, false)
    );
}

#[test]
fn supports_all_interval_forms() {
    let model = model_with(&["a", "aa", "b", "c"]);
    let keys_in = |key, end| keys(&model.range(&get(key, end)).expect("a range")).join(" ");
    assert_eq!(keys_in("a", ""), "a");
    assert_eq!(keys_in("a", "b"), "a aa");
    assert_eq!(keys_in("aa", "\0"), "aa b c");
    assert_eq!(keys_in("\0", "\0"), "a aa b c");
}

#[test]
fn reversed_interval_is_empty() {
    let model = model_with(&["a", "b"]);
    let response = model.range(&get("b", "a")).expect("an empty range");
    assert_eq!(
        (response.kvs.len(), response.count, response.more),
        (0, 0, false)
    );
    assert_eq!(
        model.range(&get("b", "b")).expect("an empty range").count,
        0
    );
}

#[test]
fn past_revision_has_current_header() {
    let mut model = model_with(&["a", "b"]);
    model.put(&put("a", "new")).expect("a put");
    let response = model
        .range(&RangeRequest {
            revision: 2,
            ..get("a", "\0")
        })
        .expect("a past range");
    assert_eq!(
        (keys(&response), response.kvs[0].value.as_ref()),
        (vec!["a"], &b"v2"[..])
    );
    assert_eq!(revision_of(&response.header), 4);
}

#[test]
fn rejects_future_and_compacted_revisions() {
    let mut model = model_with(&["a", "b", "c"]);
    compact(&mut model, 3);
    let at = |revision| {
        model.range(&RangeRequest {
            revision,
            ..get("a", "\0")
        })
    };
    assert_eq!(at(5), Err(ModelError::FutureRevision));
    assert_eq!(at(2), Err(ModelError::Compacted));
    assert_eq!(
        keys(&at(3).expect("the compact revision itself")),
        ["a", "b"]
    );
    assert_eq!(keys(&at(-7).expect("negative is current")), ["a", "b", "c"]);
}

#[test]
fn count_ignores_limit_and_filters() {
    let model = model_with(&["a", "b", "c", "d"]);
    let response = model
        .range(&RangeRequest {
            limit: 2,
            ..get("a", "\0")
        })
        .expect("a page");
    assert_eq!(
        (keys(&response), response.count, response.more),
        (vec!["a", "b"], 4, true)
    );

    let response = model
        .range(&RangeRequest {
            limit: 4,
            ..get("a", "\0")
        })
        .expect("a page");
    assert_eq!((response.kvs.len(), response.more), (4, false));

    let filtered = RangeRequest {
        limit: 1,
        min_mod_revision: 4,
        ..get("a", "\0")
    };
    let response = model.range(&filtered).expect("a filtered page");
    assert_eq!(
        (keys(&response), response.count, response.more),
        (vec!["c"], 4, true)
    );
}

#[test]
fn count_only_returns_no_pairs() {
    let model = model_with(&["a", "b", "c"]);
    let request = RangeRequest {
        count_only: true,
        limit: 1,
        max_mod_revision: 2,
        ..get("a", "\0")
    };
    let response = model.range(&request).expect("a count");
    assert_eq!(
        (response.kvs.len(), response.count, response.more),
        (0, 3, false)
    );
}

#[test]
fn filters_by_revision() {
    let mut model = model_with(&["a", "b", "c"]);
    model.put(&put("a", "again")).expect("a put");
    let kept = |request| keys(&model.range(&request).expect("a range")).join(" ");
    assert_eq!(
        kept(RangeRequest {
            max_mod_revision: 4,
            ..get("a", "\0")
        }),
        "b c"
    );
    assert_eq!(
        kept(RangeRequest {
            min_mod_revision: 4,
            ..get("a", "\0")
        }),
        "a c"
    );
    assert_eq!(
        kept(RangeRequest {
            max_create_revision: 2,
            ..get("a", "\0")
        }),
        "a"
    );

    assert_eq!(
        kept(RangeRequest {
            min_create_revision: 3,
            ..get("a", "\0")
        }),
        "b c"
    );
}

fn sorted(order: SortOrder, target: SortTarget, limit: i64) -> RangeRequest {
    RangeRequest {
        sort_order: order as i32,
        sort_target: target as i32,
        limit,
        ..get("a", "\0")
    }
}

#[test]
fn sorts_before_applying_limit() {
    let model = model_with(&["c", "a", "b"]);
    let got = |request| keys(&model.range(&request).expect("a range")).join(" ");
    assert_eq!(got(sorted(SortOrder::Descend, SortTarget::Key, 2)), "c b");
    assert_eq!(got(sorted(SortOrder::Ascend, SortTarget::Mod, 2)), "c a");
    assert_eq!(got(sorted(SortOrder::Descend, SortTarget::Create, 1)), "b");
    assert_eq!(
        got(sorted(SortOrder::Ascend, SortTarget::Value, 0)),
        "c a b"
    );
}

#[test]
fn target_without_order_sorts_only_fetched_rows() {
    let model = model_with(&["d", "c", "b", "a"]);
    let response = model
        .range(&sorted(SortOrder::None, SortTarget::Mod, 1))
        .expect("a range");
    // Only "a" and "b" are fetched, and "b" is older. "d" is the oldest key but is never fetched.
    assert_eq!((keys(&response), response.more), (vec!["b"], true));
}

#[test]
fn keys_only_clears_values_after_sorting() {
    let mut model = model_with(&["a", "b"]);
    model.put(&put("a", "z")).expect("a put");
    model.put(&put("b", "y")).expect("a put");
    let request = RangeRequest {
        keys_only: true,
        ..sorted(SortOrder::Ascend, SortTarget::Value, 0)
    };
    let response = model.range(&request).expect("a range");
    assert_eq!(keys(&response), ["b", "a"]);

    assert!(
        response
            .kvs
            .iter()
            .all(|kv| kv.value.is_empty() && kv.mod_revision > 0)
    );
}
