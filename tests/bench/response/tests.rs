//! Tests of the fast readers, with messages encoded by `kvorum-proto`.

use kvorum_proto::{etcdserverpb as pb, mvccpb};
use prost::Message as _;

use super::*;
use crate::check;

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
};

#[test]
fn readers_agree_on_valid_range() {
    let bytes = range_response(10..13).encode_to_vec();
    assert_eq!(range(&bytes, EXPECTED).expect("good response"), Revision(9));
    assert_eq!(
        check::range(&bytes, EXPECTED).expect("good response"),
        Revision(9)
    );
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
        let bytes = response.encode_to_vec();
        assert!(range(&bytes, EXPECTED).is_err(), "{response:?}");
        assert!(check::range(&bytes, EXPECTED).is_err(), "{response:?}");
    }
}

#[test]
fn rejects_truncated_range() {
    let bytes = range_response(10..13).encode_to_vec();
    for end in 0..bytes.len() {
        assert!(range(&bytes[..end], EXPECTED).is_err(), "cut at {end}");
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
    assert_eq!(
        txn(&good.encode_to_vec()).expect("good response"),
        Revision(4)
    );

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
        assert!(txn(&response.encode_to_vec()).is_err(), "{response:?}");
        assert!(
            check::txn(&response.encode_to_vec()).is_err(),
            "{response:?}"
        );
    }
}

#[test]
fn rejects_keep_alive_of_expired_lease() {
    let response = |id, ttl| {
        pb::LeaseKeepAliveResponse {
            header: header(1),
            id,
            ttl,
        }
        .encode_to_vec()
    };
    assert!(lease_keep_alive(&response(-8, 60), LeaseId(-8)).is_ok());
    assert!(lease_keep_alive(&response(-8, 0), LeaseId(-8)).is_err());
    assert!(lease_keep_alive(&response(7, 60), LeaseId(8)).is_err());
}

#[test]
fn reads_watch_events() {
    let event = |number, revision| mvccpb::Event {
        r#type: 0,
        kv: Some(kv(number, revision)),
        prev_kv: None,
    };
    let mut response = pb::WatchResponse {
        header: header(9),
        events: vec![event(1, 8), event(2, 9)],
        ..Default::default()
    };

    let mut seen = Vec::new();
    let read = watch(&response.encode_to_vec(), |change| {
        seen.push((change.value.len(), change.mod_revision));
        Ok(())
    });
    assert!(matches!(read, Ok(WatchContent::Changes(2))));
    assert_eq!(seen, [(256, Revision(8)), (256, Revision(9))]);

    response.events[0].r#type = 1;
    assert!(
        watch(&response.encode_to_vec(), |_| Ok(())).is_err(),
        "the benchmark never deletes"
    );

    let canceled = pb::WatchResponse {
        canceled: true,
        ..Default::default()
    };
    assert!(watch(&canceled.encode_to_vec(), |_| Ok(())).is_err());

    let created = pb::WatchResponse {
        created: true,
        ..Default::default()
    };
    assert!(matches!(
        watch(&created.encode_to_vec(), |_| Ok(())),
        Ok(WatchContent::Created)
    ));
}

#[test]
fn compare_detects_disagreement() {
    let differ = check::compare(Ok(Revision(1)), Ok(Revision(2))).expect_err("different");
    assert!(differ.to_string().contains("self-check"), "{differ}");
    assert!(check::compare::<Revision>(Ok(Revision(1)), Err(anyhow::anyhow!("no"))).is_err());
    assert!(check::compare::<Revision>(Err(anyhow::anyhow!("no")), Ok(Revision(1))).is_err());
    assert!(check::compare(Ok(Revision(1)), Ok(Revision(1))).is_ok());
}
