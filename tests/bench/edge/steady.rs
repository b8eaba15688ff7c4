//! Scenarios with a slow, periodic write pattern: an idle Kubernetes control plane, and the load of [`old_member`](super::old_member).

use std::time::Duration;

use anyhow::{Result, ensure};
use kvorum_proto::etcdserverpb as pb;
use kvorum_test_support::Rng;
use tokio::time::{Instant, sleep_until};

use super::{
    Trial,
    disk::ServerOnDisks,
    results::{Goal, Metric},
};
use crate::{
    client::Client,
    keyspace::{KeyNumber, Values},
    load::{new_runtime, with_timeout},
    measure,
    process_stats::Memory,
    request, response,
    unary::RunOptions,
    workload::Workload,
};

pub(super) const KUBERNETES_METRICS: &[Metric] = &[Metric(
    "Idle Kubernetes control plane (simulated): written per member, MB/min",
    Goal::RatioAtMost(0.5),
)];

pub(super) const INITIAL_VALUE_BYTES: usize = 2000;

pub(super) struct Pattern {
    pub(super) members: usize,
    pub(super) initial_keys: u64,
    pub(super) writers: &'static [Writer],
    pub(super) client_compacts: bool,
}

/// Puts a group of keys in turn, at a constant rate.
pub(super) struct Writer {
    pub(super) keys: u64,
    pub(super) puts_per_second: f64,
    pub(super) value_bytes: usize,
    /// If set, each put is attached to a new lease.
    pub(super) lease_ttl: Option<i64>,
}

/// Three control plane nodes with Kubernetes' default intervals.
const KUBERNETES: Pattern = Pattern {
    members: 3,
    initial_keys: 500,
    writers: &[
        // Leader election of the scheduler and the controller manager, every 2 s.
        Writer {
            keys: 2,
            puts_per_second: 1.0,
            value_bytes: 500,
            lease_ttl: None,
        },
        // Lease objects of the kubelets and the API servers, every 10 s.
        Writer {
            keys: 6,
            puts_per_second: 0.6,
            value_bytes: 600,
            lease_ttl: None,
        },
        // Endpoints of the API servers, every 10 s.
        Writer {
            keys: 3,
            puts_per_second: 0.3,
            value_bytes: 150,
            lease_ttl: Some(15),
        },
    ],
    client_compacts: true,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Put { writer: usize, key: KeyNumber },
    Compact,
    Sample,
}

struct Sample {
    written_bytes: u64,
    anonymous_mib: f64,
}

pub(super) struct Observation {
    pub(super) bytes_per_second: f64,
    pub(super) middle_mib: f64,
    pub(super) end_mib: f64,
}

pub(super) fn kubernetes(trial: &Trial) -> Result<Vec<f64>> {
    let mut cluster = ServerOnDisks::start(trial, KUBERNETES.members)?;
    let options = RunOptions {
        keys: KUBERNETES.initial_keys,
        value_bytes: INITIAL_VALUE_BYTES,
        ..trial.args.options(Workload::Put)
    };
    measure::fill(&cluster.server.leader()?, options)?;

    let observed = observe(trial, &KUBERNETES, &mut cluster)?;
    Ok(vec![
        observed.bytes_per_second * 60.0 / 1e6 / KUBERNETES.members as f64,
    ])
}

/// Runs a pattern on a cluster that has its initial keys.
pub(super) fn observe(
    trial: &Trial,
    pattern: &Pattern,
    cluster: &mut ServerOnDisks,
) -> Result<Observation> {
    let endpoint = cluster.server.leader()?;
    let samples = new_runtime()?.block_on(async {
        let mut client = Client::connect(&endpoint).await?;
        replay(trial, pattern, cluster, &mut client).await
    });
    cluster.server.expect_alive()?;

    let samples = samples?;
    let (start, middle, end) = (&samples[0], &samples[1], &samples[2]);
    Ok(Observation {
        bytes_per_second: (end.written_bytes - start.written_bytes) as f64
            / trial.duration().as_secs_f64(),
        middle_mib: middle.anonymous_mib,
        end_mib: end.anonymous_mib,
    })
}

