//! Compares the outages that a cluster reports with the writes that it has acknowledged.
//!
//! The clients of the load may all be waiting for one failed member. So each server also gets clients of its own, whose
//! writes go through the log but change no key.

use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use kvorum_tests::requests::delete;
use serde_json::Value;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::load::Endpoints;

/// A time without an acknowledged write must be reported from this length, in milliseconds. The definition has 5 s, and
/// members observe once per second.
const REQUIRED_MS: u64 = 8000;
/// Largest error of the start and of the end of an outage.
const TOLERANCE_MS: u64 = 4000;
/// Further error of the start if all members have stopped. The last of them may not have recorded its lost quorum yet.
const UNRECORDED_MS: u64 = 5000;
/// Unless all members had stopped, an outage must contain this long a time without an acknowledged write.
const PLAUSIBLE_MS: u64 = 3000;
/// Time between two interruptions below which the manual allows them to be recorded as one.
const UNNOTICED_RECOVERY_MS: u64 = 2000;

const WRITE_INTERVAL: Duration = Duration::from_millis(250);
/// The first notices a recovery quickly, and the second gets responses from an overloaded host.
const WRITE_TIMEOUTS: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(7)];

/// Clients that write to each server, until they are dropped.
#[derive(Debug, Default)]
pub(crate) struct Witnesses {
    clients: JoinSet<()>,
    /// Times of the acknowledged writes, in Unix milliseconds.
    acknowledged: Arc<Mutex<Vec<u64>>>,
}

impl Witnesses {
    /// Replaces the clients with new ones for each of these servers.
    pub(crate) fn follow(&mut self, endpoints: &Endpoints) {
        self.clients = JoinSet::new();
        for (url, limit) in endpoints
            .urls
            .iter()
            .flat_map(|url| WRITE_TIMEOUTS.map(|limit| (url, limit)))
        {
            self.clients.spawn(write(
                endpoints.clone(),
                url.clone(),
                limit,
                Arc::clone(&self.acknowledged),
            ));
        }
    }

    /// Returns the number of outages in the output of `kvorum status --json`, or the first that is wrong. It covers the whole
    /// round each time, so it also finds an outage that has vanished.
    pub(crate) fn judge(&self, status: &Value) -> Result<usize, String> {
        let outages = status["availability"]["outages"]
            .as_array()
            .ok_or("the status has no outages")?;
        judge(
            &self.acknowledged.lock().expect("no client panics"),
            outages,
        )
    }
}

async fn write(
    endpoints: Endpoints,
    url: String,
    limit: Duration,
    acknowledged: Arc<Mutex<Vec<u64>>>,
) {
    loop {
        if let Ok(Ok(rpc)) = timeout(limit, endpoints.connect(&url)).await {
            while let Ok(Ok(_)) = timeout(limit, rpc.call(delete("absent"))).await {
                acknowledged
                    .lock()
                    .expect("no client panics")
                    .push(unix_ms());
                sleep(WRITE_INTERVAL).await;
            }
        }
        sleep(WRITE_INTERVAL).await;
    }
}

fn unix_ms() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    now.expect("the clock is set").as_millis() as u64
}

fn judge(acknowledged: &[u64], outages: &[Value]) -> Result<usize, String> {
    let gaps = |min_ms| {
        acknowledged
            .windows(2)
            .map(|pair| (pair[0], pair[1]))
            .filter(move |(from, to)| from + min_ms <= *to)
    };
    let period = |outage: &Value| {
        let start = outage["start_unix_ms"].as_u64().unwrap_or(0);
        (start, start + outage["duration_ms"].as_u64().unwrap_or(0))
    };
    let wrong = |problem: String| {
        let (gaps, outages) = (Vec::from_iter(gaps(PLAUSIBLE_MS)), Value::from(outages));
        Err(format!(
            "{problem}; times without a write: {gaps:?}; reported: {outages}"
        ))
    };

    for (from, to) in gaps(REQUIRED_MS) {
        let covers = |outage: &Value| {
            let (start, end) = period(outage);
            let unrecorded_ms = if outage["cause"]["kind"] == "all_stopped" {
                UNRECORDED_MS
            } else {
                0
            };
            start <= to.min(from + TOLERANCE_MS + unrecorded_ms) && to <= end + TOLERANCE_MS
        };
        if !outages.iter().any(covers) {
            return wrong(format!("missed the outage of {} ms from {from}", to - from));
        }
    }

    let interruptions = Vec::from_iter(gaps(PLAUSIBLE_MS));
    let is_in_brief_recovery = |at: u64| {
        interruptions.windows(2).any(|pair| {
            let (resumed, stopped) = (pair[0].1, pair[1].0);
            (resumed..=stopped).contains(&at) && stopped < resumed + UNNOTICED_RECOVERY_MS
        })
    };

    let observed = outages.iter().filter(|outage| {
        acknowledged
            .first()
            .is_some_and(|first| period(outage).0 > *first)
    });
    for outage in observed.clone() {
        let (start, end) = period(outage);
        let is_inside = |at: &&u64| start + TOLERANCE_MS < **at && **at + TOLERANCE_MS < end;
        let mut inside = acknowledged.iter().filter(is_inside);
        if let Some(at) = inside.find(|at| !is_in_brief_recovery(**at)) {
            return wrong(format!(
                "a write succeeded at {at}, in the outage from {start}"
            ));
        }

        if outage["cause"]["kind"] != "all_stopped"
            && !gaps(PLAUSIBLE_MS).any(|(from, to)| from < end && start < to)
        {
            return wrong(format!("invented the outage from {start}"));
        }
    }
    Ok(observed.count())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Judges outages, given in seconds, of a cluster that has committed nothing from 10 to 20 s and from 40 to 50 s.
    fn judge_periods(periods: &[(u64, u64)]) -> Result<usize, String> {
        let acknowledged = Vec::from_iter((0..=10).chain(20..=40).chain(50..70).map(|s| s * 1000));
        let outage = |(start, end): &(u64, u64)| json!({"start_unix_ms": start * 1000, "duration_ms": (end - start) * 1000});
        judge(&acknowledged, &Vec::from_iter(periods.iter().map(outage)))
    }

    #[test]
    fn finds_missed_merged_and_invented_outages() {
        assert_eq!(judge_periods(&[(11, 20), (39, 52)]), Ok(2));
        judge_periods(&[(10, 20)]).expect_err("missed");
        judge_periods(&[(10, 50)]).expect_err("merged");
        judge_periods(&[(10, 20), (40, 50), (60, 65)]).expect_err("invented");
    }

    #[test]
    fn interruptions_may_be_merged_only_across_a_brief_recovery() {
        let verdict = |stopped| {
            let outage = json!({"start_unix_ms": 1000, "duration_ms": 19_000});
            judge(&[0, 1000, 10_000, stopped, 20_000], &[outage])
        };

        assert_eq!(verdict(11_600), Ok(1));
        verdict(12_000).expect_err("the cluster has worked for two seconds");
    }
}
