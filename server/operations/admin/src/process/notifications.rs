//! State that the notification service shares with the handlers and with other members.

use std::sync::Arc;

use kvorum_notify::{Entry, Notifier};
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};

/// Notification state of this member. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Notifications(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    notifier: Mutex<Notifier>,
    standing: Mutex<Standing>,
    /// Held during a change of the channels, which reads and then writes the whole list.
    editing: tokio::sync::Mutex<()>,
}

/// Suitability of a member for reporting an outage, best first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Standing {
    /// It has a leader, so there is no outage to report.
    HasQuorum,
    /// It has no quorum, and can use all channels.
    Ready,
    /// It has no quorum, and lacks channels or credentials.
    #[default]
    Unprepared,
}

/// What members without a quorum tell each other.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct OutageReport {
    pub(crate) standing: Standing,
    /// Unsaved notifications about the outage.
    pub(crate) entries: Vec<Entry>,
}

impl Notifications {
    pub(crate) fn notifier(&self) -> MutexGuard<'_, Notifier> {
        self.0.notifier.lock()
    }

    pub(crate) fn editing(&self) -> &tokio::sync::Mutex<()> {
        &self.0.editing
    }

    pub(crate) fn set_standing(&self, standing: Standing) {
        *self.0.standing.lock() = standing;
    }

    pub(crate) fn outage_report(&self) -> OutageReport {
        let mut entries = self.notifier().unsaved().to_vec();
        entries.retain(Entry::is_without_quorum);
        OutageReport {
            standing: *self.0.standing.lock(),
            entries,
        }
    }
}
