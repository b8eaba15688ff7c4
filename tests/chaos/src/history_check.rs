//! Checks the recorded history of all clients against the data of all members.

use std::{collections::BTreeMap, fmt, time::Duration};

use kvorum_oracle::{
    history::{self, Call},
    linearizable::{self, CheckResult},
    watch_guarantees,
};
use kvorum_proto::{etcdserverpb as pb, mvccpb::Event};
use kvorum_tests::cluster::{Cluster, call, server_kind};
use kvorum_tests::member::ServerKind;
use kvorum_tests::proxy::MemberIndex;
use kvorum_tests::rpc::Rpc;
use kvorum_tests::until::{WAIT_TIMEOUT, within_async};
use tokio::time::timeout;

use crate::load::History;
use kvorum_tests::requests::range;

/// Maximum number of steps of the linearizability search per key.
const STEPS_MAX: usize = 2_000_000;

/// Hashing reads the whole store.
const HASH_TIMEOUT: Duration = Duration::from_secs(60);

/// All revisions with their events.
pub type Log = Vec<(i64, Vec<Event>)>;

/// Numbers of checked calls, events and leases.
#[derive(Debug, Default)]
pub struct CheckStats {
    calls: usize,
    indeterminate: usize,
    revisions: usize,
    watches: usize,
    events: usize,
    leases: usize,
    /// Keys for which the linearizability search exceeded its step limit.
    pub(crate) undecided: usize,
}

impl fmt::Display for CheckStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} calls ({} indeterminate writes), {} revisions, {} watches with {} events, {} leases: no violation",
            self.calls, self.indeterminate, self.revisions, self.watches, self.events, self.leases
        )?;
        match self.undecided {
            0 => Ok(()),
            keys => write!(f, " (linearizability undecided for {keys} keys)"),
        }
    }
}

/// Waits for the cluster to converge, then runs all checks and returns the first violation.
pub async fn check(cluster: &Cluster, history: &History) -> Result<CheckStats, String> {
    let leader = cluster.wait_converged().await;
    wait_for_lease_expiry(cluster, leader).await;
    cluster.wait_converged().await;
    let log = check_logs_equal(cluster).await?;
    check_hashes_equal(cluster).await?;
    match check_lease_lifetimes(history, &log) {
        // In etcd, a deposed leader may still renew leases until it notices.
        Err(early) if server_kind() == ServerKind::Etcd => println!("etcd: {early}"),
        outcome => outcome?,
    }

    check_log(history, &log)
}

/// Panics on a violation, and otherwise prints the statistics under `label`.
pub async fn assert_consistent(cluster: &Cluster, history: &History, label: &str) {
    match check(cluster, history).await {
        Ok(stats) => println!("{label}: {stats}"),
        Err(error) => panic!("{label}: {error}\n{}", cluster.describe().await),
    }
}

/// Runs the checks that need only the history and the log.
pub fn check_log(history: &History, log: &Log) -> Result<CheckStats, String> {
    check_log_within(history, log, STEPS_MAX)
}

/// Like [`check_log`], with a limit for the steps of the linearizability search per key. That search is only a second
/// opinion: the replay of the log has checked the order of all calls already.
pub fn check_log_within(
    history: &History,
    log: &Log,
    steps_max: usize,
) -> Result<CheckStats, String> {
    let ids: Vec<i64> = history.leases.iter().map(|lease| lease.id).collect();
    let model = history::check_with_leases(&history.calls, log, &ids)
        .map_err(|violation| violation.to_string())?;
    for received in &history.watches {
        watch_guarantees::check(received, &model)
            .map_err(|violation| format!("{violation}; request {:?}", received.request))?;
    }

    let undecided = match linearizable::check(&history.calls, steps_max) {
        Ok(CheckResult::Linearizable) => 0,
        Ok(CheckResult::Unknown(keys)) => keys.len(),
        Err(error) => return Err(error.to_string()),
    };

    Ok(CheckStats {
        calls: history.calls.len(),
        indeterminate: indeterminate(&history.calls),
        revisions: log.len(),
        watches: history.watches.len(),
        events: events(history),
        leases: history.leases.len(),
        undecided,
    })
}

fn indeterminate(calls: &[Call]) -> usize {
    calls.iter().filter(|call| call.reply.is_none()).count()
}

fn events(history: &History) -> usize {
    let responses = history.watches.iter().flat_map(|watch| &watch.responses);
    responses.map(|response| response.events.len()).sum()
}

/// Waits until all leases have expired. The load has stopped, so no client renews them.
async fn wait_for_lease_expiry(cluster: &Cluster, leader: MemberIndex) {
    cluster
        .until("all leases expire", async || {
            let left = cluster.call(leader, pb::LeaseLeasesRequest {}).await.ok()?;
            left.leases.is_empty().then_some(())
        })
        .await;
}

