//! All connections of a run, in one epoll instance and one thread.

use std::{
    os::fd::OwnedFd,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use rustix::event::epoll;

use super::{ConnectOptions, Connection, Event, SlotId};

/// Time without any response after which a run is aborted.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// Nanoseconds since the pool was created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Nanos(pub(crate) u64);

impl Nanos {
    pub(crate) fn since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }

    pub(crate) fn plus(self, span: Duration) -> Self {
        Self(self.0 + span.as_nanos() as u64)
    }
}

/// A connection's number in its pool.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ConnectionId(pub(crate) u32);

impl ConnectionId {
    pub(crate) fn index(self) -> usize {
        self.0 as usize
    }
}

/// Load that decides which calls are made and checks their responses.
pub(crate) trait LoadDriver {
    /// Starts a call on a free slot, or leaves it idle.
    fn begin(&mut self, at: ConnectionId, slot: SlotId, on: &mut Connection, now: Nanos);

    /// Checks a response and reuses the slot.
    fn take(
        &mut self,
        at: ConnectionId,
        on: &mut Connection,
        event: Event,
        now: Nanos,
    ) -> Result<()>;

    /// Returns a slot, possibly on another connection, that an earlier event has freed.
    fn next_free(&mut self) -> Option<(ConnectionId, SlotId)> {
        None
    }
}

/// Connections that share a thread.
pub(crate) struct Pool {
    epoll: OwnedFd,
    epoch: Instant,
    connections: Vec<Connection>,
    /// Connections whose socket was full and is waited for.
    blocked: Vec<bool>,
    ready: Vec<epoll::Event>,
    last_activity: Nanos,
}

impl Pool {
    /// Opens one connection per entry of `slots`, round-robin over the endpoints, and waits until each was accepted.
    pub(crate) fn connect(endpoints: &[ConnectOptions], slots: &[u32]) -> Result<Self> {
        let epoll = epoll::create(epoll::CreateFlags::CLOEXEC).context("create an epoll set")?;
        let mut connections = Vec::with_capacity(slots.len());
        let endpoints = endpoints.iter().cycle();
        for ((number, slots), endpoint) in (0_u64..).zip(slots).zip(endpoints) {
            let connection = Connection::open(endpoint, *slots)?;
            let key = epoll::EventData::new_u64(number);
            epoll::add(&epoll, connection.socket(), key, epoll::EventFlags::IN)?;
            connections.push(connection);
        }

        let mut pool = Self {
            epoll,
            epoch: Instant::now(),
            blocked: vec![false; connections.len()],
            ready: Vec::with_capacity(connections.len().max(1)),
            connections,
            last_activity: Nanos(0),
        };
        for number in 0..pool.connections.len() {
            pool.flush(ConnectionId(number as u32))?;
        }

        while !pool.connections.iter().all(Connection::is_ready) {
            pool.turn(&mut NoLoad, pool.now().plus(RESPONSE_TIMEOUT))?;
        }
        Ok(pool)
    }

    pub(crate) fn now(&self) -> Nanos {
        Nanos(self.epoch.elapsed().as_nanos() as u64)
    }

    /// Sets the clock back, so that the time since `then` affects neither rates nor latencies.
    pub(crate) fn rewind(&mut self, then: Nanos) {
        self.epoch += Duration::from_nanos(self.now().since(then));
    }

    /// Offers a slot to the load.
    pub(crate) fn begin(
        &mut self,
        load: &mut dyn LoadDriver,
        at: ConnectionId,
        slot: SlotId,
    ) -> Result<()> {
        let now = self.now();
        self.last_activity = now;
        load.begin(at, slot, &mut self.connections[at.index()], now);
        self.flush(at)
    }

    /// Waits for responses until `deadline` at the latest, and passes them to the load.
    pub(crate) fn turn(&mut self, load: &mut dyn LoadDriver, deadline: Nanos) -> Result<Nanos> {
        let now = self.now();
        let timeout_at = self.last_activity.plus(RESPONSE_TIMEOUT);
        ensure!(
            now < timeout_at,
            "no response from the server for {} s",
            RESPONSE_TIMEOUT.as_secs()
        );

        let remaining = Duration::from_nanos(deadline.min(timeout_at).since(now));
        let timeout = remaining.try_into().context("a wait within range")?;
        self.ready.clear();
        match epoll::wait(
            &self.epoll,
            rustix::buffer::spare_capacity(&mut self.ready),
            Some(&timeout),
        ) {
            Ok(_) | Err(rustix::io::Errno::INTR) => {}
            Err(error) => return Err(error).context("failed to wait for the server"),
        }

        for at in 0..self.ready.len() {
            let number = self.ready[at].data.u64() as u32;
            self.serve(load, ConnectionId(number))?;
        }

        while let Some((at, slot)) = load.next_free() {
            self.begin(load, at, slot)?;
        }
        Ok(self.now())
    }

    fn serve(&mut self, load: &mut dyn LoadDriver, at: ConnectionId) -> Result<()> {
        let connection = &mut self.connections[at.index()];
        if connection.fill()? {
            let now = Nanos(self.epoch.elapsed().as_nanos() as u64);
            self.last_activity = now;
            while let Some(event) = connection.next_event()? {
                load.take(at, connection, event, now)?;
            }
        }
        self.flush(at)
    }

    fn flush(&mut self, at: ConnectionId) -> Result<()> {
        let connection = &mut self.connections[at.index()];
        let blocked = !connection.flush()?;
        if blocked != self.blocked[at.index()] {
            self.blocked[at.index()] = blocked;
            let mut interest = epoll::EventFlags::IN;
            interest.set(epoll::EventFlags::OUT, blocked);
            let key = epoll::EventData::new_u64(u64::from(at.0));
            epoll::modify(&self.epoll, connection.socket(), key, interest)?;
        }

        Ok(())
    }
}

/// Load that makes no calls, for use during the handshake.
struct NoLoad;

impl LoadDriver for NoLoad {
    fn begin(&mut self, _: ConnectionId, _: SlotId, _: &mut Connection, _: Nanos) {}

    fn take(&mut self, _: ConnectionId, _: &mut Connection, event: Event, _: Nanos) -> Result<()> {
        anyhow::bail!("response without a call: {event:?}")
    }
}
