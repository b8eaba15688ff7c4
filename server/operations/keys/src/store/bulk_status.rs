//! The bulk operations of a member, and their status.
//!
//! Each user runs one at a time. Different users do not wait for each other, or one could keep all others from deploying.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use kvorum_admin_api::{BulkChange, BulkChangeKind, BulkChangeState, ByteString};
use kvorum_member::{AdminError, Permit, Permits, request_memory};
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

/// Longest wait for the operations ahead. It is shorter than a client's timeout for any request.
const WAIT_TIMEOUT: Duration = Duration::from_secs(45);
const WAIT_INTERVAL: Duration = Duration::from_millis(10);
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
    /// One permit for each user whose operations wait or upload.
    lines: Mutex<HashMap<String, Arc<Permits>>>,
}

#[derive(Debug)]
pub(crate) struct Operation {
    pub(crate) change: BulkChange,
    /// User who started the operation.
    pub(crate) author: String,
    pub(crate) is_stopping: bool,
    /// The first few changed keys, for the audit log.
    pub(crate) changed: Vec<String>,
}

/// The place of an operation in its user's line. An upload keeps it, so that its connection gives way to the user's next operation if it stalls.
pub(crate) struct LinePermit {
    _permit: Permit,
    _line: Arc<Permits>,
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
    ) -> Result<(Arc<Mutex<Operation>>, Option<LinePermit>), AdminError> {
        let author = operation.author.clone();
        let is_upload = matches!(
            operation.change.kind,
            BulkChangeKind::Compare | BulkChangeKind::Import
        );
        let operation = Arc::new(Mutex::new(operation));

        let starting = async {
            let line = self.line(&author);
            let permit = line.acquire(request_memory::connection()).await.ok()?;
            while !self.try_start(&operation, &author) {
                sleep(WAIT_INTERVAL).await;
            }
            Some(LinePermit {
                _permit: permit,
                _line: line,
            })
        };

        let message =
            "another bulk operation of this user is in progress; wait for it to finish, or stop it";
        let line_permit = timeout(WAIT_TIMEOUT, starting).await.ok().flatten();
        let line_permit = line_permit.ok_or_else(|| AdminError::conflict(message))?;
        Ok((operation, is_upload.then_some(line_permit)))
    }

    fn line(&self, user: &str) -> Arc<Permits> {
        let mut lines = self.lines.lock();
        lines.retain(|_, line| Arc::strong_count(line) > 1);
        let line = lines.entry(user.to_owned());
        Arc::clone(line.or_insert_with(|| Arc::new(Permits::new(1))))
    }

    fn try_start(&self, operation: &Arc<Mutex<Operation>>, author: &str) -> bool {
        let mut recent = self.recent.lock();
        let previous = recent.iter().find(|other| other.lock().author == author);
        if previous.is_some_and(|other| other.lock().change.state == BulkChangeState::Running) {
            return false;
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
