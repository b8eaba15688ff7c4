//! The accounts to which requests are charged: one for each user, however many requests and connections it has.

use std::collections::HashMap;
use std::sync::Arc;

use kvorum_member::request_memory::RequestAccount;
use kvorum_member::{Administrator, MemberHandle, MemoryClient, Permits};
use parking_lot::Mutex;

use crate::login::ConsoleCaller;

/// Number of a user's requests for keys that are in progress, or whose responses it has not read. Root has no such limit.
const SLOTS: usize = 3;
/// Memory of a user while the pool is full, in bytes. It suffices to sign in and to see the status.
const RESERVE_BYTES: usize = 512 * 1024;
/// The same for the admin socket, where it also suffices to list and delete keys.
const SOCKET_RESERVE_BYTES: usize = 4 << 20;

#[derive(Debug, PartialEq, Eq, Hash)]
enum Holder {
    AdminSocket,
    /// `None` for all who have not signed in.
    User(Option<String>),
}

/// The accounts of those who have requests.
#[derive(Debug, Default)]
pub(crate) struct Accounts(Mutex<HashMap<Holder, Account>>);

#[derive(Clone, Debug)]
pub(crate) struct Account {
    pub(crate) memory: RequestAccount,
    pub(crate) slots: Arc<Permits>,
}

impl Accounts {
    /// Returns the account of a caller. On the client port, its `connection` has a client of the pool already, whose limit
    /// then covers both APIs.
    pub(crate) fn of(
        &self,
        member: &MemberHandle,
        caller: &ConsoleCaller,
        connection: Option<Arc<MemoryClient>>,
    ) -> Account {
        let (holder, reserve_bytes) = match caller {
            ConsoleCaller::Administrator(Administrator::Local(_), _) if connection.is_none() => {
                (Holder::AdminSocket, SOCKET_RESERVE_BYTES)
            }
            _ => (
                Holder::User(caller.user().map(str::to_owned)),
                RESERVE_BYTES,
            ),
        };

        let mut accounts = self.0.lock();
        accounts.retain(|_, account| account.memory.is_in_use());
        let account = accounts.entry(holder).or_insert_with(|| Account {
            memory: RequestAccount::new(member.memory().client(), reserve_bytes),
            slots: Arc::new(Permits::new(SLOTS)),
        });

        let mut account = account.clone();
        if let Some(client) = connection {
            account.memory = account.memory.with_client(client);
        }
        account
    }
}