/// Checks that a watch from the first revision returns the same events on every voter.
async fn check_logs_equal(cluster: &Cluster) -> Result<Log, String> {
    let mut first: Option<(MemberIndex, Log)> = None;
    for index in cluster.running() {
        if cluster
            .try_status(index)
            .await
            .is_some_and(|view| view.is_learner)
        {
            continue;
        }

        let log = read_log(&cluster.rpc(index).await)
            .await
            .map_err(|error| format!("member {index}: {error}"))?;
        match &first {
            None => first = Some((index, log)),
            Some((_, other)) if *other == log => {}
            Some((other, before)) => {
                let difference = before.iter().zip(&log).find(|(one, two)| one != two);
                return Err(format!(
                    "members {other} and {index} have different histories ({} and {} revisions): {difference:?}",
                    before.len(),
                    log.len()
                ));
            }
        }
    }

    Ok(first.expect("a member is running").1)
}

/// Reads all events up to the current revision through a watch.
pub async fn read_log(rpc: &Rpc) -> Result<Log, String> {
    let response = rpc.call(range("\0", "")).await;
    let now = response
        .map_err(|status| status.to_string())?
        .header
        .map_or(0, |header| header.revision);
    let mut log = BTreeMap::<i64, Vec<Event>>::new();
    let mut stream = rpc.open::<pb::WatchRequest>();
    let everything = pb::WatchCreateRequest {
        key: vec![0].into(),
        range_end: vec![0].into(),
        start_revision: 1,
        ..Default::default()
    };
    stream.create(everything).await;

    while now > 1 && log.last_key_value().is_none_or(|(at, _)| *at < now) {
        let reply = timeout(Duration::from_secs(30), stream.next())
            .await
            .map_err(|_| format!("the watch did not reach revision {now}"))?
            .map_err(|status| status.to_string())?;
        if reply.canceled {
            return Err(format!("failed to watch the history: {reply:?}"));
        }

        for event in reply.events {
            let at = event.kv.as_ref().map_or(0, |kv| kv.mod_revision);
            log.entry(at).or_default().push(event);
        }
    }

    Ok(log.into_iter().collect())
}

/// Checks that all voters have the same hash at a common revision.
pub async fn check_hashes_equal(cluster: &Cluster) -> Result<(), String> {
    let hashes = within_async(WAIT_TIMEOUT, async || {
        let hashes = hashes(cluster).await?;
        // A compaction between two responses changes the hash.
        let same_compaction = hashes.windows(2).all(|pair| pair[0].2 == pair[1].2);
        same_compaction
            .then_some(hashes)
            .ok_or("the compacted revisions never matched".to_owned())
    })
    .await?;
    if hashes.windows(2).all(|pair| pair[0].1 == pair[1].1) {
        return Ok(());
    }

    Err(format!("the hashes differ: {hashes:?}"))
}

/// Returns each voter's index, its hash at the latest common revision, and its compacted revision.
async fn hashes(cluster: &Cluster) -> Result<Vec<(MemberIndex, u32, i64)>, String> {
    let mut voters = Vec::new();
    let mut at = i64::MAX;
    for index in cluster.running() {
        let view = cluster.status(index).await;
        // Learners do not serve HashKV.
        if !view.is_learner {
            voters.push(index);
            at = at.min(view.revision);
        }
    }

    let mut hashes = Vec::new();
    for index in voters {
        let request = pb::HashKvRequest { revision: at };
        let url = cluster.members[index].url();
        let response = call(&url, request, HASH_TIMEOUT)
            .await
            .map_err(|status| status.to_string())?;
        hashes.push((index, response.hash, response.compact_revision));
    }

    Ok(hashes)
}

/// Checks that no client observed a lease's expiry before its TTL had elapsed.
pub fn check_lease_lifetimes(history: &History, log: &Log) -> Result<(), String> {
    // For each revision, the earliest time at which a response showed it or a later one.
    let mut seen: BTreeMap<i64, u64> = BTreeMap::new();
    for call in &history.calls {
        if let Some(reply) = &call.reply {
            let first = seen.entry(reply.revision()).or_insert(u64::MAX);
            *first = call.returned.min(*first);
        }
    }

    let mut earliest = u64::MAX;
    for first in seen.values_mut().rev() {
        earliest = earliest.min(*first);
        *first = earliest;
    }

    let mut ends: BTreeMap<&[u8], i64> = BTreeMap::new();
    for (revision, events) in log {
        for kv in events.iter().filter_map(|event| event.kv.as_ref()) {
            if kv.version == 0 {
                ends.insert(&kv.key, *revision);
            }
        }
    }

    for lease in &history.leases {
        if let Some(reported) = lease
            .reported_gone_at
            .filter(|reported| *reported < lease.alive_until)
        {
            let early = Duration::from_nanos(lease.alive_until - reported);
            return Err(format!(
                "lease {} was reported gone {early:?} too early",
                lease.id
            ));
        }
        let Some(revision) = ends.get(lease.key.as_bytes()) else {
            continue;
        };

        let known = seen
            .range(revision..)
            .next()
            .map_or(u64::MAX, |(_, first)| *first);
        if known < lease.alive_until {
            let early = Duration::from_nanos(lease.alive_until - known);
            return Err(format!(
                "lease {} expired {early:?} too early, at revision {revision}",
                lease.id
            ));
        }
    }

    Ok(())
}
