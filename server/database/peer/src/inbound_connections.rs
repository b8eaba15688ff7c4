//! The table of open inbound connections, with its limits.

use std::collections::BTreeSet;
use std::net::IpAddr;

use kvorum_core::MemberId;
use kvorum_net::{address_prefix, select_victim};
use kvorum_proto::kvorumpb::HandshakeRejection as Reason;
use tokio::task::AbortHandle;

use crate::handshake::CallKind;

/// Maximum number of unauthenticated connections: those without an accepted call, and those of joining hosts.
const PENDING_MAX: usize = 64;
/// Maximum number of concurrent calls of one kind from one member, excluding message streams.
const CALLS_MAX: usize = 8;

/// Call on a connection. The member is 0 if it is unknown.
pub(crate) type AcceptedCall = (MemberId, CallKind);

struct InboundConnection {
    number: u64,
    /// Remote IPv4 address or IPv6 network.
    source: IpAddr,
    /// `None` until a call was accepted.
    call: Option<AcceptedCall>,
    task: AbortHandle,
}

impl InboundConnection {
    fn is_unauthenticated(&self) -> bool {
        self.call.is_none_or(|(_, kind)| kind == CallKind::Join)
    }
}

/// Open connections, oldest first.
#[derive(Default)]
pub(crate) struct InboundConnections {
    opened: u64,
    open: Vec<InboundConnection>,
}

impl InboundConnections {
    /// Adds a connection. At the limit of unauthenticated connections, evicts the oldest one from the address that has
    /// the most. Members make their call immediately, so a flood from another address does not affect them.
    pub(crate) fn open(&mut self, from: IpAddr, serve: impl FnOnce(u64) -> AbortHandle) {
        self.open.retain(|other| !other.task.is_finished());
        let unauthenticated = self
            .open
            .iter()
            .enumerate()
            .filter(|(_, other)| other.is_unauthenticated())
            .map(|(index, other)| (other.source, index));
        if unauthenticated.clone().count() >= PENDING_MAX
            && let Some(index) = select_victim(unauthenticated)
        {
            self.open.remove(index).task.abort();
        }

        self.opened += 1;
        self.open.push(InboundConnection {
            number: self.opened,
            source: address_prefix(from),
            call: None,
            task: serve(self.opened),
        });
    }

    /// Accepts the call of a connection. A message stream replaces the member's previous one.
    pub(crate) fn accept(&mut self, number: u64, call: AcceptedCall) -> Result<(), Reason> {
        let is_same = |other: &&InboundConnection| other.call == Some(call);
        let others = self
            .open
            .iter()
            .filter(is_same)
            .filter(|other| !other.task.is_finished());
        match call.1 {
            CallKind::Control | CallKind::Append => others.for_each(|other| other.task.abort()),
            // Already limited as unauthenticated connections. Rejecting the latest would let any client lock out all
            // joining hosts.
            CallKind::Join => {}
            _ if others.count() >= CALLS_MAX => return Err(Reason::Busy),
            _ => {}
        }

        let own = self.open.iter_mut().find(|other| other.number == number);
        own.ok_or(Reason::Busy)?.call = Some(call);
        Ok(())
    }

    /// Returns `true` if a member has a message stream to this one.
    pub(crate) fn has_stream(&self) -> bool {
        self.calls().any(|(_, kind)| kind == CallKind::Control)
    }

    /// Returns `true` if the member `id` has a message stream to this one.
    pub(crate) fn has_stream_from(&self, id: MemberId) -> bool {
        self.calls().any(|call| call == (id, CallKind::Control))
    }

    /// Returns the calls in progress.
    fn calls(&self) -> impl Iterator<Item = AcceptedCall> {
        let open = self.open.iter();
        open.filter(|connection| !connection.task.is_finished())
            .filter_map(|connection| connection.call)
    }

    pub(crate) fn close_removed(&mut self, removed: &BTreeSet<MemberId>) {
        for connection in &self.open {
            if connection
                .call
                .is_some_and(|(from, _)| removed.contains(&from))
            {
                connection.task.abort();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Registry with connections whose tasks run until they are aborted.
    #[derive(Default)]
    struct Registry {
        inbound: InboundConnections,
        tasks: Vec<tokio::task::JoinHandle<()>>,
    }

    impl Registry {
        fn open(&mut self) -> u64 {
            self.open_from(1)
        }

        fn open_from(&mut self, host: u8) -> u64 {
            let task = tokio::spawn(std::future::pending());
            self.inbound
                .open([192, 0, 2, host].into(), |_| task.abort_handle());
            self.tasks.push(task);
            self.tasks.len() as u64
        }

        fn call(&mut self, from: u64, kind: CallKind) -> Result<(), Reason> {
            let number = self.open();
            self.inbound.accept(number, (MemberId(from), kind))
        }

        /// Returns the indexes of the connections that were closed.
        async fn closed(&self) -> Vec<usize> {
            tokio::task::yield_now().await;
            let is_closed = |index: &usize| self.tasks[*index].is_finished();
            (0..self.tasks.len()).filter(is_closed).collect()
        }
    }

    #[tokio::test]
    async fn message_stream_replaces_previous_one() {
        let mut registry = Registry::default();
        for (from, kind) in [
            (1, CallKind::Append),
            (1, CallKind::Control),
            (2, CallKind::Append),
        ] {
            registry.call(from, kind).expect("accepted");
        }

        assert_eq!(registry.closed().await, [0; 0]);
        registry.call(1, CallKind::Append).expect("accepted");
        assert_eq!(registry.closed().await, [0]);

        registry.inbound.close_removed(&[MemberId(1)].into());
        assert_eq!(registry.closed().await, [0, 1, 3]);
    }

    #[tokio::test]
    async fn limits_requests_per_member() {
        let mut registry = Registry::default();
        for _ in 0..CALLS_MAX {
            registry.call(1, CallKind::Request).expect("accepted");
        }

        assert_eq!(registry.call(1, CallKind::Request), Err(Reason::Busy));
        registry.call(1, CallKind::Append).expect("accepted");
        registry.call(2, CallKind::Request).expect("accepted");
        registry.tasks[0].abort();
        registry.closed().await;
        registry.call(1, CallKind::Request).expect("one has ended");
    }

    #[tokio::test]
    async fn flood_evicts_its_own_oldest_connections() {
        let mut registry = Registry::default();
        registry.call(1, CallKind::Append).expect("accepted");
        registry.open_from(2);
        for _ in 0..PENDING_MAX / 2 {
            registry.call(0, CallKind::Join).expect("accepted");
            registry.open();
        }
        registry.call(0, CallKind::Join).expect("accepted");
        assert_eq!(registry.closed().await, [2, 3]);
    }
}
