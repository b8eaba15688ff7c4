//! Per-thread counters, summed at scrape time. A shared counter would cause cache-line contention between the I/O
//! threads.

use std::{
    borrow::Cow,
    cell::OnceCell,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
};

use prometheus::{
    IntCounterVec, Opts, Registry,
    core::{Collector, Desc},
    proto::MetricFamily,
};

/// Metric names are constants, so an invalid or duplicate one is a bug.
const VALID: &str = "families have valid names, each used once";

type Labels = Vec<Cow<'static, str>>;
type Series = Vec<(Labels, Arc<AtomicU64>)>;

/// Family of counters. Its clones share them.
#[derive(Clone)]
pub(crate) struct PerThread {
    /// Sums of the last scrape.
    sums: IntCounterVec,
    series: Arc<Mutex<Series>>,
}

impl PerThread {
    /// Registers a family.
    pub(super) fn new(registry: &Registry, name: &str, help: &str, labels: &[&str]) -> Self {
        let family = Self {
            sums: IntCounterVec::new(Opts::new(name, help), labels).expect(VALID),
            series: Arc::default(),
        };
        registry.register(Box::new(family.clone())).expect(VALID);
        family
    }

    /// Creates a counter for one thread.
    pub(super) fn counter<const N: usize>(
        &self,
        labels: [impl Into<Cow<'static, str>>; N],
    ) -> LazyCounter {
        LazyCounter {
            family: self.clone(),
            labels: labels.map(Into::into).into(),
            count: OnceCell::new(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Series> {
        self.series.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Collector for PerThread {
    fn desc(&self) -> Vec<&Desc> {
        self.sums.desc()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        // Hold the lock throughout, because a concurrent scrape would modify the same sums.
        let series = self.lock();
        self.sums.reset();
        for (labels, count) in &*series {
            let sum = self.sums.with_label_values(labels);
            sum.inc_by(count.load(Ordering::Relaxed));
        }
        self.sums.collect()
    }
}

/// Counter of one thread, whose series is created on first use.
pub(crate) struct LazyCounter {
    family: PerThread,
    labels: Labels,
    count: OnceCell<Arc<AtomicU64>>,
}

impl LazyCounter {
    pub(crate) fn increment(&self, count: u64) {
        let counter = self.count.get_or_init(|| {
            let counter = Arc::default();
            let series = (self.labels.clone(), Arc::clone(&counter));
            self.family.lock().push(series);
            counter
        });
        counter.fetch_add(count, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scrape_sums_thread_counters() {
        let registry = Registry::new();
        let family = PerThread::new(&registry, "calls_total", "Calls.", &["method"]);
        for (method, count) in [("Put", 2), ("Range", 3), ("Put", 5)] {
            family.counter([method]).increment(count);
        }

        for _ in 0..2 {
            let families = registry.gather();
            let series = families[0].get_metric().iter();
            let counted = series.map(|metric| {
                (
                    metric.get_label()[0].value(),
                    metric.get_counter().get_value(),
                )
            });
            assert_eq!(counted.collect::<Vec<_>>(), [("Put", 7.0), ("Range", 3.0)]);
        }
    }
}
