//! Whether writes are slow, and why: the CPU, the disk, the network, or the clients' load.
//!
//! Each interval whose writes account for the p99 is explained on its own, and the most frequent explanation wins. The order of
//! the causes matters: load starves the CPU, and a starved CPU lengthens every fsync and every round trip.

use std::collections::BTreeMap;

use crate::verdict::{Finding, Verdict};
use crate::{HistoryPoint, HistoryResponse, Latency, MemberId, MemberReport, Pressure, format};

/// Latency above which a write or an fsync is slow, in milliseconds. Members record such requests, as etcd logs them.
pub const SLOW_MS: f64 = 100.0;

/// Share of a write's latency from which an fsync or a round trip explains it. A write can wait for two of each.
const EXPLAINING_SHARE: f64 = 0.25;
/// CPU usage from which a member is busy, in percent of one core.
const BUSY_PERCENT: f64 = 80.0;
/// Requests or bytes per second from which the clients are what keeps a member busy.
const LOAD_REQUESTS_PER_S: f64 = 200.0;
const LOAD_BYTES_PER_S: f64 = 1e6;
/// Bytes per second from which the clients can saturate a disk or a link, however little CPU time that takes.
const BULK_BYTES_PER_S: f64 = 2e7;
/// Longest interval whose mean CPU pressure still shows a starvation of a few seconds, in seconds.
const SHARP_STEP_MAX_S: u32 = 10;

type Member = MemberReport<Vec<HistoryPoint>>;

/// Why writes are slow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    /// The clients send or fetch more than the members can serve.
    Load,
    /// A member waits for a CPU.
    Cpu,
    /// A member waits for its disk.
    Disk,
    /// A member waits for its peers' messages.
    Network,
}

impl Cause {
    /// Names it in a word or two.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Load => "Client load",
            Self::Cpu => "CPU",
            Self::Disk => "Disk",
            Self::Network => "Network",
        }
    }
}

/// The answer to "are writes slow, and why?".
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Diagnosis {
    /// The verdict, with the p99 and the cause.
    pub finding: Finding,
    /// The cause, and the name of the member on which it shows; `None` if writes are fast, or the data does not tell.
    pub cause: Option<(Cause, String)>,
}

/// Judges the writes through the `selected` member, or through all.
///
/// The history needs the series `Requests`, `Commit`, `Disk`, `Process` and `Network`.
#[must_use]
pub fn diagnose(history: &HistoryResponse, selected: Option<MemberId>) -> Diagnosis {
    let served = || served(history, selected).flat_map(points);
    let Some(commit) = Latency::Commit.over(served(), history.step_s.into()) else {
        let finding = Verdict::Unknown.because("No writes were recorded.");
        return Diagnosis {
            finding: finding.without(&missing(history, selected)),
            cause: None,
        };
    };

    let (p99, threshold) = (format::millis(commit.p99_ms), threshold());
    if commit.p99_ms <= SLOW_MS && is_blocked(&Vec::from_iter(served())) {
        let text = format!(
            "Requests have failed since the last write. The p99 of the earlier writes is {p99}."
        );
        return Diagnosis {
            finding: Verdict::Unknown.because(text),
            cause: None,
        };
    }
    if commit.p99_ms <= SLOW_MS {
        let text = format!("Writes are fast: their p99 is {p99}, and the threshold {threshold}.");
        return Diagnosis {
            finding: (Verdict::Good.because(text)).without(&missing(history, selected)),
            cause: None,
        };
    }

    let mut slow_ms: BTreeMap<u64, f64> = BTreeMap::new();
    for point in
        served().filter(|point| accounts_for(commit.p99_ms, p99_ms(point, Latency::Commit)))
    {
        let highest = slow_ms.entry(point.unix_s).or_default();
        *highest = highest.max(p99_ms(point, Latency::Commit));
    }

    let mut explained: BTreeMap<Option<(Cause, MemberId)>, Vec<Interval<'_>>> = BTreeMap::new();
    for (unix_s, latency_ms) in slow_ms {
        let interval = Interval::new(history, unix_s, latency_ms);
        explained
            .entry(interval.cause())
            .or_default()
            .push(interval);
    }

    let most = explained.into_iter().max_by_key(|(_, all)| all.len());
    let found = most.and_then(|(cause, intervals)| {
        let (cause, id) = cause?;
        let member = history.members.iter().find(|one| one.member_id == id)?;
        Some((cause, member.label(), describe(cause, member, &intervals)))
    });

    let reason = found.as_ref().map_or(
        "The metrics do not show why. Look for a leader change, or select a shorter range.",
        |(_, _, reason)| reason,
    );
    let text =
        format!("Writes are slow: their p99 is {p99}, and the threshold {threshold}. {reason}");
    Diagnosis {
        finding: Verdict::Warning.because(text),
        cause: found.map(|(cause, name, _)| (cause, name)),
    }
}

