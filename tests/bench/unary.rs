//! Closed-loop load of unary calls: each slot sends its next call after the response to the last one.

use anyhow::Result;

use crate::{
    call_stats::CallStats,
    check,
    http2_client::{Connection, ConnectionId, Event, LoadDriver, Nanos, SlotId},
    keyspace::{KeyNumber, SplitMix64, Values},
    response::{self, RangeExpectation, Revision},
    template::RequestTemplate,
    workload::Workload,
};

/// Share of gets in the mix, in percent.
const MIX_GETS_PERCENT: u64 = 80;

/// Workload, keys and duration of a run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RunOptions {
    pub(crate) workload: Workload,
    pub(crate) keys: u64,
    pub(crate) value_bytes: usize,
    pub(crate) seed: u64,
    /// Also decode every response in full and compare.
    pub(crate) check: bool,
    /// Put each key once, in order, and stop.
    pub(crate) fill: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Call {
    Put,
    Range,
    Txn,
}

/// A slot's call in flight.
#[derive(Clone)]
struct InFlightCall {
    call: Call,
    expectation: RangeExpectation,
    sent: Nanos,
    result: Option<Result<Revision, String>>,
    /// The latest revision that this slot has seen.
    seen: Revision,
}

pub(crate) struct Unary {
    pub(crate) stats: CallStats,
    options: RunOptions,
    random: SplitMix64,
    values: Values,
    put: RequestTemplate,
    range: RequestTemplate,
    txn: RequestTemplate,
    /// The next key to fill.
    next_key: u64,
    /// Per connection, per slot.
    slot_states: Vec<Vec<InFlightCall>>,
}

impl Unary {
    pub(crate) fn new(options: RunOptions, slots: &[u32]) -> Result<Self> {
        let mut random = SplitMix64::new(options.seed);
        let values = Values::new(options.value_bytes, &mut random);
        let expectation = RangeExpectation {
            first: KeyNumber(0),
            keys: 1,
            value_bytes: options.value_bytes,
        };

        let state = InFlightCall {
            call: Call::Put,
            expectation,
            sent: Nanos(0),
            result: None,
            seen: Revision(0),
        };

        Ok(Self {
            stats: CallStats::new()?,
            options,
            random,
            values,
            put: RequestTemplate::put(options.value_bytes),
            range: match options.workload {
                Workload::Range(_) => RequestTemplate::range(),
                workload => RequestTemplate::get(workload == Workload::SerializableGet),
            },
            txn: RequestTemplate::txn(options.value_bytes),
            next_key: 0,
            slot_states: slots
                .iter()
                .map(|slots| vec![state.clone(); *slots as usize])
                .collect(),
        })
    }

    fn pick_call(&mut self) -> Call {
        match self.options.workload {
            Workload::Put => Call::Put,
            Workload::Txn => Call::Txn,
            Workload::Mix if self.random.below(100) >= MIX_GETS_PERCENT => Call::Txn,
            _ => Call::Range,
        }
    }

    /// Returns the first key and the number of keys for the next call, or `None` once the keyspace is filled.
    fn pick_keys(&mut self) -> Option<(KeyNumber, u64)> {
        if self.options.fill {
            let key = KeyNumber(self.next_key);
            self.next_key += 1;
            return (key.0 < self.options.keys).then_some((key, 1));
        }

        let keys = match self.options.workload {
            Workload::Range(keys) => keys,
            _ => 1,
        };
        let first = self.random.below(self.options.keys - keys + 1);
        Some((KeyNumber(first), keys))
    }

    fn send(&mut self, at: ConnectionId, slot: SlotId, on: &mut Connection, now: Nanos) {
        let call = self.pick_call();
        let Some((first, keys)) = self.pick_keys() else {
            return;
        };

        let template = match call {
            Call::Put => &mut self.put,
            Call::Range => &mut self.range,
            Call::Txn => &mut self.txn,
        };
        template.set_keys(first, keys);
        template.set_value(&self.values, &mut self.random, &[]);
        on.call(slot, &template.path, template.message(), true);

        let state = &mut self.slot_states[at.index()][slot.index()];
        state.call = call;
        state.expectation.first = first;
        state.expectation.keys = keys;
        state.sent = now;
        state.result = None;
        self.stats.in_flight += 1;
    }

    fn finish(&mut self, at: ConnectionId, slot: SlotId, outcome: Result<(), String>, now: Nanos) {
        self.stats.in_flight -= 1;
        let state = &mut self.slot_states[at.index()][slot.index()];
        let result = state.result.take();
        let result = match (outcome, result) {
            (Err(text), _) => Err(text),
            (Ok(()), None) => Err("response without a message".to_owned()),
            (Ok(()), Some(result)) => result,
        };
        match result.and_then(|revision| check_revision(state, revision)) {
            Ok(()) => self.stats.record(now.since(state.sent)),
            Err(text) => self.stats.fail(&text),
        }
    }
}

/// Checks that a write has a revision above all that its slot has seen, and that a read is not below them.
fn check_revision(state: &mut InFlightCall, revision: Revision) -> Result<(), String> {
    let seen = state.seen;
    state.seen = seen.max(revision);
    let is_valid = if state.call == Call::Range {
        revision >= seen
    } else {
        revision > seen
    };
    if is_valid {
        return Ok(());
    }

    Err(format!(
        "{:?} returned {revision:?} after {seen:?}",
        state.call
    ))
}

fn verify_fast(call: Call, expectation: RangeExpectation, bytes: &[u8]) -> Result<Revision> {
    match call {
        Call::Put => response::put(bytes),
        Call::Range => response::range(bytes, expectation),
        Call::Txn => response::txn(bytes),
    }
}

fn verify_full(call: Call, expectation: RangeExpectation, bytes: &[u8]) -> Result<Revision> {
    match call {
        Call::Put => check::put(bytes),
        Call::Range => check::range(bytes, expectation),
        Call::Txn => check::txn(bytes),
    }
}

impl LoadDriver for Unary {
    fn begin(&mut self, at: ConnectionId, slot: SlotId, on: &mut Connection, now: Nanos) {
        self.send(at, slot, on, now);
    }

    fn take(
        &mut self,
        at: ConnectionId,
        on: &mut Connection,
        event: Event,
        now: Nanos,
    ) -> Result<()> {
        match event {
            Event::Message { slot, span } => {
                let bytes = on.bytes(&span);
                let state = &mut self.slot_states[at.index()][slot.index()];
                let mut result = verify_fast(state.call, state.expectation, bytes);
                if self.options.check {
                    result =
                        check::compare(result, verify_full(state.call, state.expectation, bytes));
                }

                state.result = Some(match state.result {
                    None => result.map_err(|error| format!("{error:#}")),
                    Some(_) => Err("more than one message in a unary response".to_owned()),
                });
            }
            Event::End { slot, outcome } => {
                self.finish(at, slot, outcome, now);
                if self.stats.should_continue() {
                    self.send(at, slot, on, now);
                }
            }
        }
        Ok(())
    }
}
