//! Counters for the busiest of arbitrarily many subjects.
//!
//! When the table is full, only the rows with the most bytes and the most requests stay. An evicted subject starts
//! again at zero, so counts are lower bounds, and exact for a subject that was always among the busiest.

use std::cmp::Reverse;
use std::hash::{BuildHasher as _, Hash};
use std::net::IpAddr;
use std::time::Duration;

use foldhash::HashMap;
use kvorum_admin_api::{ByteString, ClientOrigin, TrafficEntry, TrafficRates};

use super::counts::{Counts, Overlap};
use super::{TrafficSample, truncate};

pub(super) const ROWS_MAX: usize = 224;
/// Number of rows that an eviction keeps for their bytes, and again for their requests.
const SURVIVORS: usize = 24;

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
    /// Returns the row with its share of the averages over a span; `None` if it had no traffic then.
    pub(super) fn entry(&self, overlap: &Overlap) -> Option<TrafficEntry> {
        let rates = self.counts.rates(overlap);
        if rates == TrafficRates::default() {
            return None;
        }

        let call = &self.largest;
        let address = call
            .address
            .map(|address| address.to_canonical().to_string());
        Some(TrafficEntry {
            client: ClientOrigin {
                address: address.unwrap_or_default(),
                user: String::from_utf8_lossy(&call.user).into_owned(),
                user_agent: String::from_utf8_lossy(&call.user_agent).into_owned(),
            },
            prefix: call.prefix.as_deref().map(ByteString::new),
            method: call.method.to_owned(),
            largest_bytes: call.bytes as u64,
            rates,
        })
    }
}

/// Rows by the randomly seeded hash of their subject, so that counting a known subject allocates nothing.
#[derive(Debug, Default)]
pub(super) struct TopTable(HashMap<u64, Row>);

impl TopTable {
    pub(super) fn add(&mut self, subject: impl Hash, sample: &TrafficSample<'_>, offset: Duration) {
        if self.len() >= ROWS_MAX {
            let survivors = self.drain_top(SURVIVORS);
            self.0.extend(survivors);
        }

        let hash = self.0.hasher().hash_one(subject);
        let row = self.0.entry(hash).or_insert_with(|| Row {
            counts: Counts::default(),
            largest: LargestCall::new(sample),
        });
        row.counts.add(sample.amounts(), offset);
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
            rows.select_nth_unstable_by_key(count, |(_, row)| Reverse(row.counts.bytes()));
            rows[count..]
                .select_nth_unstable_by_key(count, |(_, row)| Reverse(row.counts.requests()));
            rows.truncate(2 * count);
        }
        rows
    }
}
