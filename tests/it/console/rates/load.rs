//! A mixed load that counts what it sends and receives.

use std::time::{Duration, Instant};

use kvorum_proto::etcdserverpb as pb;
use kvorum_tests::cluster::Cluster;
use kvorum_tests::requests::{delete, get, op, put, txn};
use kvorum_tests::rpc::{Call, Rpc};
use prost::Message;

const ROUND_INTERVAL: Duration = Duration::from_millis(40);
/// Large enough that the harness's own requests do not matter.
const VALUE_BYTES: usize = 4096;
/// Each round has a put, a range, a transaction, a deletion, and a put that fails.
pub(super) const REQUESTS_PER_ROUND: f64 = 5.0;
/// Each of them causes one watch event.
pub(super) const WRITES_PER_ROUND: f64 = 3.0;

/// What a client has counted.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Counted {
    pub(super) rounds: f64,
    pub(super) request_bytes: f64,
    pub(super) response_bytes: f64,
    pub(super) event_bytes: f64,
    pub(super) seconds: f64,
}

impl Counted {
    /// Runs rounds on the key `a` in a folder through one member, while watching that key there.
    pub(super) async fn run(
        &mut self,
        cluster: &Cluster,
        index: usize,
        folder: &str,
        rounds: usize,
    ) {
        cluster.admin(index, pb::LeaseLeasesRequest {}).await;
        let rpc = cluster.rpc(index).await;
        let key = format!("{folder}a");
        let mut watch = rpc.open::<pb::WatchRequest>();
        let create = pb::WatchCreateRequest {
            key: key.clone().into(),
            ..Default::default()
        };
        watch.create(create).await;
        watch.next().await.expect("the watch is created");

        let started = Instant::now();
        let mut pace = tokio::time::interval(ROUND_INTERVAL);
        for _ in 0..rounds {
            pace.tick().await;
            self.round(&rpc, &key).await;

            let mut events = 0.0;
            while events < WRITES_PER_ROUND {
                let response = watch.next().await.expect("the watch is open");
                events += response.events.len() as f64;
                self.event_bytes += response.encoded_len() as f64;
            }
        }
        self.seconds += started.elapsed().as_secs_f64();
    }

    pub(super) async fn round(&mut self, rpc: &Rpc, key: &str) {
        let value = "x".repeat(VALUE_BYTES);
        assert!(self.call(rpc, put(key, &value)).await);
        assert!(self.call(rpc, get(key)).await);
        assert!(self.call(rpc, txn(vec![op(put(key, &value))])).await);
        assert!(self.call(rpc, delete(key)).await);

        let with_unknown_lease = pb::PutRequest {
            lease: 1,
            ..put(key, "")
        };
        assert!(!self.call(rpc, with_unknown_lease).await);
        self.rounds += 1.0;
    }

    /// Returns `true` if the request succeeds.
    async fn call<Q: Call<Response: Message>>(&mut self, rpc: &Rpc, request: Q) -> bool {
        self.request_bytes += request.encoded_len() as f64;
        let response = rpc.call(request).await;
        self.response_bytes += response.as_ref().map_or(0, Message::encoded_len) as f64;
        response.is_ok()
    }
}