/// Judges the disk of the `selected` member, or all disks. The history needs the series of [`diagnose`].
#[must_use]
pub fn disk_speed(history: &HistoryResponse, selected: Option<MemberId>) -> Finding {
    let cause = diagnose(history, None).cause;
    let disks = served(history, selected).filter_map(|member| {
        let speed = DiskSpeed::of(points(member), history.step_s)?;
        let name = member.label();
        let is_cause = cause == Some((Cause::Disk, name.clone()));
        let finding = match speed.finding(&name) {
            finding if is_cause && !finding.verdict.is_bad() => Verdict::Warning.because(format!(
                "Writes are slow because they wait for the disk: the fsync p99 of {name} is {}.",
                format::millis(speed.p99_ms)
            )),
            finding => finding,
        };
        Some((finding, speed.p99_ms))
    });
    let worst = disks.max_by(|a, b| a.0.verdict.cmp(&b.0.verdict).then(a.1.total_cmp(&b.1)));

    let Some((finding, _)) = worst else {
        return Verdict::Unknown.because("No fsyncs were recorded.");
    };

    let mut unknown = missing(history, selected);
    for member in served(history, selected) {
        let has_fsyncs = points(member).iter().any(|point| point.sync.is_some());
        if !has_fsyncs && !unknown.contains(&member.label()) {
            unknown.push(member.label());
        }
    }
    finding.without(&unknown)
}

/// The fsyncs of one member.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct DiskSpeed {
    /// Their p99, in milliseconds.
    pub p99_ms: f64,
    /// True if the member was waiting for a CPU during most of the slow ones.
    pub is_cpu_starved: bool,
    /// True if most of the slow ones are known to have waited for the disk.
    pub is_disk_slow: bool,
}

impl DiskSpeed {
    /// Measures points of `step_s` seconds; `None` if they have no fsync.
    #[must_use]
    pub fn of(points: &[HistoryPoint], step_s: u32) -> Option<Self> {
        let all_ms = Latency::Fsync.over(points, step_s.into())?.p99_ms;
        let is_slow = |point: &&HistoryPoint| accounts_for(all_ms, p99_ms(point, Latency::Fsync));
        let slow = points.iter().filter(is_slow);
        let starved = slow.clone().filter(|point| is_starved(point));
        let of_disk = slow
            .clone()
            .filter(|point| disk_wait_ms(point, step_s) > Some(SLOW_MS));
        Some(Self {
            p99_ms: all_ms,
            is_disk_slow: 2 * of_disk.count() > slow.clone().count(),
            is_cpu_starved: 2 * starved.count() > slow.count(),
        })
    }

    /// Judges the disk of the member with this name.
    #[must_use]
    pub fn finding(self, name: &str) -> Finding {
        let (p99, threshold) = (format::millis(self.p99_ms), threshold());
        let measured = format!("the fsync p99 of {name} is {p99}, and the threshold {threshold}");
        if self.p99_ms <= SLOW_MS {
            Verdict::Good.because(format!("Fast enough: {measured}."))
        } else if self.is_cpu_starved {
            Verdict::Unknown.because(format!(
                "The disk cannot be judged: {measured}, but that includes the wait for a starved CPU."
            ))
        } else if self.is_disk_slow {
            Verdict::Warning.because(format!("Slow: {measured}."))
        } else {
            Verdict::Unknown.because(format!(
                "The disk may be slow: {measured}, but these metrics do not show how much of that was a wait for a CPU."
            ))
        }
    }
}

