//! Pings a client after watch events. Only a client that reads its connection can respond.

use std::pin::Pin;
use std::sync::Arc;
use std::task::Context;
use std::time::Duration;

use kvorum_member::ReadReceipt;
use tokio::time::{Sleep, sleep};

/// Time in which a client must respond, and the minimum time between two pings that no report waits for.
const PERIOD: Duration = Duration::from_secs(5);

/// Obtains the [`ReadReceipt`] of one HTTP/2 connection.
pub(super) struct ReadCheck {
    receipt: Arc<ReadReceipt>,
    /// Runs from the start of a check.
    period: Option<Pin<Box<Sleep>>>,
    state: State,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Confirmed,
    PingDue,
    Pinged,
}

impl ReadCheck {
    pub(super) fn new(receipt: Arc<ReadReceipt>) -> Self {
        receipt.set_obtainable();
        Self {
            receipt,
            period: None,
            state: State::Confirmed,
        }
    }

    /// Call this in each pass over the connection, before its flush. `has_received` says whether the client has sent
    /// anything in this pass, and `ping` returns `false` if it could not send one.
    pub(super) fn poll(
        &mut self,
        has_received: bool,
        ping: impl FnOnce() -> bool,
        task: &mut Context<'_>,
    ) {
        if self.state == State::Pinged && has_received {
            self.state = State::Confirmed;
            self.receipt.confirm();
        }

        let has_ended = |period: &mut Pin<Box<Sleep>>| period.as_mut().poll(task).is_ready();
        if self.period.take_if(has_ended).is_some() && self.state != State::Confirmed {
            self.receipt.set_overdue();
        }

        let may_ping = self.period.is_none() || self.receipt.is_requested();
        if self.state == State::Confirmed && may_ping && self.receipt.is_expected() {
            self.state = State::PingDue;
            let period = self.period.insert(Box::pin(sleep(PERIOD)));
            let _ = period.as_mut().poll(task);
        }

        if self.state == State::PingDue && ping() {
            self.state = State::Pinged;
            self.receipt.set_pinged();
        }
    }
}
