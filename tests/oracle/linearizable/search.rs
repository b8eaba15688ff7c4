//! Search for a linearization (Wing, Gong: Testing and verifying concurrent objects, 1993; Lowe: Testing for
//! linearizability, 2017).

use std::collections::BTreeSet;

use super::{Step, numbered};

/// A register operation with its values mapped to integers; 0 means that the key does not exist.
#[derive(Clone, Copy, Debug)]
pub(super) struct IndexedOp {
    pub(super) requires: Option<u32>,
    pub(super) forbids: Option<u32>,
    pub(super) sets: Option<u32>,
}

impl IndexedOp {
    fn apply(self, state: u32) -> Option<u32> {
        let allowed = self.requires.is_none_or(|value| value == state)
            && self.forbids.is_none_or(|value| value != state);
        allowed.then(|| self.sets.unwrap_or(state))
    }
}

pub(super) enum Found {
    Order,
    None(Option<Step>),
    GaveUp,
}

/// A call or return in a doubly linked list. Both are unlinked when the call is linearized.
#[derive(Clone, Copy)]
struct Event {
    step: usize,
    returns: bool,
    before: usize,
    after: usize,
}

struct Timeline {
    /// Index 0 is the head of the circular list.
    events: Vec<Event>,
    call_at: Vec<usize>,
    return_at: Vec<Option<usize>>,
}

impl Timeline {
    fn new(steps: &[Step]) -> Self {
        let mut times: Vec<(u64, bool, usize)> = Vec::new();
        for (at, step) in steps.iter().enumerate() {
            times.push((step.called, false, at));
            times.extend(step.returned.map(|returned| (returned, true, at)));
        }

        // At equal times, calls sort before returns, so those operations count as concurrent.
        times.sort_unstable();
        let last = times.len();
        let head = Event {
            step: usize::MAX,
            returns: false,
            before: last,
            after: usize::from(last > 0),
        };
        let mut timeline = Self {
            events: vec![head],
            call_at: vec![0; steps.len()],
            return_at: vec![None; steps.len()],
        };

        for (index, (_, returns, step)) in times.into_iter().enumerate() {
            let at = index + 1;
            let after = if at == last { 0 } else { at + 1 };
            timeline.events.push(Event {
                step,
                returns,
                before: index,
                after,
            });

            if returns {
                timeline.return_at[step] = Some(at);
            } else {
                timeline.call_at[step] = at;
            }
        }

        timeline
    }

    fn unlink(&mut self, at: usize) {
        let Event { before, after, .. } = self.events[at];
        self.events[before].after = after;
        self.events[after].before = before;
    }

    fn link(&mut self, at: usize) {
        let Event { before, after, .. } = self.events[at];
        self.events[before].after = at;
        self.events[after].before = at;
    }

    fn lift(&mut self, step: usize) {
        self.unlink(self.call_at[step]);
        if let Some(at) = self.return_at[step] {
            self.unlink(at);
        }
    }

    /// Undoes the latest `lift`.
    fn unlift(&mut self, step: usize) {
        if let Some(at) = self.return_at[step] {
            self.link(at);
        }
        self.link(self.call_at[step]);
    }
}

/// Bit set of the linearized steps; part of the cache key.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct LinearizedSet(Vec<u64>);

impl LinearizedSet {
    fn flip(&mut self, step: usize) {
        self.0[step / 64] ^= 1 << (step % 64);
    }
}

/// Searches for an order in which every completed call takes effect between its call and its return.
pub(super) fn search(steps: &[Step], steps_max: usize) -> Found {
    let (actions, count) = numbered(steps);
    let mut timeline = Timeline::new(steps);
    let mut linearized = LinearizedSet(vec![0; count.div_ceil(64)]);
    let mut seen: BTreeSet<(u32, LinearizedSet)> = BTreeSet::new();
    let mut stack: Vec<(usize, u32)> = Vec::new();
    let mut remaining = timeline.return_at.iter().flatten().count();
    let mut fewest_left = remaining;
    let mut furthest = None;
    let mut state = 0;
    let mut at = timeline.events[0].after;

    for _ in 0..steps_max {
        if remaining == 0 {
            return Found::Order;
        }

        let event = timeline.events[at];
        if at != 0 && !event.returns {
            let next = actions[event.step].apply(state).filter(|next| {
                linearized.flip(event.step);
                let new = seen.insert((*next, linearized.clone()));
                if !new {
                    linearized.flip(event.step);
                }
                new
            });
            let Some(next) = next else {
                at = event.after;
                continue;
            };

            stack.push((event.step, state));
            state = next;
            timeline.lift(event.step);
            remaining -= usize::from(timeline.return_at[event.step].is_some());
            at = timeline.events[0].after;
            continue;
        }

        // This is the return of a call that is not linearized yet, so the current order is invalid. Backtrack.
        if remaining <= fewest_left {
            fewest_left = remaining;
            furthest = steps.get(event.step).cloned();
        }

        let Some((step, before)) = stack.pop() else {
            return Found::None(furthest);
        };
        state = before;
        linearized.flip(step);
        timeline.unlift(step);
        remaining += usize::from(timeline.return_at[step].is_some());
        at = timeline.events[timeline.call_at[step]].after;
    }

    Found::GaveUp
}