/// What all members have recorded in one interval with slow writes.
struct Interval<'a> {
    /// The leader comes first.
    points: Vec<(MemberId, &'a HistoryPoint)>,
    latency_ms: f64,
    step_s: u32,
}

impl<'a> Interval<'a> {
    fn new(history: &'a HistoryResponse, unix_s: u64, latency_ms: f64) -> Self {
        let mut all = Vec::from_iter(history.members.iter().filter_map(|member| {
            let own = points(member);
            let index = own.binary_search_by_key(&unix_s, |point| point.unix_s);
            Some((member.member_id, own.get(index.ok()?)?))
        }));
        all.sort_by_key(|(_, point)| !point.is_leader);

        Self {
            points: all,
            latency_ms,
            step_s: history.step_s,
        }
    }

    /// Returns the cause, and the member on which it shows.
    fn cause(&self) -> Option<(Cause, MemberId)> {
        let causes = [Cause::Load, Cause::Cpu, Cause::Disk, Cause::Network];
        causes.into_iter().find_map(|cause| {
            let mut affected = (self.points.iter()).filter(|(_, point)| self.shows(cause, point));

            // A minority of the followers delays only its own clients.
            let blocks_quorum = 2 * affected.clone().count() >= self.points.len();
            let (id, _) = affected.find(|(_, point)| {
                blocks_quorum || point.is_leader || p99_ms(point, Latency::Commit) > SLOW_MS
            })?;
            Some((cause, *id))
        })
    }

    fn shows(&self, cause: Cause, point: &HistoryPoint) -> bool {
        let explains = |ms: f64| ms >= self.latency_ms * EXPLAINING_SHARE;
        match cause {
            Cause::Load => {
                let (requests, bytes) = self.load();
                let is_loaded = requests >= LOAD_REQUESTS_PER_S || bytes >= LOAD_BYTES_PER_S;
                let is_busy = is_loaded && point.cpu_percent >= BUSY_PERCENT;
                // Load does not excuse a slow disk, unless it is what fills the disk's bandwidth.
                let is_overloaded = is_busy || bytes >= BULK_BYTES_PER_S;
                is_overloaded
                    && (point.written_bytes_per_s >= BULK_BYTES_PER_S
                        || !self.shows(Cause::Disk, point))
            }
            Cause::Cpu => is_starved(point),
            Cause::Disk => disk_wait_ms(point, self.step_s).is_some_and(explains),
            Cause::Network => point
                .pressure
                .and(self.round_trip_ms(point))
                .is_some_and(explains),
        }
    }

    /// Returns the round trip that a member's writes wait for: to the leader, or from the leader to its quorum.
    fn round_trip_ms(&self, point: &HistoryPoint) -> Option<f64> {
        let round_trips = &point.round_trips;
        let awaited = if point.is_leader {
            round_trips.get(round_trips.len() / 2)
        } else {
            let (leader, _) = self.points.iter().find(|(_, point)| point.is_leader)?;
            round_trips.iter().find(|one| one.is_to(*leader))
        };
        awaited.map(|round_trip| round_trip.ms)
    }

    /// Returns the requests and the bytes per second of all clients.
    fn load(&self) -> (f64, f64) {
        self.points.iter().fold((0.0, 0.0), |sum, (_, point)| {
            let network = point.network;
            let bytes = network.client_received_bytes_per_s + network.client_sent_bytes_per_s;
            (sum.0 + point.requests.total(), sum.1 + bytes)
        })
    }
}

