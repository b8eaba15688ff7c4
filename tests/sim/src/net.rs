//! Network between the members. Each channel and direction is one connection, which preserves order and may lose
//! messages. Only the `Duplicates` profile delivers a message twice.

use std::collections::BTreeMap;

use kvorum_core::replica::PeerChannel;
use kvorum_oracle::generate::SeededRandom;

use crate::config::{SimConfig, within};

/// Sender, receiver and channel of a connection.
type LinkId = (u64, u64, PeerChannel);

#[derive(Debug)]
pub(crate) struct SimNetwork {
    rng: SeededRandom,
    cuts: BTreeMap<(u64, u64), u32>,
    /// Arrival time of the last message on each link. Later messages arrive after it.
    last_us: BTreeMap<LinkId, u64>,
    delay_us: (u64, u64),
    lost_ppm: u64,
    late_ppm: u64,
    duplicated_ppm: u64,
    /// Sender and channel whose messages are all lost, without the sender noticing.
    pub(crate) blocked: Option<(u64, PeerChannel)>,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum DeliveryOutcome {
    /// Arrives at these times.
    Arrives(Vec<u64>),
    /// Lost. True if the sender notices.
    Lost(bool),
}

impl SimNetwork {
    pub(crate) fn new(config: &SimConfig) -> Self {
        Self {
            rng: SeededRandom::new(config.params.seed ^ 0x006e_6574),
            cuts: BTreeMap::new(),
            last_us: BTreeMap::new(),
            delay_us: config.delay_us,
            lost_ppm: config.lost_ppm,
            late_ppm: config.late_ppm,
            duplicated_ppm: config.duplicated_ppm,
            blocked: None,
        }
    }

    /// Cuts one direction. Cuts are counted, so each needs its own `restore`.
    pub(crate) fn cut(&mut self, from: u64, to: u64) {
        *self.cuts.entry((from, to)).or_default() += 1;
    }

    pub(crate) fn restore(&mut self, from: u64, to: u64) {
        if let Some(times) = self.cuts.get_mut(&(from, to)) {
            *times -= 1;
            if *times == 0 {
                self.cuts.remove(&(from, to));
            }
        }
    }

    pub(crate) fn restore_all(&mut self) {
        self.cuts.clear();
    }

    /// Stops losing, delaying and duplicating messages.
    pub(crate) fn end_faults(&mut self) {
        self.restore_all();
        self.blocked = None;
        self.lost_ppm = 0;
        self.late_ppm = 0;
        self.duplicated_ppm = 0;
    }

    pub(crate) fn is_cut(&self, from: u64, to: u64) -> bool {
        self.cuts.contains_key(&(from, to))
    }

    /// Returns `true` if the next message gets through.
    pub(crate) fn passes(&mut self, from: u64, to: u64) -> bool {
        !self.is_cut(from, to) && self.rng.below(1_000_000) >= self.lost_ppm
    }

    /// Returns a random one-way latency.
    pub(crate) fn latency_us(&mut self) -> u64 {
        let delay = within(&mut self.rng, self.delay_us);
        if self.rng.below(1_000_000) < self.late_ppm {
            delay + self.rng.below(200_000)
        } else {
            delay
        }
    }

    pub(crate) fn send(
        &mut self,
        now_us: u64,
        from: u64,
        to: u64,
        channel: PeerChannel,
    ) -> DeliveryOutcome {
        if self.blocked == Some((from, channel)) {
            return DeliveryOutcome::Lost(false);
        }
        if !self.passes(from, to) {
            return DeliveryOutcome::Lost(self.rng.one_in(2));
        }

        let mut arrivals = Vec::new();
        let times = 1 + usize::from(self.rng.below(1_000_000) < self.duplicated_ppm);
        for _ in 0..times {
            let link = (from, to, channel);
            let after = self.last_us.get(&link).copied().unwrap_or(0);
            let at = (now_us + self.latency_us()).max(after + 1);
            self.last_us.insert(link, at);
            arrivals.push(at);
        }

        DeliveryOutcome::Arrives(arrivals)
    }
}
