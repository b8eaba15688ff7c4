//! Scenarios with faults in a cluster of three: stalled disks, and a killed or frozen leader.

use std::{
    thread,
    time::{Duration, Instant},
};

use anyhow::Result;
use kvorum_test_support::Rng;
use rustix::process::Signal;

use super::{
    Trial,
    disk::{Disk, ServerOnDisks},
    join,
    probe::Probe,
    results::{Goal, Metric},
    selected,
};
use crate::{load::call_once, server::Server};

pub(super) const STALL_METRICS: &[Metric] = &[
    Metric(
        "Disk stalls: rounds of 1 to 4 s on all three disks",
        Goal::None,
    ),
    Metric("Disk stalls: elections (term changes)", Goal::AtMost(1.0)),
    Metric("Disk stalls: failed writes (20/s, 5 s timeout)", Goal::None),
    Metric(
        "Disk stalls: longest time from a stall's end to a write, s",
        Goal::AtMost(1.0),
    ),
];

pub(super) const FAILOVER_METRICS: &[Metric] = &[Metric(
    "Failover after `kill -9`: longest of 5, s",
    Goal::AtMost(0.15),
)];

pub(super) const FREEZE_METRICS: &[Metric] = &[Metric(
    "Failover after a freeze: longest of 5, s",
    Goal::AtMost(0.6),
)];

pub(super) const STALL_AND_FREEZE_METRICS: &[Metric] = &[Metric(
    "Failover after a disk stall of 3 s and a freeze, s",
    Goal::AtMost(2.0),
)];

const MEMBERS: usize = 3;
const FAILOVERS: usize = 5;

/// One stall of each disk, followed by a pause.
struct Round {
    stalls: [Stall; MEMBERS],
    pause: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Stall {
    delay: Duration,
    length: Duration,
}

pub(super) fn stalls(trial: &Trial) -> Result<Vec<f64>> {
    let mut cluster = ServerOnDisks::start(trial, MEMBERS)?;
    let rounds = plan(trial.args.seed, trial.duration());

    // Concurrent scenarios load their data meanwhile.
    thread::sleep(trial.warm_up());
    let first_term = term(&cluster.server)?;

    let probe = Probe::default();
    let longest = probe.during(&cluster.server.endpoints(), || {
        let mut longest = Duration::ZERO;
        for round in &rounds {
            stall_disks(&cluster.disks, round)?;
            let end = Instant::now();
            longest = longest.max(probe.wait_for_write(end)?);
            thread::sleep(round.pause.saturating_sub(end.elapsed()));
        }
        Ok(longest)
    });
    cluster.server.expect_alive()?;

    let longest = longest?;
    Ok(vec![
        rounds.len() as f64,
        (term(&cluster.server)? - first_term) as f64,
        probe.failed_writes() as f64,
        longest.as_secs_f64(),
    ])
}

/// Returns rounds that fill `duration`. They alternate between simultaneous and independent stalls.
fn plan(seed: u64, duration: Duration) -> Vec<Round> {
    let mut random = Rng::with_seed(seed);
    let mut millis = |min: u64, max: u64| Duration::from_millis(min + random.u64(..max - min + 1));

    let mut rounds = Vec::new();
    let mut total = Duration::ZERO;
    while total < duration {
        let stalls = match rounds.len() % 2 {
            0 => {
                [Stall {
                    delay: Duration::ZERO,
                    length: millis(1000, 4000),
                }; MEMBERS]
            }
            _ => [(); MEMBERS].map(|()| Stall {
                delay: millis(0, 3000),
                length: millis(1000, 4000),
            }),
        };
        let pause = millis(2000, 6000);

        let ends = stalls.iter().map(|stall| stall.delay + stall.length);
        total += ends.max().unwrap_or_default() + pause;
        rounds.push(Round { stalls, pause });
    }

    rounds
}

/// Returns once all disks work again.
fn stall_disks(disks: &[Disk], round: &Round) -> Result<()> {
    thread::scope(|scope| {
        let threads: Vec<_> = disks
            .iter()
            .zip(round.stalls)
            .map(|(disk, stall)| {
                scope.spawn(move || {
                    thread::sleep(stall.delay);
                    disk.stall(stall.length)
                })
            })
            .collect();
        threads.into_iter().try_for_each(|thread| join(thread)?)
    })
}

/// Returns the highest Raft term of all members.
fn term(server: &Server) -> Result<u64> {
    server.endpoints().iter().try_fold(0, |term, endpoint| {
        let status = call_once(endpoint, async |client| client.status().await)?;
        Ok(status.raft_term.max(term))
    })
}

pub(super) fn failover(trial: &Trial) -> Result<Vec<f64>> {
    // The host's disk is not healthy while concurrent scenarios create their file systems.
    if selected(trial.args)
        .filter(|scenario| scenario.is_light())
        .count()
        > 1
    {
        thread::sleep(trial.warm_up());
    }

    longest_outage(trial, Signal::KILL)
}

pub(super) fn freeze(trial: &Trial) -> Result<Vec<f64>> {
    longest_outage(trial, Signal::STOP)
}

pub(super) fn stall_and_freeze(trial: &Trial) -> Result<Vec<f64>> {
    let mut cluster = ServerOnDisks::start(trial, MEMBERS)?;
    let stall = Stall {
        delay: Duration::ZERO,
        length: Duration::from_secs(3),
    };
    let round = Round {
        stalls: [stall; MEMBERS],
        pause: Duration::from_secs(3),
    };
    Probe::default().during(&cluster.server.endpoints(), || {
        stall_disks(&cluster.disks, &round)
    })?;
    thread::sleep(round.pause);

    Ok(vec![
        outage(&mut cluster.server, Signal::STOP)?.as_secs_f64(),
    ])
}

fn longest_outage(trial: &Trial, signal: Signal) -> Result<Vec<f64>> {
    let mut server = Server::start(trial.binary.clone(), trial.dir, MEMBERS, false)?;
    let mut longest = Duration::ZERO;
    for _ in 0..FAILOVERS {
        longest = longest.max(outage(&mut server, signal)?);
    }
    Ok(vec![longest.as_secs_f64()])
}

/// Returns the time from a signal to the leader until a write succeeds. Restarts that member afterward.
fn outage(server: &mut Server, signal: Signal) -> Result<Duration> {
    let leader = server.leader_number()?;
    let mut followers = server.endpoints();
    followers.remove(leader);

    let probe = Probe::default();
    let outage = probe.during(&followers, || {
        let start = Instant::now();
        server.halt(leader, signal)?;
        let halted = Instant::now();
        Ok(halted - start + probe.wait_for_write(halted)?)
    })?;

    server.kill(leader)?;
    server.restart(leader)?;
    Ok(outage)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plan_alternates_simultaneous_and_independent_stalls() {
        let rounds = plan(1, Duration::from_secs(300));
        assert!((25..60).contains(&rounds.len()), "{}", rounds.len());

        let lengths = Duration::from_secs(1)..=Duration::from_secs(4);
        for (index, Round { stalls, .. }) in rounds.iter().enumerate() {
            assert_eq!(*stalls == [stalls[0]; MEMBERS], index % 2 == 0);
            assert!(stalls.iter().all(|stall| lengths.contains(&stall.length)));
        }
    }
}
