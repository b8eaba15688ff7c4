//! Watchers that follow all events from the first revision and resume on another member when theirs has stopped.

use std::time::Duration;

use kvorum_oracle::watch_guarantees::WatcherLog;
use kvorum_proto::etcdserverpb as pb;
use kvorum_test_support::Rng;
use kvorum_tests::rpc::Rpc;
use tokio::time::{Instant, timeout};

use super::LoadState;

/// Maximum time that a watcher stays with one member.
const STAY_MAX_MS: u64 = 3_000;
/// The load writes constantly. After this long without events, a watcher requests progress and eventually moves on.
const IDLE_TIMEOUT: Duration = Duration::from_millis(500);

/// Watches until the load stops, and returns one log per connection.
pub(super) async fn watch(shared: LoadState, number: usize, mut random: Rng) -> Vec<WatcherLog> {
    let mut logs: Vec<WatcherLog> = Vec::new();
    let mut next = 1;
    while !shared.stopped() {
        let Some(rpc) = shared.connect(&mut random).await else {
            continue;
        };

        let stay = Duration::from_millis(200 + random.u64(..STAY_MAX_MS));
        let mut log = WatcherLog {
            request: request(number, next),
            ..WatcherLog::default()
        };
        follow(&shared, &rpc, &mut log, Instant::now() + stay).await;
        next = next.max(log.last_revision() + 1);
        logs.push(log);
    }

    logs
}

/// Cycles through three kinds of watchers: all keys, the shared keys, and deletions only.
fn request(number: usize, start_revision: i64) -> pb::WatchCreateRequest {
    let everything = pb::WatchCreateRequest {
        key: vec![0].into(),
        range_end: vec![0].into(),
        start_revision,
        prev_kv: true,
        progress_notify: true,
        ..Default::default()
    };

    let shared = pb::WatchCreateRequest {
        key: "k/".into(),
        range_end: "k0".into(),
        prev_kv: number.is_multiple_of(2),
        ..everything.clone()
    };

    match number % 3 {
        0 => everything,
        1 => shared,
        _ => pb::WatchCreateRequest {
            filters: vec![pb::watch_create_request::FilterType::Noput.into()],
            ..shared
        },
    }
}

/// Collects responses until the deadline, or until the stream ends or stays idle.
async fn follow(shared: &LoadState, rpc: &Rpc, log: &mut WatcherLog, until: Instant) {
    let mut stream = rpc.open::<pb::WatchRequest>();
    stream.create(log.request.clone()).await;
    let mut idle_periods = 0;
    while !shared.stopped() && Instant::now() < until {
        match timeout(IDLE_TIMEOUT, stream.next()).await {
            Ok(Ok(response)) if response.created => {
                log.created_revision = response.header.map_or(0, |header| header.revision);
            }
            Ok(Ok(response)) if response.canceled => return,
            Ok(Ok(response)) => {
                idle_periods = 0;
                log.responses.push(response);
            }
            Ok(Err(_)) => return,
            Err(_) => {
                idle_periods += 1;
                if idle_periods > 3 || stream.requests.try_send(progress()).is_err() {
                    return;
                }
            }
        }
    }
}

fn progress() -> pb::WatchRequest {
    let request = pb::WatchProgressRequest {};
    pb::WatchRequest {
        request_union: Some(pb::watch_request::RequestUnion::ProgressRequest(request)),
    }
}
