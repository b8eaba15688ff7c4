//! Fan-out load: every watcher receives every put, and a client puts the next value once all watchers have received
//! the last one.
//!
//! Waiting for delivery bounds the backlog, so the rate is sustainable and the latency does not include a growing
//! queue.

use anyhow::{Result, bail, ensure};

use crate::{
    call_stats::CallStats,
    check,
    http2_client::{Connection, ConnectionId, Event, LoadDriver, Nanos, Path, SlotId},
    keyspace::{KeyNumber, SplitMix64, Values},
    response::{self, Change, Revision, WatchContent},
    template::{self, RequestTemplate},
    unary::RunOptions,
};

/// Length of the tag at the start of each value: the putter's number and its sequence number.
const STAMP_BYTES: usize = 16;

#[derive(Clone)]
struct Putter {
    at: ConnectionId,
    slot: SlotId,
    round: u64,
    sent: Nanos,
    deliveries_left: u64,
    completed: bool,
    written: bool,
}

#[derive(Clone, Default)]
struct Watcher {
    /// The latest revision seen.
    seen: Revision,
}

pub(crate) struct Watch {
    pub(crate) stats: CallStats,
    options: RunOptions,
    random: SplitMix64,
    values: Values,
    put: RequestTemplate,
    path: Path,
    watchers: Vec<Vec<Watcher>>,
    /// Watches that the server has not confirmed yet.
    unconfirmed: u64,
    total: u64,
    putters: Vec<Putter>,
    /// Indexes into `putters`, by connection and slot. The putters' connections follow those of the watchers.
    putter_slots: Vec<Vec<usize>>,
    free: Vec<usize>,
}

impl Watch {
    /// `slots` and `putters` are the numbers of watchers and of putters on each connection.
    pub(crate) fn new(options: RunOptions, slots: &[u32], putters: &[u32]) -> Result<Self> {
        ensure!(
            options.value_bytes >= STAMP_BYTES,
            "watch needs values of at least {STAMP_BYTES} bytes"
        );

        let mut random = SplitMix64::new(options.seed);
        let values = Values::new(options.value_bytes, &mut random);
        let mut all = Vec::new();
        let mut putter_slots = Vec::new();
        for (at, count) in (slots.len() as u32..).zip(putters) {
            let first = all.len();
            all.extend((0..*count).map(|slot| Putter {
                at: ConnectionId(at),
                slot: SlotId(slot),
                round: 0,
                sent: Nanos(0),
                deliveries_left: 0,
                completed: true,
                written: true,
            }));
            putter_slots.push((first..all.len()).collect());
        }

        let total = slots.iter().copied().map(u64::from).sum();
        Ok(Self {
            stats: CallStats::new()?,
            options,
            random,
            values,
            put: RequestTemplate::put(options.value_bytes),
            path: Path::new("/etcdserverpb.Watch/Watch"),
            watchers: slots
                .iter()
                .map(|slots| vec![Watcher::default(); *slots as usize])
                .collect(),
            unconfirmed: total,
            total,
            free: (0..all.len()).collect(),
            putters: all,
            putter_slots,
        })
    }

    fn is_watcher(&self, at: ConnectionId) -> bool {
        at.index() < self.watchers.len()
    }

    fn putter(&self, at: ConnectionId, slot: SlotId) -> usize {
        self.putter_slots[at.index() - self.watchers.len()][slot.index()]
    }

    fn send(&mut self, number: usize, on: &mut Connection, now: Nanos) {
        let putter = &mut self.putters[number];
        putter.round += 1;
        putter.sent = now;
        putter.deliveries_left = self.total;
        putter.completed = false;
        putter.written = false;

        let mut stamp = [0; STAMP_BYTES];
        stamp[..8].copy_from_slice(&(number as u64).to_be_bytes());
        stamp[8..].copy_from_slice(&putter.round.to_be_bytes());
        self.put
            .set_keys(KeyNumber(self.random.below(self.options.keys)), 1);
        self.put.set_value(&self.values, &mut self.random, &stamp);
        on.call(putter.slot, &self.put.path, self.put.message(), true);
        self.stats.in_flight += 1;
    }

