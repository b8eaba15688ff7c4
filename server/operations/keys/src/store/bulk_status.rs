//! The slot for a member's bulk operation, and the status of that operation.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use kvorum_admin_api::{BulkChange, BulkChangeKind, BulkChangeState};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use crate::error::StoreError;

/// Longest wait for the operations ahead. It is shorter than a client's timeout for any request.
const WAIT_TIMEOUT: Duration = Duration::from_secs(45);
const WAIT_INTERVAL: Duration = Duration::from_millis(10);
/// Time for which an administrator waits before displacing another user's upload.
const DISPLACE_AFTER: Duration = Duration::from_secs(2);
/// The same for one that has begun to write, and would be left incomplete.
const DISPLACE_WRITER_AFTER: Duration = Duration::from_secs(30);
/// Time for which a user waits before displacing an upload that has written nothing.
const DISPLACE_AS_USER_AFTER: Duration = Duration::from_secs(20);
/// Number of operations whose results are kept, because the next may start before a client has polled for its own.
const RECENT_MAX: usize = 32;

/// The bulk operations of this member, which run one at a time.
#[derive(Debug, Default)]
pub(crate) struct BulkChanges {
    /// Newest first. Only that one may be writing.
    recent: Mutex<VecDeque<Arc<Mutex<Operation>>>>,
    /// Fair locks, held by the next in line. Administrators have their own, so that no user can make them wait long.
    user_line: tokio::sync::Mutex<()>,
    root_line: tokio::sync::Mutex<()>,
    /// One more lock for each waiting user, so that a user with many uploads holds only one place in those lines.
    own_lines: Mutex<HashMap<String, Arc<tokio::sync::Mutex<()>>>>,
}

#[derive(Debug)]
pub(crate) struct Operation {
    pub(crate) change: BulkChange,
    /// User who started the operation.
    pub(crate) author: String,
    pub(crate) is_by_root: bool,
    pub(crate) is_stopping: bool,
    /// True once it has submitted a transaction.
    pub(crate) has_written: bool,
    /// The first few changed keys, for the audit log.
    pub(crate) changed: Vec<String>,
}

impl Operation {
    /// A client sets the pace of its upload, so it could otherwise keep others from deploying or rolling back.
    fn yields_to(&self, other: &Self, waited: Duration) -> bool {
        let is_upload = matches!(
            self.change.kind,
            BulkChangeKind::Compare | BulkChangeKind::Import
        );
        let grace = match (other.is_by_root, self.has_written) {
            (true, true) => DISPLACE_WRITER_AFTER,
            (true, false) => DISPLACE_AFTER,
            // Also for the same user, whose next upload could otherwise block the line.
            (false, false) => DISPLACE_AS_USER_AFTER,
            (false, true) => return false,
        };
        !self.is_by_root && is_upload && waited >= grace
    }
}

impl BulkChanges {
    /// Returns the recent operation with this number, or the latest.
    pub(crate) fn get(&self, number: Option<i64>) -> Option<Arc<Mutex<Operation>>> {
        let recent = self.recent.lock();
        recent
            .iter()
            .find(|operation| number.is_none_or(|number| operation.lock().change.number == number))
            .cloned()
    }

    /// Waits for an operation's turn, numbers it, and makes it the latest.
    pub(crate) async fn start(
        &self,
        operation: Operation,
    ) -> Result<Arc<Mutex<Operation>>, StoreError> {
        let line = if operation.is_by_root {
            &self.root_line
        } else {
            &self.user_line
        };
        let own_line = self.own_line(&operation.author);
        let operation = Arc::new(Mutex::new(operation));
        let turn = async {
            let _own = own_line.lock().await;
            let _first = line.lock().await;
            let since = Instant::now();
            while !self.try_start(&operation, since.elapsed()) {
                sleep(WAIT_INTERVAL).await;
            }
        };

        let message = "another bulk operation is in progress; wait for it to finish, or stop it";
        timeout(WAIT_TIMEOUT, turn)
            .await
            .map_err(|_| StoreError::NotReady(message.to_owned()))?;
        Ok(operation)
    }

    fn own_line(&self, user: &str) -> Arc<tokio::sync::Mutex<()>> {
        let mut lines = self.own_lines.lock();
        lines.retain(|_, line| Arc::strong_count(line) > 1);
        Arc::clone(lines.entry(user.to_owned()).or_default())
    }

    fn try_start(&self, operation: &Arc<Mutex<Operation>>, waited: Duration) -> bool {
        let mut recent = self.recent.lock();
        if let Some(previous) = recent.front() {
            let (mut previous, mut next) = (previous.lock(), operation.lock());
            let is_displaced = previous.yields_to(&next, waited);
            if previous.change.state == BulkChangeState::Running && !is_displaced {
                return false;
            }
            previous.is_stopping = true;
            next.change.number = previous.change.number + 1;
        }

        recent.push_front(Arc::clone(operation));
        recent.truncate(RECENT_MAX);
        true
    }
}
