//! Tests of the response verification.

use super::*;

fn header(revision: i64) -> Option<pb::ResponseHeader> {
    Some(pb::ResponseHeader {
        cluster_id: u64::MAX,
        member_id: 2,
        revision,
        raft_term: 3,
    })
}

fn kv(number: u64, mod_revision: i64) -> mvccpb::KeyValue {
    mvccpb::KeyValue {
        key: KeyNumber(number).key().to_vec().into(),
        create_revision: 2,
        mod_revision,
        version: 1,
        value: vec![7; 256].into(),
        lease: 0,
    }
}

fn range_response(numbers: impl Iterator<Item = u64>) -> pb::RangeResponse {
    let kvs: Vec<_> = numbers.map(|number| kv(number, 5)).collect();
    pb::RangeResponse {
        header: header(9),
        count: kvs.len() as i64,
        more: false,
        kvs,
    }
}

const EXPECTED: RangeExpectation = RangeExpectation {
    first: KeyNumber(10),
    keys: 3,
    value_bytes: 256,
    in_full: false,
};

const IN_FULL: RangeExpectation = RangeExpectation {
    in_full: true,
    ..EXPECTED
};

#[test]
fn accepts_valid_range() {
    for expected in [EXPECTED, IN_FULL] {
        let revision = range(&range_response(10..13), expected).expect("valid response");
        assert_eq!(revision, Revision(9));
    }
}

#[test]
fn rejects_invalid_range() {
    let good = range_response(10..13);
    let wrong_value = {
        let mut response = good.clone();
        response.kvs[1].value = vec![0; 255].into();
        response
    };

    let wrong = [
        range_response(10..12),
        range_response(10..14),
        range_response(11..14),
        pb::RangeResponse {
            count: 4,
            ..good.clone()
        },
        pb::RangeResponse {
            more: true,
            ..good.clone()
        },
        pb::RangeResponse {
            header: None,
            ..good.clone()
        },
        wrong_value,
        pb::RangeResponse::default(),
    ];

    for response in wrong {
        assert!(range(&response, EXPECTED).is_err(), "{response:?}");
        assert!(range(&response, IN_FULL).is_err(), "{response:?}");
    }
}

#[test]
fn full_check_covers_every_pair() {
    for wrong in [kv(99, 5), kv(11, 1), kv(11, 10)] {
        let mut response = range_response(10..13);
        response.kvs[1] = wrong;
        assert!(range(&response, EXPECTED).is_ok());
        assert!(range(&response, IN_FULL).is_err(), "{response:?}");
    }
}

#[test]
fn txn_requires_successful_put() {
    let put = pb::response_op::Response::ResponsePut(pb::PutResponse::default());
    let good = pb::TxnResponse {
        header: header(4),
        succeeded: true,
        responses: vec![pb::ResponseOp {
            response: Some(put),
        }],
    };
    assert_eq!(txn(&good).expect("good response"), Revision(4));

    let get = pb::response_op::Response::ResponseRange(pb::RangeResponse::default());
    let wrong = [
        pb::TxnResponse {
            succeeded: false,
            ..good.clone()
        },
        pb::TxnResponse {
            responses: Vec::new(),
            ..good.clone()
        },
        pb::TxnResponse {
            responses: vec![pb::ResponseOp {
                response: Some(get),
            }],
            ..good.clone()
        },
        pb::TxnResponse {
            header: None,
            ..good.clone()
        },
    ];

    for response in wrong {
        assert!(txn(&response).is_err(), "{response:?}");
    }
}

#[test]
fn rejects_keep_alive_of_expired_lease() {
    let response = |id, ttl| pb::LeaseKeepAliveResponse {
        header: header(1),
        id,
        ttl,
    };
    assert!(lease_keep_alive(&response(-8, 60), -8).is_ok());
    assert!(lease_keep_alive(&response(-8, 0), -8).is_err());
    assert!(lease_keep_alive(&response(7, 60), 8).is_err());
}

#[test]
fn accepts_only_put_events() {
    let event = |r#type, kv| mvccpb::Event {
        r#type,
        kv,
        prev_kv: None,
    };
    assert_eq!(
        put_event(&event(0, Some(kv(1, 8)))).expect("a put"),
        &kv(1, 8)
    );
    assert!(put_event(&event(1, Some(kv(1, 8)))).is_err());
    assert!(put_event(&event(0, None)).is_err());
}