/// Names a cause, with its evidence from the intervals that it explains.
fn describe(cause: Cause, member: &Member, intervals: &[Interval<'_>]) -> String {
    let mean = |value: &dyn Fn(&Interval<'_>, &HistoryPoint) -> Option<f64>| {
        let values = intervals.iter().filter_map(|interval| {
            let mut all = interval.points.iter();
            value(interval, all.find(|(id, _)| *id == member.member_id)?.1)
        });
        values.sum::<f64>() / intervals.len() as f64
    };

    let name = member.label();
    match cause {
        Cause::Load => format!(
            "The cause is the clients' load: {} requests and {} per second.",
            format::rate(mean(&|interval, _| Some(interval.load().0))),
            format::bytes(mean(&|interval, _| Some(interval.load().1)) as u64)
        ),
        Cause::Cpu => format!(
            "The cause is the CPU: {name} waited for a CPU {:.0} % of the time.",
            mean(&|_, point| Some(point.pressure?.cpu_percent))
        ),
        Cause::Disk => {
            let step_s = intervals.first().map_or(1, |interval| interval.step_s);
            let speed = DiskSpeed::of(points(member), step_s);
            let p99 = format::millis(speed.map_or(0.0, |speed| speed.p99_ms));
            format!("The cause is the disk: the fsync p99 of {name} is {p99}.")
        }
        Cause::Network => format!(
            "The cause is the network: a round trip from {name} took {}.",
            format::millis(mean(&|interval, point| interval.round_trip_ms(point)))
        ),
    }
}

/// Returns `true` if an interval's latency is slow, and near the p99 of the range. Many intervals that are barely slow must not
/// outvote the few that have caused that p99.
fn accounts_for(range_p99_ms: f64, interval_ms: f64) -> bool {
    interval_ms > SLOW_MS.max(range_p99_ms / 2.0)
}

fn threshold() -> String {
    format::plain(&format::millis(SLOW_MS))
}

/// Returns how long fsyncs are known to have waited for the disk, in milliseconds. Only a measured pressure rules out the CPU,
/// and that of a long interval only for the typical fsync.
fn disk_wait_ms(point: &HistoryPoint, step_s: u32) -> Option<f64> {
    let sync = point
        .pressure
        .and(point.sync)
        .filter(|_| !is_starved(point))?;
    let is_sharp = step_s <= SHARP_STEP_MAX_S;
    Some(if is_sharp { sync.p99_ms } else { sync.p50_ms })
}

/// Returns `true` if requests have timed out or found no leader since the last write. Such a write is in no latency.
fn is_blocked(points: &[&HistoryPoint]) -> bool {
    let latest = |matches: fn(&HistoryPoint) -> bool| {
        let matching = points.iter().filter(|point| matches(point));
        matching.map(|point| point.unix_s).max()
    };
    let has_failures = |point: &HistoryPoint| {
        let mut errors = point.errors.iter();
        errors.any(|error| matches!(error.name(), "DeadlineExceeded" | "Unavailable"))
    };
    latest(has_failures) >= latest(|point| point.commit.is_some())
}

fn is_starved(point: &HistoryPoint) -> bool {
    point.pressure.is_some_and(Pressure::is_cpu_starved)
}

/// Returns 0 for a point without samples.
fn p99_ms(point: &HistoryPoint, latency: Latency) -> f64 {
    latency.quantiles(point).map_or(0.0, |own| own.p99_ms)
}

fn points(member: &Member) -> &[HistoryPoint] {
    member.report().map_or(&[], Vec::as_slice)
}

fn served(history: &HistoryResponse, selected: Option<MemberId>) -> impl Iterator<Item = &Member> {
    let members = history.members.iter();
    members.filter(move |member| selected.is_none_or(|id| id == member.member_id))
}

/// Returns the names of the members whose points may be incomplete, because they did not respond.
fn missing(history: &HistoryResponse, selected: Option<MemberId>) -> Vec<String> {
    let is_missing = |member: &&Member| {
        let mut unreachable = history.unreachable.iter();
        member.report().is_none()
            || unreachable.any(|one| {
                let is_covered = one.is_relayed || one.last_unix_s >= Some(history.end_unix_s);
                one.member_id == member.member_id && !is_covered
            })
    };
    Vec::from_iter((served(history, selected).filter(is_missing)).map(Member::label))
}
