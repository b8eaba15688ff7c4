//! The bulk operations of a member, and their status.
//!
//! Each user runs one at a time. Different users do not wait for each other, or one could keep all others from deploying.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use kvorum_admin_api::{BulkChange, BulkChangeKind, BulkChangeState, ByteString};
use kvorum_member::AdminError;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

/// Longest wait for the operations ahead. It is shorter than a client's timeout for any request.
const WAIT_TIMEOUT: Duration = Duration::from_secs(45);
const WAIT_INTERVAL: Duration = Duration::from_millis(10);
/// Time for which an operation waits before it displaces an upload that has written nothing, and may have stalled.
const DISPLACE_AFTER: Duration = Duration::from_secs(20);
/// Number of a user's operations whose results are kept, because the next may start before a client has polled for its own.
const RECENT_MAX: usize = 16;
/// Total length of the keys that the results of all users list, in bytes. They outlive their requests, so
/// older results with such lists are dropped.
const RECENT_KEY_BYTES: usize = 1 << 20;

/// Returns the length of a list of keys, as base64.
pub(crate) fn listed_bytes(keys: &[ByteString]) -> usize {
    keys.iter().map(|key| key.base64.len()).sum()
}

/// The running and recent bulk operations of this member.
#[derive(Debug, Default)]
pub(crate) struct BulkChanges {
    /// Newest first. Of each user's operations, only the first may be writing.
    recent: Mutex<VecDeque<Arc<Mutex<Operation>>>>,
    /// A fair lock for each waiting user, held by its next operation.
    lines: Mutex<HashMap<String, Arc<tokio::sync::Mutex<()>>>>,
}

#[derive(Debug)]
pub(crate) struct Operation {
    pub(crate) change: BulkChange,
    /// User who started the operation.
    pub(crate) author: String,
    pub(crate) is_stopping: bool,
    /// True once it has submitted a transaction.
    pub(crate) has_written: bool,
    /// The first few changed keys, for the audit log.
    pub(crate) changed: Vec<String>,
}

impl Operation {
    /// Returns `true` if the same user's next operation must wait longer than it has.
    fn blocks_after(&self, waited: Duration) -> bool {
        let is_upload = matches!(
            self.change.kind,
            BulkChangeKind::Compare | BulkChangeKind::Import
        );
        let is_displaced = is_upload && !self.has_written && waited >= DISPLACE_AFTER;
        self.change.state == BulkChangeState::Running && !is_displaced
    }
}

impl BulkChanges {
    /// Returns the recent operation with this number, or the latest. Only root sees those of other users.
    pub(crate) fn get(
        &self,
        number: Option<i64>,
        user: Option<&str>,
        is_root: bool,
    ) -> Option<Arc<Mutex<Operation>>> {
        let is_selected = |operation: &&Arc<Mutex<Operation>>| {
            let operation = operation.lock();
            (is_root || user == Some(&operation.author))
                && number.is_none_or(|number| operation.change.number == number)
        };
        self.recent.lock().iter().find(is_selected).cloned()
    }

    /// Waits until an operation may start, numbers it, and makes it the latest.
    pub(crate) async fn start(
        &self,
        operation: Operation,
    ) -> Result<Arc<Mutex<Operation>>, AdminError> {
        let author = operation.author.clone();
        let line = self.line(&author);
        let operation = Arc::new(Mutex::new(operation));
        let permit = async {
            let _first = line.lock().await;
            let since = Instant::now();
            while !self.try_start(&operation, &author, since.elapsed()) {
                sleep(WAIT_INTERVAL).await;
            }
        };

        let message =
            "another bulk operation of this user is in progress; wait for it to finish, or stop it";
        timeout(WAIT_TIMEOUT, permit)
            .await
            .map_err(|_| AdminError::conflict(message))?;
        Ok(operation)
    }

    fn line(&self, user: &str) -> Arc<tokio::sync::Mutex<()>> {
        let mut lines = self.lines.lock();
        lines.retain(|_, line| Arc::strong_count(line) > 1);
        Arc::clone(lines.entry(user.to_owned()).or_default())
    }

    fn try_start(&self, operation: &Arc<Mutex<Operation>>, author: &str, waited: Duration) -> bool {
        let mut recent = self.recent.lock();
        if let Some(previous) = recent.iter().find(|other| other.lock().author == author) {
            let mut previous = previous.lock();
            if previous.blocks_after(waited) {
                return false;
            }
            previous.is_stopping = true;
        }

        if let Some(latest) = recent.front() {
            operation.lock().change.number = latest.lock().change.number + 1;
        }
        recent.push_front(Arc::clone(operation));

        let (mut own, mut total_bytes) = (0, 0);
        recent.retain(|other| {
            let other = other.lock();
            let is_own = other.author == author;
            own += usize::from(is_own);
            let key_bytes =
                listed_bytes(&other.change.keys) + listed_bytes(&other.change.conflicts);
            total_bytes += key_bytes;

            let is_running = other.change.state == BulkChangeState::Running;
            let fits = key_bytes == 0 || total_bytes <= RECENT_KEY_BYTES;
            (!is_own || own <= RECENT_MAX) && (is_running || fits)
        });
        true
    }
}
