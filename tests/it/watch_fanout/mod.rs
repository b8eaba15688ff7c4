//! Watch fan-out: with 1,000 watchers and 5,000 puts per second, each watcher must receive every event once and in
//! order, with complete revisions and correct previous values.
//!
//! Watchers of single keys, prefixes and the entire store share several streams on several connections. Some start late
//! and read the history first. `write` generates the load, `collect` reads the streams, and `expect` derives the
//! expected events from the acknowledged writes. The rate is only a target: on a slow host the test does not fail.

mod collect;
mod expect;
mod write;

use std::time::{Duration, Instant};

use kvorum_proto::etcdserverpb as pb;
use kvorum_test_support::scaled;
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::rpc::Rpc;
use tokio::sync::oneshot;

use collect::Collected;
use expect::{History, Watcher};

const WATCHERS: usize = 1000;
const CONNECTIONS: usize = 5;
const STREAMS: usize = 40;
const PUTS_PER_SECOND: u64 = 5000;

/// Keys are `group/number`, so that there are prefixes to watch.
const GROUPS: usize = 24;
const KEYS_PER_GROUP: usize = 100;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn delivers_every_event_once_in_order() {
    let seconds = scaled(3);
    let dir = TestDir::new("watch-fanout");
    let server = Member::plain(&dir).started();
    let mut connections = Vec::new();
    for _ in 0..CONNECTIONS {
        connections.push(server.rpc().await);
    }

    let watchers: Vec<Watcher> = (0..WATCHERS).map(Watcher::from_index).collect();
    let (early, late): (Vec<usize>, Vec<usize>) = (0..STREAMS).partition(|stream| stream % 8 != 7);
    let mut collectors = Vec::new();
    for stream in early {
        collectors.push(start(&connections, &watchers, stream).await);
    }

    let started = Instant::now();
    let writing = tokio::spawn(write::load(
        connections[0].clone(),
        Duration::from_secs(seconds),
    ));

    // The remaining streams start halfway through the load and request the entire history.
    tokio::time::sleep(Duration::from_secs(seconds) / 2).await;
    for stream in late {
        collectors.push(start(&connections, &watchers, stream).await);
    }

    let history = writing
        .await
        .expect("writers do not panic")
        .expect("every write succeeds");
    let written = started.elapsed();
    let history = History::new(history).expect("revisions are issued once and without gaps");
    let delivered = check_events(collectors, &watchers, &history).await;
    println!(
        "watch fan-out: {WATCHERS} watchers, {} changes at {:.0} per second, {delivered} events, the last {} ms \
         after the last write",
        history.changes(),
        history.changes() as f64 / written.as_secs_f64(),
        (started.elapsed() - written).as_millis(),
    );
}

/// A stream's collector task, and the channel that tells it the expected event count and last revision.
struct RunningStream {
    finish: oneshot::Sender<(usize, i64)>,
    collected: tokio::task::JoinHandle<Result<Collected, String>>,
    watcher_indexes: Vec<usize>,
}

/// Opens one stream with its share of the watchers, and returns when they are all created.
async fn start(connections: &[Rpc], watchers: &[Watcher], stream: usize) -> RunningStream {
    let mut duplex = connections[stream % CONNECTIONS].open::<pb::WatchRequest>();
    let watcher_indexes: Vec<usize> = (0..watchers.len())
        .filter(|index| index % STREAMS == stream)
        .collect();
    let late = stream % 8 == 7;

    for index in &watcher_indexes {
        let mut create = watchers[*index].request();
        create.start_revision = if late { 2 } else { 0 };
        create.watch_id = *index as i64 + 1;
        duplex.create(create).await;
        // Late watchers may receive events between two create responses, so the collector reads those.
        if !late {
            let response = duplex.next().await.expect("the stream is open");
            assert!(response.created && !response.canceled, "{response:?}");
        }
    }

    let (finish, finished) = oneshot::channel();
    let collected = tokio::spawn(collect::run(duplex, watcher_indexes.clone(), finished));
    RunningStream {
        finish,
        collected,
        watcher_indexes,
    }
}

/// Sends each collector its expected event count, then compares the collected events.
async fn check_events(
    collectors: Vec<RunningStream>,
    watchers: &[Watcher],
    history: &History,
) -> usize {
    let mut waiting = Vec::new();
    for running in collectors {
        let expected: Vec<_> = running
            .watcher_indexes
            .iter()
            .map(|index| history.seen_by(&watchers[*index]))
            .collect();
        let count = expected.iter().map(Vec::len).sum();
        running.finish.send((count, history.last_revision())).ok();
        waiting.push((running.watcher_indexes, expected, running.collected));
    }

    let mut delivered = 0;
    for (watcher_indexes, expected, collected) in waiting {
        let collected = collected
            .await
            .expect("a collector does not panic")
            .unwrap_or_else(|error| panic!("{error}"));
        for (index, expected) in watcher_indexes.into_iter().zip(expected) {
            let seen = &collected[&(index as i64 + 1)];
            delivered += seen.len();
            if let Some(error) = expect::difference(seen, &expected) {
                panic!("watcher {index} {:?}: {error}", watchers[index]);
            }
        }
    }

    delivered
}
