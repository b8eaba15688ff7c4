//! Pair of a kvorum and an etcd server, started with empty data, the same flags and the same IDs.

use kvorum_proto::etcdserverpb::{StatusRequest, StatusResponse};
use kvorum_tests::member::Member;
use kvorum_tests::process::{TestDir, link_as_etcd};
use kvorum_tests::reference;
use prost::Message;

use crate::{
    messages::Rpc,
    wire::{Connection, Head, framed},
};

/// Small enough for random transactions to reach it.
pub(crate) const MAX_TXN_OPS: usize = 8;
/// Minimum lease TTL that results from the election timeouts below.
pub(crate) const MIN_LEASE_TTL_S: i64 = 1;

/// Quota for scenarios that test NOSPACE.
pub(crate) const SMALL_QUOTA_BYTES: usize = 1 << 20;

/// Cluster and member IDs are derived from the peer URL. With kvorum's default URL, both servers get the same.
const ETCD_FLAGS: [&str; 3] = [
    "--heartbeat-interval=10",
    "--initial-advertise-peer-urls=http://localhost:2380",
    "--initial-cluster=default=http://localhost:2380",
];

/// One of the two servers.
pub(crate) struct TestedServer {
    pub(crate) connection: Connection,
    pub(crate) term: u64,
    pub(crate) version: String,
    /// Killed when dropped.
    _server: Member,
}

impl TestedServer {
    async fn new(server: Member) -> Self {
        let connection = Connection::open(&server.url()).await;
        let head = Head::grpc(Rpc::Status.path());
        let request = framed(&StatusRequest {}.encode_to_vec());
        let reply = connection.call(&head, request).await;
        let [message] = reply.messages.as_slice() else {
            panic!("no status: {reply:?}")
        };

        let status = StatusResponse::decode(message.clone()).expect("a status");
        Self {
            connection,
            term: status.raft_term,
            version: status.version,
            _server: server,
        }
    }
}

pub(crate) struct ServerPair {
    pub(crate) kvorum: TestedServer,
    pub(crate) etcd: TestedServer,
}

impl ServerPair {
    /// Starts both servers, optionally with a small quota.
    pub(crate) async fn start(small_quota: bool) -> Self {
        let dir = TestDir::new("differential");
        let mut shared = vec![format!("--max-txn-ops={MAX_TXN_OPS}")];
        if small_quota {
            shared.push(format!("--quota-backend-bytes={SMALL_QUOTA_BYTES}"));
        }

        // Unlike etcd, kvorum extends all leases after a pause of one election timeout, which a busy host can cause. Its
        // timeout is therefore as long as `MIN_LEASE_TTL_S` allows.
        let kvorum = if small_quota {
            // Under its own name, kvorum compacts the history by size and disarms the alarm after a few seconds.
            Member::etcd(&link_as_etcd(&dir), &dir)
                .in_dir(dir.path().join("member"))
                .flags(ETCD_FLAGS)
                .flag("--election-timeout=660")
        } else {
            Member::plain(&dir).flags(["--heartbeat-interval=10ms", "--election-timeout=660ms"])
        };

        let binary = reference::etcd().expect("the suite has checked that etcd exists");
        let etcd = Member::etcd(&binary, &dir)
            .flags(ETCD_FLAGS)
            .flags(["--unsafe-no-fsync", "--election-timeout=100"]);

        let etcd = TestedServer::new(etcd.flags(&shared).started()).await;
        let kvorum = TestedServer::new(kvorum.flags(&shared).started()).await;
        Self { kvorum, etcd }
    }

    pub(crate) fn sides(&self) -> [&TestedServer; 2] {
        [&self.kvorum, &self.etcd]
    }
}
