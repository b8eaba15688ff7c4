//! Response headers of all RPCs.

use kvorum_proto::etcdserverpb::{
    AlarmRequest, AuthDisableRequest, AuthStatusRequest, CompactionRequest, CompactionResponse,
    DefragmentRequest, DeleteRangeRequest, DowngradeRequest, HashKvRequest, HashRequest,
    LeaseGrantRequest, LeaseLeasesRequest, LeaseRevokeRequest, LeaseTimeToLiveRequest,
    MemberListRequest, MemberListResponse, MoveLeaderRequest, PutRequest, RangeRequest,
    ResponseHeader, StatusRequest, TxnRequest,
};
use kvorum_proto::v3electionpb::{CampaignRequest, LeaderRequest};
use kvorum_proto::v3lockpb::{LockRequest, UnlockRequest};
use prost::Message;

use crate::client::Client;
use crate::test_server::start_server;
use crate::unary::{PUT, RANGE, get};

/// Expected content of a header.
#[derive(Clone, Copy, Debug, PartialEq)]
enum ExpectedHeader {
    /// All fields, with this revision.
    At(i64),
    /// All fields except the revision.
    NoRevision,
    /// No header.
    Absent,
}

use ExpectedHeader::{Absent, At, NoRevision};

/// Makes a call and returns the response header. It is field 1 of every response; other fields are skipped.
async fn header(client: &Client, path: &str, request: Vec<u8>) -> Option<ResponseHeader> {
    let mut bytes = vec![0; 5];
    bytes[1..].copy_from_slice(&u32::try_from(request.len()).expect("small").to_be_bytes());
    bytes.extend(request);
    let response: CompactionResponse = client
        .raw(path, bytes.into(), &[])
        .await
        .unwrap_or_else(|error| panic!("{path}: {error:?}"));
    response.header
}

/// Path, request and expected header of a call.
type TestCall = (&'static str, Vec<u8>, ExpectedHeader);

fn row(path: &'static str, request: &impl Message, rule: ExpectedHeader) -> TestCall {
    (path, request.encode_to_vec(), rule)
}

/// Calls on an empty store, which has revision 1.
fn keys() -> Vec<TestCall> {
    let delete = |key: &'static str| DeleteRangeRequest {
        key: key.into(),
        ..Default::default()
    };
    let past = RangeRequest {
        revision: 2,
        ..get("k")
    };

    let compact = CompactionRequest {
        revision: 2,
        physical: false,
    };
    let delete_range = "/etcdserverpb.KV/DeleteRange";

    vec![
        row(RANGE, &get("k"), At(1)),
        row(PUT, &PutRequest::new("k", "v"), At(2)),
        row(PUT, &PutRequest::new("k", "v"), At(3)),
        row(RANGE, &past, At(3)),
        row(delete_range, &delete("none"), At(3)),
        row(delete_range, &delete("k"), At(4)),
        row("/etcdserverpb.KV/Txn", &TxnRequest::default(), At(4)),
        row("/etcdserverpb.KV/Compact", &compact, At(4)),
    ]
}

/// Calls that do not increase the revision.
fn leases_and_maintenance(member_id: u64) -> Vec<TestCall> {
    let grant = LeaseGrantRequest { ttl: 60, id: 7 };
    let time_to_live = LeaseTimeToLiveRequest { id: 9, keys: true };
    let linearizable = MemberListRequest { linearizable: true };
    let validate = DowngradeRequest {
        version: "3.5".into(),
        ..Default::default()
    };
    let hash_kv = HashKvRequest { revision: 3 };
    let move_leader = MoveLeaderRequest {
        target_id: member_id,
    };

    vec![
        row("/etcdserverpb.Lease/LeaseGrant", &grant, At(4)),
        row("/etcdserverpb.Lease/LeaseTimeToLive", &time_to_live, At(4)),
        row(
            "/etcdserverpb.Lease/LeaseLeases",
            &LeaseLeasesRequest {},
            At(4),
        ),
        row(
            "/etcdserverpb.Cluster/MemberList",
            &linearizable,
            NoRevision,
        ),
        row(
            "/etcdserverpb.Maintenance/Alarm",
            &AlarmRequest::default(),
            At(4),
        ),
        row("/etcdserverpb.Maintenance/Status", &StatusRequest {}, At(4)),
        row("/etcdserverpb.Maintenance/Hash", &HashRequest {}, At(4)),
        row("/etcdserverpb.Maintenance/HashKV", &hash_kv, At(4)),
        row(
            "/etcdserverpb.Maintenance/Defragment",
            &DefragmentRequest {},
            Absent,
        ),
        row("/etcdserverpb.Maintenance/MoveLeader", &move_leader, Absent),
        row("/etcdserverpb.Maintenance/Downgrade", &validate, At(4)),
        row(
            "/etcdserverpb.Auth/AuthStatus",
            &AuthStatusRequest {},
            At(4),
        ),
        row(
            "/etcdserverpb.Auth/AuthDisable",
            &AuthDisableRequest {},
            At(4),
        ),
    ]
}

/// Calls that use the lease granted before and finally revoke it.
fn locks_and_elections() -> Vec<TestCall> {
    let lock = LockRequest {
        name: "l".into(),
        lease: 7,
    };
    let campaign = CampaignRequest {
        name: "e".into(),
        lease: 7,
        ..Default::default()
    };

    let leader = LeaderRequest { name: "e".into() };
    let unlock = UnlockRequest { key: "l/7".into() };
    vec![
        row("/v3lockpb.Lock/Lock", &lock, At(5)),
        row("/v3electionpb.Election/Campaign", &campaign, At(6)),
        row("/v3electionpb.Election/Leader", &leader, At(6)),
        row("/v3lockpb.Lock/Unlock", &unlock, At(7)),
        row(
            "/etcdserverpb.Lease/LeaseRevoke",
            &LeaseRevokeRequest { id: 7 },
            At(8),
        ),
    ]
}

#[tokio::test]
async fn response_headers_match_expectations() {
    let server = start_server().await;
    let client = Client::connect(&server).await;
    let members: MemberListResponse = client
        .unary(
            "/etcdserverpb.Cluster/MemberList",
            &MemberListRequest::default(),
        )
        .await
        .expect("listed");
    let base_header = members.header.expect("a header");
    let mut rows = keys();
    rows.extend(leases_and_maintenance(base_header.member_id));
    rows.extend(locks_and_elections());

    for (path, request, rule) in rows {
        let expected = match rule {
            Absent => None,
            NoRevision => Some(0),
            At(revision) => Some(revision),
        };
        let expected = expected.map(|revision| ResponseHeader {
            revision,
            ..base_header
        });
        assert_eq!(header(&client, path, request).await, expected, "{path}");
    }
}
