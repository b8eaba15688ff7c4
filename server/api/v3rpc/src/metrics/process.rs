//! `process_*` and `os_fd_*` metrics, from the operating system, under the names that Go's client library uses.

use std::{
    sync::LazyLock,
    time::{SystemTime, UNIX_EPOCH},
};

use procfs::{ProcResult, process::Process};
use prometheus::{
    Counter, Gauge,
    core::{Collector, Desc},
    proto::MetricFamily,
};
use rustix::{
    process::{Resource, getrlimit},
    time::{ClockId, clock_gettime},
};

/// Returns the maximum number of open files of this process.
pub(crate) fn file_limit() -> u64 {
    limit(Resource::Nofile)
}

fn limit(resource: Resource) -> u64 {
    getrlimit(resource).current.unwrap_or(u64::MAX)
}

/// Collector that reads the values at each scrape.
pub(crate) struct ProcessCollector;

impl Collector for ProcessCollector {
    /// Empty: the registry uses descriptors only to detect duplicates.
    fn desc(&self) -> Vec<&Desc> {
        Vec::new()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        collect().unwrap_or_else(|error| {
            // Not a warning, because a sandbox without these files would cause one at every scrape.
            tracing::debug!(%error, "failed to read process metrics from /proc");
            Vec::new()
        })
    }
}

#[rustfmt::skip]
fn collect() -> ProcResult<Vec<MetricFamily>> {
    let process = Process::myself()?;
    let stat = process.stat()?;
    let seconds = |ticks| ticks as f64 / procfs::ticks_per_second() as f64;

    // Computed once, so that a clock adjustment does not look like a restart. `/proc/stat` is hidden from the service.
    static BOOTED_S: LazyLock<f64> = LazyLock::new(|| {
        let since_boot = clock_gettime(ClockId::Boottime);
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        now.as_secs_f64() - since_boot.tv_sec as f64 - since_boot.tv_nsec as f64 / 1e9
    });

    let started_s = *BOOTED_S + seconds(stat.starttime);
    let fd_limit = file_limit() as f64;
    let open = process.fd_count()? as f64;
    let network = process.dev_status().unwrap_or_default();
    let received: u64 = network.values().map(|device| device.recv_bytes).sum();
    let sent: u64 = network.values().map(|device| device.sent_bytes).sum();
    let counters = [
        ("process_cpu_seconds_total", "Total user and system CPU time, in seconds.", seconds(stat.utime + stat.stime)),
        ("process_network_receive_bytes_total", "Bytes received in this network namespace.", received as f64),
        ("process_network_transmit_bytes_total", "Bytes sent in this network namespace.", sent as f64),
    ];

    let gauges = [
        ("os_fd_limit", "Maximum number of open file descriptors.", fd_limit),
        ("os_fd_used", "Number of open file descriptors.", open),
        ("process_max_fds", "Maximum number of open file descriptors.", fd_limit),
        ("process_open_fds", "Number of open file descriptors.", open),
        ("process_resident_memory_bytes", "Resident memory size in bytes.", (stat.rss * procfs::page_size()) as f64),
        ("process_start_time_seconds", "Start time of the process since the Unix epoch, in seconds.", started_s),
        ("process_virtual_memory_bytes", "Virtual memory size in bytes.", stat.vsize as f64),
        ("process_virtual_memory_max_bytes", "Maximum virtual memory size in bytes.", limit(Resource::As) as f64),
    ];

    let mut families = Vec::new();
    for (name, help, value) in counters {
        let counter = Counter::new(name, help).expect("a valid name");
        counter.inc_by(value);
        families.extend(counter.collect());
    }

    for (name, help, value) in gauges {
        let gauge = Gauge::new(name, help).expect("a valid name");
        gauge.set(value);
        families.extend(gauge.collect());
    }

    Ok(families)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn collects_process_metrics() {
        let families = ProcessCollector.collect();
        let value = |name: &str| {
            let family = families.iter().find(|family| family.name() == name);
            let metric = &family.expect(name).get_metric()[0];
            metric.get_gauge().get_value() + metric.get_counter().get_value()
        };
        assert!(value("process_open_fds") >= 3.0);
        assert!(value("process_max_fds") >= value("os_fd_used"));
        assert!(value("process_resident_memory_bytes") > 1e6);
        assert!(value("process_virtual_memory_bytes") > value("process_resident_memory_bytes"));

        let now = std::time::SystemTime::now()
            .duration_since(std::time::UNIX_EPOCH)
            .expect("later");
        let age_s = now.as_secs_f64() - value("process_start_time_seconds");
        assert!((-2.0..3600.0).contains(&age_s), "{age_s}");
    }
}
