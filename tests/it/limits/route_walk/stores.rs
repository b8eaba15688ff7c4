//! The stores that a faulty application can produce. A member with a limit of 128 MiB accepts each of them.

use kvorum_proto::etcdserverpb as pb;
use kvorum_tests::requests::{delete, incompressible, op, put, txn};
use kvorum_tests::rpc::{Duplex, Rpc};

/// Prefix of all keys.
pub(super) const FOLDER: &str = "/a/k/";

const MANY: usize = 30_000;
const LEASE_TTL_S: i64 = 3600;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Store {
    ManyKeys,
    /// Keys of 100 kB and of a megabyte, as if they had been swapped with their values.
    LongKeys,
    /// Values of a megabyte with several versions, which are wide or deep JSON.
    LargeValues,
    /// Many leases, with many lock keys.
    Locks,
    Watchers,
    HugeDelete,
}

/// What a request can name in a store.
pub(super) struct Filled {
    /// A key that exists, and that fits into a URL.
    pub(super) key: String,
    pub(super) lease: i64,
    /// Revision of the last write.
    pub(super) revision: i64,
    _watchers: Vec<Duplex<pb::WatchRequest>>,
}

impl Store {
    pub(super) async fn fill(self, rpc: &Rpc) -> Filled {
        let key = format!("{FOLDER}key");
        let lease = grant(rpc).await;
        let mut revision = write(rpc, [put(&key, "1").with_lease(lease)]).await;
        let mut watchers = Vec::new();

        match self {
            Self::ManyKeys => revision = write(rpc, many_keys(FOLDER)).await,
            Self::LongKeys => revision = write_long_keys(rpc, lease).await,
            Self::LargeValues => revision = write_large_values(rpc, &key).await,
            Self::Locks => revision = write_locks(rpc).await,
            Self::Watchers => watchers = open_watchers(rpc).await,
            Self::HugeDelete => {
                write(rpc, many_keys("/a/k/old/")).await;
                let request = pb::DeleteRangeRequest {
                    range_end: "/a/k/old0".into(),
                    ..delete("/a/k/old/")
                };
                rpc.call(request).await.expect("the delete fits");
                revision = write(rpc, []).await;
            }
        }

        Filled {
            key,
            lease,
            revision,
            _watchers: watchers,
        }
    }
}

async fn grant(rpc: &Rpc) -> i64 {
    let request = pb::LeaseGrantRequest {
        ttl: LEASE_TTL_S,
        id: 0,
    };
    rpc.call(request).await.expect("the lease fits").id
}

/// Writes in full transactions, and returns the revision after them.
async fn write(rpc: &Rpc, puts: impl IntoIterator<Item = pb::PutRequest>) -> i64 {
    let mut operations = puts.into_iter().map(op).peekable();
    loop {
        let request = txn(operations.by_ref().take(128).collect());
        let response = rpc.call(request).await.expect("the keys fit");
        if operations.peek().is_none() {
            return response.header.expect("a header").revision;
        }
    }
}

fn many_keys(folder: &str) -> impl Iterator<Item = pb::PutRequest> {
    (0..MANY).map(move |number| put(&format!("{folder}{number:060}"), "value"))
}

async fn write_long_keys(rpc: &Rpc, lease: i64) -> i64 {
    let mut revision = 0;
    for number in 0..160 {
        let bytes = if number % 16 == 15 {
            1_000_000
        } else {
            100_000
        };
        let name = format!("{FOLDER}{number:03}{}", incompressible(number, bytes));
        let request = match number % 40 {
            0 => put(&format!("{name}/{lease:x}"), "").with_lease(lease),
            1..20 => put(&format!("{name}/key"), "value"),
            _ => put(&name, "value"),
        };
        revision = write(rpc, [request]).await;
    }
    revision
}

async fn write_large_values(rpc: &Rpc, key: &str) -> i64 {
    let wide = |version: usize| format!("[{}0]", format!(r#"{{"":{version}}},"#).repeat(140_000));
    let deep = |version: usize| format!("{}{version}{}", "[".repeat(500_000), "]".repeat(500_000));

    let mut revision = 0;
    for version in 0..8 {
        write(
            rpc,
            [put(&format!("{FOLDER}deep/{version}"), &deep(version))],
        )
        .await;
        write(
            rpc,
            [put(
                &format!("{FOLDER}wide/{}", version % 4),
                &wide(version),
            )],
        )
        .await;
        revision = write(rpc, [put(key, &wide(version))]).await;
    }
    revision
}

async fn write_locks(rpc: &Rpc) -> i64 {
    let mut revision = 0;
    for holder in 0..300 {
        let lease = grant(rpc).await;
        let names = (0..MANY / 300).map(|number| format!("{FOLDER}{}/{number:060}", holder / 2));
        let keys = names.map(|name| put(&format!("{name}/{lease:x}"), "").with_lease(lease));
        revision = write(rpc, keys).await;
    }
    revision
}

async fn open_watchers(rpc: &Rpc) -> Vec<Duplex<pb::WatchRequest>> {
    let mut streams = Vec::new();
    for stream_number in 0..34 {
        // The report of deliveries omits long keys.
        let width = if stream_number < 4 { 500 } else { 20 };
        let mut stream = rpc.open();
        for number in 0..500 {
            let request = pb::WatchCreateRequest {
                key: format!("{FOLDER}{stream_number}/{number:0width$}/key").into(),
                ..Default::default()
            };
            stream.create(request).await;
            let response = stream.next().await.expect("a response");
            assert!(response.created && !response.canceled, "{response:?}");
        }
        streams.push(stream);
    }
    streams
}
