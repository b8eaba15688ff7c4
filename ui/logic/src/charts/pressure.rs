//! What the hosts were waiting for while writes were slow.

use kvorum_admin_api::{HistoryPoint, HistoryResponse, Latency, Pressure};

use crate::charts::lines::{Members, member_name};

/// Latency from which a write is slow, in milliseconds. Members record such requests, as etcd logs them.
pub const SLOW_MS: f64 = 100.0;

/// The intervals of a range in which writes were slow.
#[derive(Clone, Debug, PartialEq)]
pub struct Slowdown {
    /// Name and mean pressure of the slow host that waited most in those intervals; `None` if there is none.
    pub busiest: Option<(String, Pressure)>,
}

impl Slowdown {
    /// Returns `None` unless the p99 of the commits or fsyncs is slow on the `selected` member, or on any if there is none.
    pub fn find(history: &HistoryResponse, selected: Option<&str>) -> Option<Self> {
        let members = Members::new(history, selected);
        let mut latencies = [Latency::Commit, Latency::Fsync].into_iter();
        let latency = latencies.find(|latency| {
            let slowest = members.slowest(*latency);
            slowest.is_some_and(|(_, p99_ms)| p99_ms > SLOW_MS)
        })?;

        let is_slow = |point: &&HistoryPoint| {
            let quantiles = latency.over([*point], history.step_s.into());
            quantiles.is_some_and(|quantiles| quantiles.p99_ms > SLOW_MS)
        };
        let slow = members.reports().flatten().filter(is_slow);
        let times: Vec<u64> = slow.map(|point| point.unix_s).collect();

        // Writes are slow on all members together, so only its own fsyncs show that a host has a part in it.
        let hosts = history.members.iter().filter_map(|member| {
            let points = member.report()?.iter();
            let fsync = Latency::Fsync.over(points.clone(), history.step_s.into());
            if history.members.len() > 1 && fsync.is_none_or(|fsync| fsync.p99_ms <= SLOW_MS) {
                return None;
            }

            let pressure = Pressure::mean(points.filter(|point| times.contains(&point.unix_s)))?;
            Some((member_name(member), pressure))
        });
        let highest = |pressure: Pressure| pressure.cpu_percent.max(pressure.io_percent);
        Some(Self {
            busiest: hosts.max_by(|a, b| highest(a.1).total_cmp(&highest(b.1))),
        })
    }

    /// Returns the name of the host whose starved CPU can explain the latency.
    pub fn starved_host(&self) -> Option<&str> {
        let (name, pressure) = self.busiest.as_ref()?;
        pressure.is_cpu_starved().then_some(name.as_str())
    }

    /// Returns one or two sentences about the pressure; `None` if it was not measured.
    pub fn describe(&self) -> Option<String> {
        let (name, pressure) = self.busiest.as_ref()?;

        let cause = if pressure.is_cpu_starved() {
            " A starved CPU lengthens every stage of a write, including the fsync."
        } else {
            ""
        };
        Some(format!(
            "While writes were slow, {} on {name}.{cause}",
            pressure.describe()
        ))
    }
}

#[cfg(test)]
mod tests {
    use kvorum_admin_api::MemberResponse;

    use super::*;
    use crate::charts::history::tests::{history, member, quiet_hour};

    /// Returns the slowdown of a host that has this pressure during the slow writes, and none otherwise.
    fn slowdown(cpu_percent: f64, io_percent: f64) -> Slowdown {
        let mut history = quiet_hour();
        if let MemberResponse::Report(points) = &mut history.members[0].response {
            for point in points {
                let is_slow = point.commit.is_some_and(|commit| commit.p99_ms > SLOW_MS);
                let share = if is_slow { 1.0 } else { 0.0 };
                point.pressure = Some(Pressure {
                    cpu_percent: cpu_percent * share,
                    io_percent: io_percent * share,
                });
            }
        }

        Slowdown::find(&history, None).expect("writes were slow")
    }

    #[test]
    fn reports_the_pressure_of_the_slow_intervals() {
        assert_eq!(slowdown(80.0, 2.0).starved_host(), Some("a"));
        assert_eq!(
            slowdown(30.0, 90.0).describe().expect("was measured"),
            "While writes were slow, CPU pressure was 30 % and I/O pressure 90 % on a."
        );
    }

    #[test]
    fn missing_pressure_is_not_zero() {
        let slowdown = Slowdown::find(&quiet_hour(), None);
        assert_eq!(slowdown, Some(Slowdown { busiest: None }));
    }

    #[test]
    fn needs_slow_writes() {
        let idle = history(vec![member("a", &[98, 100])]);
        assert_eq!(Slowdown::find(&idle, None), None);
    }
}
