//! The event loop and the state of one run: members, network, clients and virtual time.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};

use kvorum_core::feature_level::FeatureLevel;
use kvorum_core::replica::PeerChannel;
use kvorum_oracle::generate::SeededRandom;
use kvorum_proto::kvorumpb::PeerMessage;
use kvorum_proto::kvorumpb::peer_message::Body;

use crate::check::log_oracle::LogOracle;
use crate::check::{Checked, Violation, fail, promises};
use crate::client::watcher::Watcher;
use crate::client::{Calls, Client, Outcome};
use crate::config::SimConfig;
use crate::fault::FaultEnd;
use crate::member::snapshot::Transfer;
use crate::member::{Member, TICK_MS};
use crate::net::SimNetwork;
use crate::queue::Queue;
use crate::report::RunStats;
use crate::trace::Trace;

/// Index of a call in `Calls`.
pub(crate) type CallId = usize;

/// Event of the simulation.
#[derive(Debug)]
pub(crate) enum Event {
    /// Event for one incarnation of a member. It is discarded if that process has stopped.
    Member(u64, u64, MemberEvent),
    /// A message reaches a member. `incarnation` is the receiver's incarnation at the time of sending.
    Arrives {
        from: u64,
        to: u64,
        incarnation: u64,
        message: Box<PeerMessage>,
    },
    /// A member learns that its connection to another was refused.
    Refused { from: u64, to: u64 },
    /// A client may send its next request.
    Client(usize),
    /// A call reaches a member.
    Request(CallId, u64, u64),
    /// A response, or the loss of the connection, reaches the client.
    Reply(CallId, Outcome),
    /// A call times out.
    Timeout(CallId),
    /// A watching client polls its stream.
    Watch(usize),
    /// A fault is due.
    Fault,
    /// A fault ends.
    EndFault(FaultEnd),
    /// A member is started.
    Start(u64),
    /// The next chunk of a snapshot arrives.
    Snapshot(u64),
}

/// Event of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MemberEvent {
    /// A heartbeat interval has passed.
    Tick,
    /// Processes pending inputs.
    Turn,
    /// The pending log write completes.
    Written,
    /// The store thread runs one pass.
    Store,
    /// A received snapshot is installed.
    Install,
    /// Entries for a peer have been read from the log.
    LogRead,
    /// A removed member stops.
    Leave,
}

/// State of one run.
#[derive(Debug)]
pub(crate) struct Simulation {
    pub(crate) config: SimConfig,
    pub(crate) rng: SeededRandom,
    pub(crate) queue: Queue<Event>,
    pub(crate) members: BTreeMap<u64, Member>,
    pub(crate) net: SimNetwork,
    pub(crate) clients: Vec<Client>,
    pub(crate) calls: Calls,
    pub(crate) watchers: Vec<Watcher>,
    pub(crate) oracle: LogOracle,
    /// Feature level after each entry at which a member has reported one, and whether the cluster had a version by then.
    pub(crate) levels: BTreeMap<u64, (FeatureLevel, bool)>,
    pub(crate) trace: Trace,
    pub(crate) stats: RunStats,
    pub(crate) transfers: BTreeMap<u64, Transfer>,
    pub(crate) next_transfer: u64,
    pub(crate) next_member: u64,
    pub(crate) next_boot: u64,
    /// The faults have ended, and the cluster must recover.
    pub(crate) healing: bool,
    /// Clients have stopped sending requests.
    pub(crate) quiet: bool,
    /// Deferred events of paused members.
    pub(crate) held: BTreeMap<u64, Vec<Event>>,
}

impl Simulation {
    pub(crate) fn new(config: SimConfig, print_trace: bool) -> Self {
        let seed = config.params.seed;
        let mut sim = Self {
            rng: SeededRandom::new(seed),
            queue: Queue::new(),
            members: BTreeMap::new(),
            net: SimNetwork::new(&config),
            clients: Vec::new(),
            calls: Calls::default(),
            watchers: Vec::new(),
            oracle: LogOracle::default(),
            levels: BTreeMap::new(),
            trace: Trace::new(print_trace),
            stats: RunStats::default(),
            transfers: BTreeMap::new(),
            next_transfer: 0,
            next_member: 1,
            next_boot: 1,
            healing: false,
            quiet: false,
            held: BTreeMap::new(),
            config,
        };
        sim.oracle.first = 1;
        sim
    }