    fn settle(&mut self, number: usize) {
        let putter = &self.putters[number];
        if putter.completed && putter.deliveries_left == 0 {
            self.stats.in_flight -= 1;
            if self.stats.should_continue() {
                self.free.push(number);
            }
        }
    }

    fn on_change(
        &mut self,
        at: ConnectionId,
        slot: SlotId,
        change: Change<'_>,
        now: Nanos,
    ) -> Result<()> {
        let watcher = &mut self.watchers[at.index()][slot.index()];
        ensure!(
            change.mod_revision > watcher.seen,
            "watcher was sent {:?} after {:?}",
            change.mod_revision,
            watcher.seen
        );
        watcher.seen = change.mod_revision;

        let (number, round) = stamp(change.value)?;
        let Some(putter) = self.putters.get_mut(number) else {
            bail!("event of an unknown putter {number}")
        };

        ensure!(
            putter.round == round,
            "event of put {round} during put {}",
            putter.round
        );
        ensure!(
            putter.deliveries_left > 0,
            "put {round} was delivered more often than there are watchers"
        );
        putter.deliveries_left -= 1;
        self.stats.record(now.since(putter.sent));
        self.settle(number);
        Ok(())
    }

    fn on_events(
        &mut self,
        at: ConnectionId,
        slot: SlotId,
        bytes: &[u8],
        now: Nanos,
    ) -> Result<()> {
        if self.options.check {
            let mut fast = Vec::new();
            response::watch(bytes, |change| {
                fast.push((change.value.to_vec(), change.mod_revision));
                Ok(())
            })?;
            check::compare(Ok(fast), check::watch(bytes))?;
        }

        match response::watch(bytes, |change| self.on_change(at, slot, change, now))? {
            WatchContent::Created => self.unconfirmed -= 1,
            WatchContent::Changes(count) => ensure!(count > 0, "watch response without events"),
        }

        Ok(())
    }

    fn on_put_end(&mut self, number: usize, outcome: Result<(), String>) -> Result<()> {
        // A failed put is never delivered, so the run cannot continue.
        if let Err(text) = outcome {
            bail!("put under watch failed: {text}");
        }
        let putter = &mut self.putters[number];
        ensure!(putter.written, "put response without a message");
        putter.completed = true;
        self.settle(number);
        Ok(())
    }
}

fn stamp(value: &[u8]) -> Result<(usize, u64)> {
    match (
        value.first_chunk::<8>(),
        value.get(8..).and_then(|rest| rest.first_chunk::<8>()),
    ) {
        (Some(number), Some(round)) => Ok((
            u64::from_be_bytes(*number) as usize,
            u64::from_be_bytes(*round),
        )),
        _ => bail!("event with a value of {} bytes", value.len()),
    }
}

impl LoadDriver for Watch {
    fn begin(&mut self, at: ConnectionId, slot: SlotId, on: &mut Connection, now: Nanos) {
        if self.is_watcher(at) {
            on.call(slot, &self.path, &template::watch_create(), false);
        } else if self.stats.should_continue() {
            self.send(self.putter(at, slot), on, now);
        }
    }

    fn take(
        &mut self,
        at: ConnectionId,
        on: &mut Connection,
        event: Event,
        now: Nanos,
    ) -> Result<()> {
        match (event, self.is_watcher(at)) {
            (Event::Message { slot, span }, true) => self.on_events(at, slot, on.bytes(&span), now),
            (Event::End { outcome, .. }, true) => bail!("server ended a watch: {outcome:?}"),
            (Event::Message { slot, span }, false) => {
                response::put(on.bytes(&span))?;
                let number = self.putter(at, slot);
                self.putters[number].written = true;
                Ok(())
            }
            (Event::End { slot, outcome }, false) => {
                self.on_put_end(self.putter(at, slot), outcome)
            }
        }
    }

    /// Putters start once every watch is confirmed.
    fn next_free(&mut self) -> Option<(ConnectionId, SlotId)> {
        if self.unconfirmed > 0 {
            return None;
        }
        let putter = &self.putters[self.free.pop()?];
        Some((putter.at, putter.slot))
    }
}
