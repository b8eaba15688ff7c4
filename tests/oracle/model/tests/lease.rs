//! Leases.

use kvorum_proto::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseRevokeRequest, LeaseTimeToLiveRequest,
    PutRequest,
};

use super::super::Selection;
use super::{Model, ModelError, delete, grant, model_with, pair, put, revision_of, text};

fn leased(model: &mut Model, key: &str, lease: i64) {
    model
        .put(&PutRequest {
            lease,
            ..put(key, "x")
        })
        .expect("a put");
}

fn revoke(model: &mut Model, id: i64) -> i64 {
    revision_of(
        &model
            .lease_revoke(&LeaseRevokeRequest { id })
            .expect("a lease")
            .header,
    )
}

#[test]
fn grant_validates_ttl_and_id() {
    let mut model = Model::default();
    let mut try_grant = |id, ttl| {
        model
            .lease_grant(&LeaseGrantRequest { id, ttl })
            .map(|response| response.ttl)
    };
    assert_eq!(try_grant(1, 60), Ok(60));
    assert_eq!(try_grant(2, -5), Ok(2));
    assert_eq!(try_grant(3, 9_000_000_000), Ok(9_000_000_000));
    assert_eq!(
        try_grant(4, 9_000_000_001),
        Err(ModelError::LeaseTtlTooLarge)
    );
    assert_eq!(try_grant(1, 60), Err(ModelError::LeaseExists));

    assert_eq!(
        try_grant(1, 9_000_000_001),
        Err(ModelError::LeaseTtlTooLarge),
        "the TTL is checked first"
    );
}

#[test]
fn revoke_deletes_keys_in_one_revision() {
    let mut model = Model::default();
    grant(&mut model, 1, 60);
    leased(&mut model, "b", 1);
    leased(&mut model, "a", 1);
    leased(&mut model, "c", 0);
    assert_eq!(revoke(&mut model, 1), 5);

    let all = Selection::of(&kvorum_proto::etcdserverpb::WatchCreateRequest {
        range_end: text("\0"),
        ..Default::default()
    });
    let events = model.events(&all, 5, 5);
    let keys: Vec<_> = events[0]
        .1
        .iter()
        .map(|event| event.kv.clone().expect("a pair").key)
        .collect();
    assert_eq!((events.len(), keys), (1, vec![text("a"), text("b")]));
    assert!(pair(&model, "c").is_some());
}

#[test]
fn revoke_of_empty_or_missing_lease() {
    let mut model = Model::default();
    grant(&mut model, 1, 60);
    assert_eq!(revoke(&mut model, 1), 1);
    assert_eq!(
        model.lease_revoke(&LeaseRevokeRequest { id: 1 }),
        Err(ModelError::LeaseNotFound)
    );
}

#[test]
fn key_belongs_to_lease_of_last_put() {
    let mut model = Model::default();
    grant(&mut model, 1, 60);
    grant(&mut model, 2, 60);
    leased(&mut model, "a", 1);
    leased(&mut model, "a", 2);
    leased(&mut model, "b", 1);
    leased(&mut model, "b", 0);
    leased(&mut model, "c", 1);
    model.delete_range(&delete("c", "")).expect("a delete");

    let keys = |id| {
        let response = model.lease_time_to_live(&LeaseTimeToLiveRequest { id, keys: true });
        response.keys
    };
    assert_eq!((keys(1), keys(2)), (vec![], vec![text("a")]));
}

#[test]
fn keep_alive_resets_ttl() {
    let mut model = model_with(&[]);
    grant(&mut model, 1, 10);
    model.advance_ms(3_500);
    let time_to_live = |model: &Model, id| {
        let response = model.lease_time_to_live(&LeaseTimeToLiveRequest { id, keys: false });
        (response.id, response.ttl, response.granted_ttl)
    };
    assert_eq!(time_to_live(&model, 1), (1, 6, 10));
    assert_eq!(
        model.lease_keep_alive(&LeaseKeepAliveRequest { id: 1 }).ttl,
        10
    );
    assert_eq!(time_to_live(&model, 1), (1, 10, 10));
    assert_eq!(time_to_live(&model, 2), (2, -1, 0), "unknown");
    assert_eq!(
        model.lease_keep_alive(&LeaseKeepAliveRequest { id: 2 }).ttl,
        0,
        "unknown"
    );

    model.advance_ms(10_000);
    assert_eq!(
        (time_to_live(&model, 1), model.expired()),
        ((1, 0, 10), vec![1])
    );
}
