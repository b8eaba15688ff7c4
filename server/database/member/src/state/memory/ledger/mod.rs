//! Rules of the pool: who holds what, and which waiting request is served next. It has no clock and no lock.
//!
//! Requests share the *room* that stored memory, standing memory and buffers leave. The rules for them are:
//!
//! 1. One client holds at most seven eighths of the room. A request that needs more waits for the buffers to drain, and
//!    holds up no other meanwhile. If it would not fit even without them, it is rejected.
//! 2. Requests that do not fit wait in line, which is served in rounds, with one request of each client per round.
//! 3. Later requests may overtake as long as they hold no more than an eighth of the room together. The request that they
//!    overtake cannot need that eighth, so it is not starved.
//! 4. A request that waits while it holds memory that the first in line needs is rejected.

#[cfg(test)]
mod tests;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use kvorum_core::Error;

use super::usage::{MemoryUsage, Priority};

/// Maximum number of waiting requests of one client, as each of them uses some memory.
const WAITING_MAX: usize = 4096;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ClientId(pub(super) u64);

/// The default stands for no connection, as for the member's own work.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ConnectionId(pub(super) u64);

/// The memory of one request. A later request has a higher number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ClaimId {
    pub(super) number: u64,
    pub(super) client: ClientId,
    pub(super) connection: ConnectionId,
}

#[derive(Clone, Copy, Debug, Default)]
struct Claim {
    held_bytes: usize,
    /// Part of `held_bytes` that it has obtained by overtaking.
    overtaking_bytes: usize,
    /// Its round, if it is waiting.
    round: Option<u64>,
}

/// A request in line. It keeps what it holds for as long as it waits.
#[derive(Clone, Copy, Debug)]
struct Waiter {
    held_bytes: usize,
    /// What it wants to hold.
    total_bytes: usize,
}

#[derive(Clone, Copy, Debug, Default)]
struct Account {
    held_bytes: usize,
    standing_bytes: usize,
    /// Part of `standing_bytes` that was admitted although the pool was full.
    overdraft_bytes: usize,
    waiting: usize,
    last_round: u64,
}

/// What the requests further ahead in the line are waiting for.
#[derive(Debug, Default)]
struct Blocked {
    /// One waits for room, so every later request would overtake it.
    on_room: bool,
    /// These clients wait for their own requests, which does not concern the others.
    on_themselves: BTreeSet<ClientId>,
    /// These connections have a request for which the buffers leave too little room.
    on_buffers: BTreeSet<ConnectionId>,
}

impl Blocked {
    fn concerns(&self, client: ClientId) -> bool {
        self.on_room || self.on_themselves.contains(&client)
    }
}

/// The first request that a pass has left waiting. Those behind it keep what they hold while they wait, so it would wait
/// forever if it needed that memory (rule 4).
#[derive(Debug)]
struct FirstInLine {
    client: ClientId,
    /// What it wants to hold, plus what all requests behind it hold.
    with_all_bytes: usize,
    /// What it wants to hold, plus what its own client's requests behind it hold.
    with_own_bytes: usize,
}

impl FirstInLine {
    /// Adds a request that waits behind it. Returns `false` if the first one could then never be served.
    fn add_follower(&mut self, client: ClientId, held_bytes: usize, ledger: &Ledger) -> bool {
        let own_bytes = if client == self.client { held_bytes } else { 0 };
        let fits = self.with_all_bytes + held_bytes <= ledger.room_bytes()
            && self.with_own_bytes + own_bytes <= ledger.ceiling_bytes();

        if fits {
            self.with_all_bytes += held_bytes;
            self.with_own_bytes += own_bytes;
        }
        fits
    }
}

/// State of the pool. Call [`Ledger::schedule`] after each change.
#[derive(Debug, Default)]
pub(super) struct Ledger {
    usage: MemoryUsage,
    /// Room that requests have even in a full pool, so that keys can still be read and deleted.
    room_bytes_min: usize,
    /// Part of the buffers that is in the pool.
    buffer_bytes: usize,
    held_bytes: usize,
    /// Highest value of `held_bytes` since it was last taken.
    peak_held_bytes: usize,
    overtaking_bytes: usize,
    /// Sum of the accounts' overdrafts.
    overdraft_bytes: usize,
    claims: BTreeMap<ClaimId, Claim>,
    accounts: BTreeMap<ClientId, Account>,
    /// What the requests of each connection hold, in bytes. One to the console can serve several users.
    connections: BTreeMap<(ConnectionId, ClientId), usize>,
    /// Waiting requests by round.
    line: BTreeMap<(u64, ClaimId), Waiter>,
    blocked: Blocked,
    /// Number of times that a request was served in order after a wait, or that a message which others wait for has moved.
    steps: u64,
}