    pub(crate) fn now_us(&self) -> u64 {
        self.queue.now_us()
    }

    pub(crate) fn trace_line<T: std::fmt::Display>(
        &mut self,
        source: impl std::fmt::Display,
        message: impl FnOnce() -> T,
    ) {
        let now = self.queue.now_us();
        self.trace.line(now, source, message);
    }

    /// Bootstraps the cluster and schedules the first events.
    pub(crate) fn bootstrap(&mut self) -> Checked {
        let voters: Vec<u64> = (1..=self.config.members).collect();
        for id in &voters {
            let member = Member::new(*id, &self.config, &mut self.rng);
            if let Err(error) = member.bootstrap(&voters, self.config.arbiter) {
                return fail(format!("failed to bootstrap member {id}: {error:?}"));
            }
            self.members.insert(*id, member);
            self.queue.after(self.rng.below(50_000), Event::Start(*id));
        }

        self.next_member = self.config.members + 1;
        for client in 0..self.config.clients {
            self.clients.push(Client::new(client));
            self.queue
                .after(1_000_000 + self.rng.below(100_000), Event::Client(client));
        }

        for watcher in 0..self.config.watchers {
            self.watchers.push(Watcher::new());
            self.queue
                .after(500_000 + self.rng.below(2_000_000), Event::Watch(watcher));
        }

        if !self.config.faults.is_empty() {
            self.queue.after(1_500_000, Event::Fault);
        }
        Ok(())
    }

    /// Processes events until `done` holds or `end_us` is reached. Returns whether `done` holds.
    pub(crate) fn run_until(
        &mut self,
        end_us: u64,
        done: impl Fn(&Self) -> bool,
    ) -> Result<bool, Violation> {
        let mut steps = 0u64;
        while self.now_us() < end_us {
            steps += 1;
            // Evaluating the condition costs more than processing an event.
            if steps.is_multiple_of(16) && done(self) {
                return Ok(true);
            }
            let Some(event) = self.queue.next() else {
                return fail("the event queue is empty");
            };

            self.stats.events += 1;
            self.step(event)?;
        }

        Ok(done(self))
    }

    fn step(&mut self, event: Event) -> Checked {
        let Some(event) = self.defer_if_paused(event) else {
            return Ok(());
        };
        let member = target_member(&event);

        // redb may panic on corrupt files. That ends only the affected member's process.
        match catch_unwind(AssertUnwindSafe(|| self.dispatch(event))) {
            Ok(result) => result,
            Err(panic) => {
                let text = crate::panics::text(&*panic);
                match member.filter(|id| self.members.get(id).is_some_and(|m| m.bits_flipped)) {
                    Some(id) => self.retire_corrupt(id, &text),
                    None => fail(format!("panic: {text}")),
                }
            }
        }
    }

    /// Defers the event if its member is paused. Otherwise returns it.
    fn defer_if_paused(&mut self, event: Event) -> Option<Event> {
        let Some(id) = target_member(&event) else {
            return Some(event);
        };
        // A start is never deferred, because it creates a new process.
        if self.members.get(&id).is_some_and(|m| m.paused) && !matches!(event, Event::Start(_)) {
            self.held.entry(id).or_default().push(event);
            return None;
        }
        Some(event)
    }

    fn dispatch(&mut self, event: Event) -> Checked {
        self.hash_event(&event);
        match event {
            Event::Member(id, incarnation, member_event) => {
                if self
                    .members
                    .get(&id)
                    .is_some_and(|m| m.incarnation == incarnation && m.running.is_some())
                {
                    self.member_event(id, member_event)?;
                }
                Ok(())
            }
            Event::Arrives {
                from,
                to,
                incarnation,
                message,
            } => self.deliver_message(from, to, incarnation, *message),
            Event::Refused { from, to } => {
                self.on_refused(from, to);
                Ok(())
            }
            Event::Client(client) => self.send_next_request(client),
            Event::Request(call, member, incarnation) => self.request(call, member, incarnation),
            Event::Reply(call, outcome) => self.on_reply(call, outcome),
            Event::Timeout(call) => self.on_timeout(call),
            Event::Watch(watcher) => self.watch(watcher),
            Event::Fault => self.inject_fault(),
            Event::EndFault(end) => self.end_fault(end),
            Event::Start(id) => self.start(id),
            Event::Snapshot(transfer) => self.continue_transfer(transfer),
        }
    }

