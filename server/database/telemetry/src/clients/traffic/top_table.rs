//! Counters for the busiest of arbitrarily many subjects.
//!
//! When the table is full, only the rows with the most bytes and the most requests stay. An evicted subject starts
//! again at zero, so counts are lower bounds, and exact for a subject that was always among the busiest.

use std::cmp::Reverse;
use std::hash::{BuildHasher as _, Hash};
use std::net::IpAddr;

use foldhash::HashMap;
use kvorum_admin_api::{ByteString, ClientOrigin, TrafficEntry, TrafficRates};

use super::{TrafficSample, truncate};

pub(super) const ROWS_MAX: usize = 224;
/// Number of rows that an eviction keeps for their bytes, and again for their requests.
const SURVIVORS: usize = 24;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Counts {
    requests: u64,
    errors: u64,
    received_bytes: u64,
    sent_bytes: u64,
}

impl Counts {
    pub(super) fn add(&mut self, sample: &TrafficSample<'_>) {
        self.requests += sample.requests;
        self.errors += u64::from(sample.failed);
        self.received_bytes += sample.received_bytes as u64;
        self.sent_bytes += sample.sent_bytes as u64;
    }

    pub(super) fn rates(&self, seconds: f64) -> TrafficRates {
        TrafficRates {
            requests_per_s: self.requests as f64 / seconds,
            errors_per_s: self.errors as f64 / seconds,
            received_bytes_per_s: self.received_bytes as f64 / seconds,
            sent_bytes_per_s: self.sent_bytes as f64 / seconds,
        }
    }
}

/// Counts of one subject.
#[derive(Clone, Debug)]
pub(super) struct Row {
    counts: Counts,
    largest: LargestCall,
}

/// The largest call of a subject, which also names the subject.
#[derive(Clone, Debug)]
struct LargestCall {
    address: Option<IpAddr>,
    user: Box<[u8]>,
    user_agent: Box<[u8]>,
    method: &'static str,
    prefix: Option<Box<[u8]>>,
    bytes: usize,
}

impl LargestCall {
    fn new(sample: &TrafficSample<'_>) -> Self {
        Self {
            address: sample.address,
            user: truncate(sample.user.as_bytes()).into(),
            user_agent: sample.user_agent.into(),
            method: sample.method,
            prefix: sample.key.map(Into::into),
            bytes: sample.received_bytes + sample.sent_bytes,
        }
    }
}

impl Row {
    /// Returns the row with its averages over `seconds`.
    pub(super) fn entry(&self, seconds: f64) -> TrafficEntry {
        let call = &self.largest;
        let address = call
            .address
            .map(|address| address.to_canonical().to_string());
        TrafficEntry {
            client: ClientOrigin {
                address: address.unwrap_or_default(),
                user: String::from_utf8_lossy(&call.user).into_owned(),
                user_agent: String::from_utf8_lossy(&call.user_agent).into_owned(),
            },
            prefix: call.prefix.as_deref().map(ByteString::new),
            method: call.method.to_owned(),
            largest_bytes: call.bytes as u64,
            rates: self.counts.rates(seconds),
        }
    }
}

/// Rows by the randomly seeded hash of their subject, so that counting a known subject allocates nothing.
#[derive(Debug, Default)]
pub(super) struct TopTable(HashMap<u64, Row>);

impl TopTable {
    pub(super) fn add(&mut self, subject: impl Hash, sample: &TrafficSample<'_>) {
        if self.len() >= ROWS_MAX {
            let survivors = self.drain_top(SURVIVORS);
            self.0.extend(survivors);
        }

        let hash = self.0.hasher().hash_one(subject);
        let row = self.0.entry(hash).or_insert_with(|| Row {
            counts: Counts::default(),
            largest: LargestCall::new(sample),
        });
        row.counts.add(sample);
        if sample.received_bytes + sample.sent_bytes > row.largest.bytes {
            row.largest = LargestCall::new(sample);
        }
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn rows(&self) -> Vec<Row> {
        self.0.values().cloned().collect()
    }

    /// Empties the table. Returns the `count` rows with the most bytes, and the `count` others with the most requests.
    pub(super) fn take_top(&mut self, count: usize) -> Vec<Row> {
        let mut rows: Vec<_> = self
            .drain_top(count)
            .into_iter()
            .map(|(_, row)| row)
            .collect();
        rows.shrink_to_fit();
        rows
    }

    fn drain_top(&mut self, count: usize) -> Vec<(u64, Row)> {
        let mut rows: Vec<_> = self.0.drain().collect();
        if rows.len() > 2 * count {
            let by_bytes =
                |(_, row): &(u64, Row)| Reverse(row.counts.received_bytes + row.counts.sent_bytes);
            rows.select_nth_unstable_by_key(count, by_bytes);
            rows[count..]
                .select_nth_unstable_by_key(count, |(_, row)| Reverse(row.counts.requests));
            rows.truncate(2 * count);
        }
        rows
    }
}
