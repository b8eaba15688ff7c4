//! Memory for partially received messages. Besides the global budget, each client has its own, so that one that slowly
//! sends many large messages cannot starve the others.

use std::{sync::Arc, time::Duration};

use kvorum_member::{MemoryBudget, MemoryReservation};

use crate::error::Status;
use crate::limits::limit_error::ClientLimitError;

/// Receive limits, the same for all calls.
#[derive(Clone, Debug)]
pub(crate) struct MessageLimits {
    pub(crate) message_bytes_max: usize,
    pub(crate) body_timeout: Duration,
    /// Memory for partially received messages of all clients.
    pub(crate) budget: Arc<MemoryBudget>,
}

/// Memory for one incoming message, reserved in the budget of its client and in that of all clients.
#[derive(Debug)]
pub(crate) struct ReceiveReservation {
    reservation: MemoryReservation,
    _client_reservation: MemoryReservation,
}

impl ReceiveReservation {
    /// Releases the client's part after the message has arrived, and returns the reservation in the budget.
    pub(crate) fn into_reservation(self) -> MemoryReservation {
        self.reservation
    }
}

impl MessageLimits {
    /// Reserves memory for a message, first in its client's budget and then in the global one. Messages that wait for
    /// their client's budget therefore do not queue ahead of other clients.
    ///
    /// One message may exceed the budget of the client: waiting messages occupy part of their connection's flow-control
    /// window, which the messages that they wait for may need in order to complete.
    pub(crate) fn reserve(
        &self,
        client: &Arc<MemoryBudget>,
        message_bytes: usize,
    ) -> impl Future<Output = Result<ReceiveReservation, Status>> + use<> {
        let client = Arc::clone(client);
        let mut reservation = self.budget.reserve();
        async move {
            let mut client_reservation = client.reserve();
            let reserved = client_reservation.grow(message_bytes).await;
            let too_many = |_| ClientLimitError::ReceivingBytes(client.usage().total_bytes);
            reserved.map_err(too_many)?;
            reservation.grow(message_bytes).await?;
            Ok(ReceiveReservation {
                reservation,
                _client_reservation: client_reservation,
            })
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt as _;

    use super::*;

    const KIB: usize = 1024;
    const TIMEOUT: Duration = Duration::from_secs(60);

    fn limits(budget_bytes: usize) -> MessageLimits {
        MessageLimits {
            message_bytes_max: usize::MAX,
            body_timeout: TIMEOUT,
            budget: MemoryBudget::new(budget_bytes, 4 * KIB, TIMEOUT),
        }
    }

    #[tokio::test]
    async fn client_budget_protects_other_clients() {
        let limits = limits(500 * KIB);
        let client = || MemoryBudget::new(200 * KIB, 0, TIMEOUT);
        let flooder = client();
        let other = client();
        let first = limits.reserve(&flooder, 150 * KIB).now_or_never();
        let second = limits.reserve(&flooder, 50 * KIB + 1).now_or_never();
        let second = second.expect("one message may exceed the budget");
        let mut third = pin!(limits.reserve(&flooder, 100 * KIB));
        assert!(third.as_mut().now_or_never().is_none());

        let others = limits.reserve(&other, 200 * KIB).now_or_never();
        assert!(others.expect("separate budget").is_ok());
        drop(first.expect("within budget"));
        let third = third.await.expect("memory was released");
        assert_eq!(third.into_reservation().bytes(), 100 * KIB);

        drop(second);
        assert_eq!(limits.budget.usage().held_bytes, 0);
    }

    #[tokio::test]
    async fn one_message_may_exceed_client_budget() {
        let limits = limits(900 * KIB);
        let client = MemoryBudget::new(100 * KIB, 0, TIMEOUT);
        let large = limits
            .reserve(&client, 300 * KIB)
            .await
            .expect("may exceed the budget");
        let second = limits.reserve(&client, 300 * KIB).now_or_never();
        assert!(second.is_none(), "only one message may exceed the budget");
        drop(large);
    }

    #[tokio::test]
    async fn exhausted_client_budget_times_out() {
        let limits = limits(500 * KIB);
        let client = MemoryBudget::new(100 * KIB, 0, Duration::ZERO);
        let _first = limits
            .reserve(&client, 100 * KIB)
            .await
            .expect("within budget");
        let _second = limits
            .reserve(&client, 100 * KIB)
            .await
            .expect("may exceed the budget");
        let error = limits.reserve(&client, 5 * KIB).await;
        let expected = ClientLimitError::ReceivingBytes(100 * KIB).into();
        assert_eq!(error.expect_err("budget exhausted"), expected);
    }
}