    fn hash_event(&mut self, event: &Event) {
        let now = self.queue.now_us();
        let words = match event {
            Event::Member(id, incarnation, member_event) => {
                [1, *id, *incarnation, *member_event as u64]
            }
            Event::Arrives {
                from,
                to,
                incarnation,
                ..
            } => [2, *from, *to, *incarnation],
            Event::Client(client) => [3, *client as u64, 0, 0],
            Event::Request(call, member, incarnation) => [4, *call as u64, *member, *incarnation],
            Event::Reply(call, outcome) => [5, *call as u64, outcome.word(), 0],
            Event::Timeout(call) => [6, *call as u64, 0, 0],
            Event::Watch(watcher) => [7, *watcher as u64, 0, 0],
            Event::Fault => [8, 0, 0, 0],
            Event::EndFault(_) => [9, 0, 0, 0],
            Event::Start(id) => [10, *id, 0, 0],
            Event::Snapshot(transfer) => [11, *transfer, 0, 0],
            Event::Refused { from, to } => [12, *from, *to, 0],
        };
        self.trace.mix(&[now]);
        self.trace.mix(&words);
    }

    /// Schedules an event of a running member.
    pub(crate) fn schedule(&mut self, id: u64, us: u64, member_event: MemberEvent) {
        if let Some(member) = self.members.get(&id) {
            self.queue
                .after(us, Event::Member(id, member.incarnation, member_event));
        }
    }

    /// Schedules the next tick according to the member's own clock.
    pub(crate) fn next_tick(&mut self, id: u64) {
        if let Some(member) = self.members.get(&id) {
            let us = member.clock.to_sim_duration(TICK_MS * 1000);
            self.schedule(id, us, MemberEvent::Tick);
        }
    }

    /// Sends a message between members.
    pub(crate) fn send(
        &mut self,
        from: u64,
        to: u64,
        channel: PeerChannel,
        message: PeerMessage,
    ) -> Checked {
        use crate::net::DeliveryOutcome;

        let Some(incarnation) = self.members.get(&to).map(|m| m.incarnation) else {
            return Ok(());
        };

        self.stats.messages += 1;
        if let Some(Body::Raft(raft)) = &message.body {
            if let Some(sender) = self.members.get(&from).and_then(|m| m.running.as_deref()) {
                promises::check(sender, raft)?;
            }
            self.oracle.known(
                from,
                raft.entries
                    .iter()
                    .filter(|e| e.index > 0)
                    .map(|e| (e.index, e.term, &e.data)),
            )?;
        }

        match self.net.send(self.queue.now_us(), from, to, channel) {
            DeliveryOutcome::Arrives(times) => {
                for at in times {
                    let message = Box::new(message.clone());
                    self.queue.at(
                        at,
                        Event::Arrives {
                            from,
                            to,
                            incarnation,
                            message,
                        },
                    );
                }
            }
            DeliveryOutcome::Lost(noticed) => {
                self.stats.lost += 1;
                if noticed {
                    self.unreachable(from, to);
                }
            }
        }

        Ok(())
    }

    /// Returns the members that are running and not paused.
    pub(crate) fn up(&self) -> Vec<u64> {
        let up = self
            .members
            .values()
            .filter(|m| m.running.is_some() && !m.paused && !m.is_reverted);
        up.map(|m| m.id).collect()
    }

    /// Returns the member that considers itself leader in the highest term.
    pub(crate) fn leader(&self) -> Option<u64> {
        let leads = |m: &&Member| {
            m.running
                .as_ref()
                .is_some_and(|r| r.replica.leadership().is_leader)
        };
        let term = |m: &&Member| m.running.as_ref().map(|r| r.replica.leadership().term);

        self.members
            .values()
            .filter(|m| !m.is_reverted)
            .filter(leads)
            .max_by_key(term)
            .map(|m| m.id)
    }
}

fn target_member(event: &Event) -> Option<u64> {
    match event {
        Event::Member(id, ..) | Event::Request(_, id, _) | Event::Start(id) => Some(*id),
        Event::Arrives { to, .. } => Some(*to),
        Event::Refused { from, .. } => Some(*from),
        _ => None,
    }
}