impl Ledger {
    pub(super) fn new(capacity_bytes: usize, room_bytes_min: usize) -> Self {
        Self {
            usage: MemoryUsage {
                capacity_bytes,
                ..MemoryUsage::default()
            },
            room_bytes_min,
            ..Self::default()
        }
    }

    pub(super) const fn usage(&self) -> MemoryUsage {
        self.usage
    }

    /// Returns a number that grows whenever the line advances. Requests that overtake do not count.
    pub(super) const fn steps(&self) -> u64 {
        self.steps
    }

    /// Records that a large message of this connection has moved.
    pub(super) fn record_movement(&mut self, connection: ConnectionId) {
        self.steps += u64::from(self.is_awaited(connection));
    }

    /// Returns the most that requests have held since the last call, in bytes.
    pub(super) const fn take_peak_request_bytes(&mut self) -> usize {
        std::mem::replace(&mut self.peak_held_bytes, self.held_bytes)
    }

    /// Returns the memory that nothing but caches uses, in bytes.
    pub(super) const fn unused_bytes(&self) -> usize {
        let used_bytes = self.held_bytes + self.buffer_bytes;
        self.usage.free_bytes().saturating_sub(used_bytes)
    }

    /// Returns the size to which one kind of buffers may grow from `bytes`, if it gets one of `parts` of the memory.
    pub(super) fn buffer_bytes_max(&self, bytes: usize, parts: usize) -> usize {
        (self.usage.free_bytes() / parts).min(bytes + self.unused_bytes() / parts)
    }

    pub(super) const fn set_buffers(&mut self, bytes: usize) {
        self.buffer_bytes = bytes;
    }

    /// Returns the most that one client's requests can hold, in bytes.
    pub(super) fn ceiling_bytes(&self) -> usize {
        self.room_bytes() - self.room_bytes() / 8
    }

    /// Returns what the ceiling will be once the buffers have drained, in bytes.
    pub(super) fn request_bytes_max(&self) -> usize {
        let room_bytes = self.usage.free_bytes().max(self.room_bytes_min);
        room_bytes - room_bytes / 8
    }

    fn room_bytes(&self) -> usize {
        let free_bytes = self.usage.free_bytes().saturating_sub(self.buffer_bytes);
        free_bytes.max(self.room_bytes_min)
    }

    /// Returns `true` if `bytes` more would fit beside the requests in progress.
    pub(super) fn has_room_for(&self, bytes: usize) -> bool {
        self.held_bytes.saturating_add(bytes) <= self.room_bytes()
    }

    /// Returns `true` if a request of another connection waits for memory that this one holds, or if stored memory needs it.
    pub(super) fn is_awaited(&self, connection: ConnectionId) -> bool {
        let own = (connection, ClientId(0))..=(connection, ClientId(u64::MAX));
        self.connections.range(own).any(|(&(_, client), _)| {
            let could_use = |waiting: ClientId| {
                let waits_for_itself = self.blocked.on_themselves.contains(&waiting);
                waiting == client || self.blocked.on_room && !waits_for_itself
            };
            let mut others = self.line.iter().filter(|((_, id), waiter)| {
                id.connection != connection && waiter.total_bytes <= self.ceiling_bytes()
            });
            self.is_overdrawn() || others.any(|((_, id), _)| could_use(id.client))
        })
    }

    /// Returns `true` if a request of another connection waits for buffers to drain.
    pub(super) fn awaits_buffers(&self, connection: ConnectionId) -> bool {
        (self.blocked.on_buffers.iter()).any(|waiting| *waiting != connection)
    }

    /// Returns the number of requests in line.
    pub(super) fn waiting(&self) -> usize {
        self.line.len()
    }

    /// Returns `true` if stored memory, which cannot be rejected, has grown far into what requests hold.
    pub(super) fn is_overdrawn(&self) -> bool {
        self.held_bytes > self.room_bytes() + self.usage.capacity_bytes / 8
    }