/// Executes the schedule. A late step is not skipped, so all servers receive the same writes between two samples.
async fn replay(
    trial: &Trial<'_>,
    pattern: &Pattern,
    cluster: &ServerOnDisks,
    client: &mut Client,
) -> Result<Vec<Sample>> {
    let mut random = Rng::with_seed(trial.args.seed);
    let values: Vec<_> = pattern
        .writers
        .iter()
        .map(|writer| Values::new(writer.value_bytes, &mut random))
        .collect();
    let mut previous_revision = current_revision(client).await?;
    let mut samples = Vec::new();

    let start = Instant::now();
    for (offset, step) in schedule(pattern, trial.warm_up(), trial.duration()) {
        sleep_until(start + offset).await;
        match step {
            Step::Put { writer, key } => {
                let request = request::put(key, values[writer].pick(&mut random));
                with_timeout(put(client, request, pattern.writers[writer].lease_ttl)).await?;
            }
            // Like Kubernetes, keep the history of one interval.
            Step::Compact => {
                with_timeout(client.compact(previous_revision)).await?;
                previous_revision = current_revision(client).await?;
            }
            Step::Sample => samples.push(Sample {
                written_bytes: cluster.written_bytes()?,
                anonymous_mib: Memory::of(cluster.server.first_pid())?.anonymous_mib,
            }),
        }
    }

    let delay = start
        .elapsed()
        .saturating_sub(trial.warm_up() + trial.duration());
    ensure!(
        delay < trial.warm_up(),
        "the load ended {delay:.1?} late; the host is too busy or its disk too slow"
    );
    Ok(samples)
}

async fn put(
    client: &mut Client,
    mut request: pb::PutRequest,
    lease_ttl: Option<i64>,
) -> Result<()> {
    if let Some(ttl) = lease_ttl {
        request.lease = client.lease_grant(ttl).await?.id;
    }
    client.put(request).await.map(drop)
}

async fn current_revision(client: &mut Client) -> Result<i64> {
    let response = with_timeout(client.range(request::get(KeyNumber(0), false))).await?;
    Ok(response::revision(response.header.as_ref())?.0)
}

/// Returns all steps in order. The measurement spans two compaction intervals, and the samples at its middle and end
/// are equally long after a compaction.
fn schedule(pattern: &Pattern, warm_up: Duration, measured: Duration) -> Vec<(Duration, Step)> {
    let quarters = [
        Step::Sample,
        Step::Compact,
        Step::Sample,
        Step::Compact,
        Step::Sample,
    ];
    let quarters = (0..)
        .zip(quarters)
        .map(|(quarter, step)| (warm_up + measured * quarter / 4, step));
    let mut steps: Vec<_> = quarters.collect();
    steps.retain(|(_, step)| pattern.client_compacts || *step != Step::Compact);

    let mut first_key = KeyNumber(0);
    for (index, writer) in pattern.writers.iter().enumerate() {
        let puts = (0..).map(|count: u64| {
            // The shift keeps the writers from sharing a sync.
            let seconds = count as f64 / writer.puts_per_second + index as f64 * 0.15;
            let key = first_key.plus(count % writer.keys);
            (
                Duration::from_secs_f64(seconds),
                Step::Put { writer: index, key },
            )
        });
        steps.extend(puts.take_while(|(offset, _)| *offset < warm_up + measured));
        first_key = first_key.plus(writer.keys);
    }

    steps.sort_by_key(|(offset, _)| *offset);
    steps
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_half_has_equal_puts_and_one_compaction() {
        let pattern = Pattern {
            writers: &[Writer {
                keys: 30,
                puts_per_second: 7.0,
                value_bytes: 700,
                lease_ttl: None,
            }],
            ..KUBERNETES
        };
        let steps = schedule(&pattern, Duration::from_secs(75), Duration::from_secs(300));

        let parts = steps.split(|(_, step)| *step == Step::Sample).map(|part| {
            let compactions = part
                .iter()
                .filter(|(_, step)| *step == Step::Compact)
                .count();
            (part.len() - compactions, compactions)
        });
        assert_eq!(
            parts.collect::<Vec<_>>(),
            [(525, 0), (1050, 1), (1050, 1), (0, 0)]
        );
    }
}
