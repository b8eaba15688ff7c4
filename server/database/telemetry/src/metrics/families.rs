//! Constructors that register Prometheus metrics the same way in every crate.

use std::collections::BTreeMap;

use prometheus::core::Collector;
use prometheus::{
    GaugeVec, Histogram, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, IntGauge, Opts,
    Registry, exponential_buckets,
};

/// Metric names are constants, so an invalid or duplicate name is a bug.
const VALID: &str = "families have valid names, each used once";

fn register<C: Collector + Clone + 'static>(
    registry: &Registry,
    created: prometheus::Result<C>,
) -> C {
    let family = created.expect(VALID);
    registry.register(Box::new(family.clone())).expect(VALID);
    family
}

/// Registers a counter without labels.
#[must_use]
pub fn counter(registry: &Registry, name: &str, help: &str) -> IntCounter {
    register(registry, IntCounter::new(name, help))
}

/// Registers counters with labels. A series is exported once it has been accessed.
#[must_use]
pub fn counters(registry: &Registry, name: &str, help: &str, labels: &[&str]) -> IntCounterVec {
    register(registry, IntCounterVec::new(Opts::new(name, help), labels))
}

/// Registers a gauge without labels.
#[must_use]
pub fn gauge(registry: &Registry, name: &str, help: &str) -> IntGauge {
    register(registry, IntGauge::new(name, help))
}

/// Registers gauges with labels. A series is exported once it has been accessed.
#[must_use]
pub fn gauges(registry: &Registry, name: &str, help: &str, labels: &[&str]) -> GaugeVec {
    register(registry, GaugeVec::new(Opts::new(name, help), labels))
}

/// Gauges whose labels change. Unlike a reset, an update never lets a concurrent scrape miss a series that stays.
#[derive(Debug)]
pub struct GaugeSet<const N: usize> {
    gauges: GaugeVec,
    exported: BTreeMap<[String; N], f64>,
}

impl<const N: usize> GaugeSet<N> {
    /// Registers the gauges, without any series.
    #[must_use]
    pub fn new(registry: &Registry, name: &str, help: &str, labels: [&str; N]) -> Self {
        Self {
            gauges: gauges(registry, name, help, &labels),
            exported: BTreeMap::new(),
        }
    }

    /// Exports these label values with their numbers, and no others.
    pub fn replace(&mut self, series: impl IntoIterator<Item = ([String; N], f64)>) {
        let series = BTreeMap::from_iter(series);
        for labels in self.exported.keys() {
            if !series.contains_key(labels) {
                // Fails only for a series that does not exist.
                let _ = self.gauges.remove_label_values(labels);
            }
        }

        for (labels, value) in &series {
            self.gauges.with_label_values(labels).set(*value);
        }
        self.exported = series;
    }
}

/// Upper bound of a histogram's first bucket and the number of buckets, each twice as large as the one before.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ExponentialBuckets(pub f64, pub usize);

impl ExponentialBuckets {
    /// Returns the upper bounds of the buckets.
    #[must_use]
    pub fn bounds(self) -> Vec<f64> {
        exponential_buckets(self.0, 2.0, self.1).expect("a first bucket above 0, and at least one")
    }
}

/// Registers a histogram without labels.
#[must_use]
pub fn histogram(
    registry: &Registry,
    name: &str,
    help: &str,
    buckets: ExponentialBuckets,
) -> Histogram {
    let options = HistogramOpts::new(name, help).buckets(buckets.bounds());
    register(registry, Histogram::with_opts(options))
}

/// Registers histograms with labels. A series is exported once it has been accessed.
#[must_use]
pub fn histograms(
    registry: &Registry,
    name: &str,
    help: &str,
    bounds: Vec<f64>,
    labels: &[&str],
) -> HistogramVec {
    let options = HistogramOpts::new(name, help).buckets(bounds);
    register(registry, HistogramVec::new(options, labels))
}