    pub(super) const fn set_stored(&mut self, bytes: usize) {
        self.usage.stored_bytes = bytes;
    }

    /// Adds standing memory of a client. Returns `false` if it is rejected.
    pub(super) fn add_standing(
        &mut self,
        client: ClientId,
        bytes: usize,
        priority: Priority,
    ) -> bool {
        let usage = self.usage;
        let account = self.accounts.entry(client).or_default();

        if !usage.admits(account.standing_bytes, bytes, priority) {
            // Keys may take the margin that a leak has left, and the rest of the pool. Clients that hold little are not the
            // cause, so they share an overdraft. Each leaves as much of it as it holds.
            let left_bytes = (usage.capacity_bytes / 8).saturating_sub(self.overdraft_bytes);
            if account.standing_bytes + 2 * bytes > left_bytes {
                return false;
            }
            account.overdraft_bytes += bytes;
            self.overdraft_bytes += bytes;
        }

        account.standing_bytes += bytes;
        self.usage.standing_bytes += bytes;
        true
    }

    pub(super) fn remove_standing(&mut self, client: ClientId, bytes: usize) {
        let account = self.accounts.entry(client).or_default();
        let repaid_bytes = bytes.min(account.overdraft_bytes);
        account.overdraft_bytes -= repaid_bytes;
        self.overdraft_bytes -= repaid_bytes;

        account.standing_bytes -= bytes;
        self.usage.standing_bytes -= bytes;
    }

    /// Forgets a client that holds nothing any more.
    pub(super) fn remove_client(&mut self, client: ClientId) {
        self.accounts.remove(&client);
    }

    /// Lets a request hold `total_bytes`, if that needs no waiting.
    pub(super) fn try_hold(&mut self, id: ClaimId, total_bytes: usize) -> bool {
        let bytes = self.missing_bytes(id, total_bytes);
        let is_overtaking = self.blocked.concerns(id.client);
        let fits = self.is_within_ceiling(id.client, bytes) && self.has_room_for(bytes);
        if !fits || is_overtaking && self.overtaking_bytes + bytes > self.room_bytes() / 8 {
            return false;
        }

        let claim = self.claims.entry(id).or_default();
        claim.held_bytes += bytes;
        self.accounts.entry(id.client).or_default().held_bytes += bytes;
        if bytes > 0 {
            *(self.connections.entry((id.connection, id.client))).or_default() += bytes;
        }
        self.held_bytes += bytes;
        self.peak_held_bytes = self.peak_held_bytes.max(self.held_bytes);
        if is_overtaking {
            claim.overtaking_bytes += bytes;
            self.overtaking_bytes += bytes;
        }
        true
    }

    fn missing_bytes(&self, id: ClaimId, total_bytes: usize) -> usize {
        let held_bytes = self.claims.get(&id).map_or(0, |claim| claim.held_bytes);
        total_bytes.saturating_sub(held_bytes)
    }

    fn is_within_ceiling(&self, client: ClientId, more_bytes: usize) -> bool {
        let held_bytes = self.accounts.get(&client).map_or(0, |own| own.held_bytes);
        held_bytes.saturating_add(more_bytes) <= self.ceiling_bytes()
    }

    /// Puts a request in line until it can hold `total_bytes`, unless it is too large or too many of its client are waiting.
    pub(super) fn enqueue(&mut self, id: ClaimId, total_bytes: usize) -> Result<(), Error> {
        if total_bytes > self.request_bytes_max() {
            return Err(Error::ResponseTooLarge);
        }

        let current_round = self.line.keys().next().map_or(0, |(round, _)| *round);
        let account = self.accounts.entry(id.client).or_default();
        if account.waiting >= WAITING_MAX {
            return Err(Error::MemoryLimit);
        }

        let after = if account.waiting == 0 {
            current_round
        } else {
            account.last_round
        };
        // A request that has been served once continues first. At the end of the line, it would hold what those ahead need.
        // That does not cover a much larger response, or a flood of listings would pass all other clients.
        let claim = self.claims.entry(id).or_default();
        let was_served = claim.held_bytes - claim.overtaking_bytes > total_bytes / 4;
        let round = if was_served { current_round } else { after + 1 };

        account.last_round = after.max(round);
        account.waiting += 1;
        claim.round = Some(round);
        let waiter = Waiter {
            held_bytes: claim.held_bytes,
            total_bytes,
        };
        self.line.insert((round, id), waiter);
        Ok(())
    }

