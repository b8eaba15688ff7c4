//! Lets each client have only one expensive request in progress.
//!
//! All requests share the log, the replica thread and the lock of the store, and are served in the order of their arrival. A
//! client's further expensive requests therefore wait here, where they delay no one else.

use std::collections::HashMap;
use std::sync::Arc;

use kvorum_core::auth::AuthInfo;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Work that one client may have in progress, as the number of bytes that take as long to write. A request with more runs alone.
pub(crate) const FULL_TURN: usize = 2 << 20;

/// A user, or for a client without one, its account in the memory pool.
#[derive(Debug, PartialEq, Eq, Hash)]
enum Client {
    User(String),
    Account(u64),
}

/// The lines of all clients with expensive requests.
#[derive(Debug, Default)]
pub(crate) struct Turns(Mutex<HashMap<Client, Arc<Semaphore>>>);

impl Turns {
    /// Waits until the caller may start this much work. It counts as in progress until the result is dropped. `account`
    /// is the number of the caller's account in the memory pool.
    pub(crate) async fn take(
        &self,
        caller: &AuthInfo,
        account: u64,
        work: usize,
    ) -> OwnedSemaphorePermit {
        let client = match caller.user_name() {
            Some(user) => Client::User(user.to_owned()),
            None => Client::Account(account),
        };
        let permits = u32::try_from(work.min(FULL_TURN)).expect("a turn is small");
        let turn = self.line(client).acquire_many_owned(permits).await;

        // Work that never waits would end before the client's next request could get in line, and a flood of it would keep this
        // thread from polling its sockets.
        tokio::task::yield_now().await;
        turn.expect("the line is never closed")
    }

    fn line(&self, client: Client) -> Arc<Semaphore> {
        let mut lines = self.0.lock();
        if !lines.contains_key(&client) {
            lines.retain(|_, line| Arc::strong_count(line) > 1);
        }

        let line = lines.entry(client);
        Arc::clone(line.or_insert_with(|| Arc::new(Semaphore::new(FULL_TURN))))
    }
}