    fn dequeue(&mut self, id: ClaimId) {
        if let Some(round) = self
            .claims
            .get_mut(&id)
            .and_then(|claim| claim.round.take())
        {
            self.line.remove(&(round, id));
            self.accounts.entry(id.client).or_default().waiting -= 1;
        }
    }

    /// Takes a request out of the line, and releases what it holds beyond `total_bytes`.
    pub(super) fn release_to(&mut self, id: ClaimId, total_bytes: usize) {
        self.dequeue(id);
        let Some(claim) = self.claims.get_mut(&id) else {
            return;
        };

        let bytes = claim.held_bytes.saturating_sub(total_bytes);
        claim.held_bytes -= bytes;
        self.accounts.entry(id.client).or_default().held_bytes -= bytes;
        self.held_bytes -= bytes;
        if let Entry::Occupied(mut held) = self.connections.entry((id.connection, id.client)) {
            *held.get_mut() -= bytes;
            if *held.get() == 0 {
                held.remove();
            }
        }

        let overtaking_bytes = claim.overtaking_bytes.saturating_sub(claim.held_bytes);
        claim.overtaking_bytes -= overtaking_bytes;
        self.overtaking_bytes -= overtaking_bytes;
        if claim.held_bytes == 0 {
            self.claims.remove(&id);
        }
    }

    /// Serves or rejects waiting requests. Returns those that have left the line.
    pub(super) fn schedule(&mut self) -> Vec<(ClaimId, Result<(), Error>)> {
        self.blocked = Blocked::default();
        let mut outcomes = Vec::new();
        let mut first: Option<FirstInLine> = None;

        // For each client, the smallest amount that it has failed to get in this pass.
        let mut denied_bytes: BTreeMap<ClientId, usize> = BTreeMap::new();
        let ceiling_bytes = self.ceiling_bytes();
        let mut awaiting_buffers = Vec::new();

        let line = std::mem::take(&mut self.line);
        for (&(_, id), waiter) in &line {
            let (held_bytes, total_bytes) = (waiter.held_bytes, waiter.total_bytes);

            // Rule 1.
            if total_bytes > ceiling_bytes {
                if total_bytes <= self.request_bytes_max() {
                    awaiting_buffers.push((id, held_bytes));
                } else {
                    outcomes.push((id, Err(Error::MemoryLimit)));
                }
                continue;
            }

            // This pass runs after every change, so the thousands of requests of a flood must cost almost nothing.
            let denied = denied_bytes.entry(id.client).or_insert(usize::MAX);
            if held_bytes == 0 && total_bytes >= *denied {
                continue;
            }

            // Rules 2 and 3.
            if self.try_hold(id, total_bytes) {
                self.steps += u64::from(!self.blocked.concerns(id.client));
                outcomes.push((id, Ok(())));
                continue;
            }

            // Rule 4.
            if let Some(first) = &mut first
                && !first.add_follower(id.client, held_bytes, self)
            {
                outcomes.push((id, Err(Error::MemoryLimit)));
                continue;
            }
            first.get_or_insert(FirstInLine {
                client: id.client,
                with_all_bytes: total_bytes,
                with_own_bytes: total_bytes,
            });

            let missing_bytes = total_bytes - held_bytes;
            *denied = missing_bytes.min(*denied);
            self.record_blocked(id.client, missing_bytes);
        }

        // Rule 4, for those that all others pass.
        for (id, held_bytes) in awaiting_buffers {
            let may_stay =
                |first: &mut FirstInLine| first.add_follower(id.client, held_bytes, self);
            if first.as_mut().is_none_or(may_stay) {
                self.blocked.on_buffers.insert(id.connection);
            } else {
                outcomes.push((id, Err(Error::MemoryLimit)));
            }
        }

        self.line = line;
        for (id, _) in &outcomes {
            self.dequeue(*id);
        }
        outcomes
    }

    /// Records what a request that stays in line waits for, which decides who would overtake it.
    fn record_blocked(&mut self, client: ClientId, missing_bytes: usize) {
        if !self.is_within_ceiling(client, missing_bytes) {
            self.blocked.on_themselves.insert(client);
        } else if !self.blocked.concerns(client) {
            self.blocked.on_room = true;
        }
    }
}
